//! Serves backups: a core pauses writes briefly, takes copy-on-write images of its groups, and sends their slots.
//!
//! Owns [`Backups`]. Nothing here is logged or replicated, and nothing is trusted for consistency: the backup program
//! verifies each cut (a set of images of one instant) with linearizable reads (`src/backup/cut.rs`). The pause only
//! lets that check succeed under load. Without a backup, the only cost is checking an empty map.
//!
//! Once overwritten keys exceed 5 % of a group's data and 1 MiB, the replica frees the slots that it has sent. It keeps
//! them if the backup follows, retries or continues, because it needs them to find the next changes. At its limit of
//! memory it frees earlier images. Changed slots are then sent in full, as they are after a restart, a change of
//! leader, or two minutes without a request.

mod images;

use std::ops::Range;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Micros, Time};
use sunstar_kv::{Machine, SlotState};
use sunstar_wire::backup::{
    BackupRequest, BackupStep, PinnedSnapshotInfo, SNAPSHOT_IDLE_TIMEOUT, WRITE_PAUSE_MAX,
};
use sunstar_wire::client::Outcome;

use self::images::BackupImages;
use crate::core::CoreState;
use crate::host::Host;
use crate::messages::requests::{ClientOrigin, Waiter};
use crate::replica::Replica;
use crate::state::clients::answers::ReplyContext;
use crate::state::memory::image_cost::{CowImageMemoryCost, CowImagePurpose, IDLE_TIMEOUT};

/// The maximum number of concurrent backups of one group.
const BACKUPS_MAX: usize = 4;

type Refusal = (Outcome, &'static str);

const NO_REPLICA_REFUSAL: Refusal = (Outcome::WrongGroup, "the node has no replica of the group");
const QUARANTINED_REFUSAL: Refusal =
    (Outcome::Overloaded, "the replica is waiting for its leader's state");
const NO_IMAGE_REFUSAL: Refusal = (
    Outcome::SessionExpired,
    "the node no longer has the state at the cut: it restarted, or needed the memory",
);
const OVERLOADED_REFUSAL: Refusal = (Outcome::Overloaded, "the node has too much to send");
const TOO_MANY_BACKUPS_REFUSAL: Refusal = (
    Outcome::Overloaded,
    "four other backups are running, or were interrupted in the last two minutes",
);

#[derive(Default)]
pub(crate) struct Backups {
    /// The sessions, by group and backup ID.
    sessions: VecMap<(GroupId, u64), BackupSession>,
    /// When to next check for expired pauses and sessions.
    deadline: Option<Time>,
    /// Whether any backup was pausing writes at the start of this event-loop turn.
    pauses_writes: bool,
    /// Backups' requests for an in-memory snapshot, which wait until the leader has applied all that it proposed.
    pending_image_requests: VecMap<(GroupId, u64), Waiter>,
}

/// The state of one running backup in one group: its write pause, timeout and copy-on-write images.
#[derive(Default)]
struct BackupSession {
    paused_until: Option<Time>,
    expires_at: Time,
    images: BackupImages,
    /// When the backup last requested an in-memory snapshot of the group, or fetched data from one.
    last_read_at: Time,
    /// Whether this backup has already lost a copy-on-write snapshot for lack of memory. If so, the next shortage
    /// throttles writes instead of dropping another.
    had_image_dropped: bool,
}

impl Backups {
    /// Whether a backup has paused the core, so that it proposes nothing.
    pub(crate) const fn pauses_writes(&self) -> bool {
        self.pauses_writes
    }

    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    pub(crate) fn holds_cow_images(&self) -> bool {
        !self.sessions.is_empty()
    }

    /// Appends to `costs` the memory held by each backup's copy-on-write snapshots, remeasuring only the given `pages`.
    pub(crate) fn measure_cow_images<'a>(
        &mut self,
        now: Time,
        state: &impl Fn(GroupId) -> Option<&'a Machine>,
        pages: &Range<usize>,
        costs: &mut Vec<CowImageMemoryCost>,
    ) {
        for (&(group, backup), session) in &mut self.sessions {
            let machine = state(group);
            let (bytes, count) = session.images.measure_retained_bytes(machine, pages);
            let worst_case_bytes = bytes + count * machine.map_or(0, Machine::bytes);
            let is_undroppable =
                session.had_image_dropped && now.since(session.last_read_at) < IDLE_TIMEOUT;
            let purpose = CowImagePurpose::Backup(backup);
            let cost =
                CowImageMemoryCost { group, purpose, bytes, worst_case_bytes, is_undroppable };
            costs.push(cost);
        }
    }

    pub(crate) fn handle_request(
        &mut self,
        host: &mut Host,
        now: Time,
        origin: ClientOrigin,
        request_id: BackupRequest,
    ) {
        let BackupRequest { request_id, group, backup_id, step } = request_id;
        let (waiting, key) = (Waiter { origin, request_id }, (group, backup_id));
        self.deadline = Some(now);
        let mut session = self.sessions.get_mut(&key);
        if let Some(session) = &mut session {
            session.expires_at = now + SNAPSHOT_IDLE_TIMEOUT;
            if !matches!(step, BackupStep::KeepSnapshots { .. }) {
                session.last_read_at = now;
            }
        }
        let result = match (step, session) {
            (BackupStep::PinSnapshot { proposal_pause }, _) => {
                match self.queue_image_request(host, now, key, proposal_pause, waiting) {
                    Ok(()) => return,
                    Err(refusal) => Err(refusal),
                }
            }
            (_, None) => Err(NO_IMAGE_REFUSAL),
            (BackupStep::ResumeProposals { snapshot_index_to_keep }, Some(session)) => {
                session.paused_until = None;
                let garbage = &mut host.core.states_to_free;
                session.images.resolve_unconfirmed(snapshot_index_to_keep, garbage);
                Ok(Vec::new())
            }
            (BackupStep::Fetch(_), _) if host.core.outbox.replies.is_read_budget_spent() => {
                Err(OVERLOADED_REFUSAL)
            }
            (BackupStep::Fetch(fetch), Some(session)) => {
                session.images.free_sent_slots(&fetch, &mut host.core.states_to_free);
                let fetched = session.images.fetch_pieces(&fetch);
                fetched.map(|fetched| fetched.encode()).ok_or(NO_IMAGE_REFUSAL)
            }
            (BackupStep::KeepSnapshots { count }, Some(session)) => {
                session.images.keep_newest(count.into(), &mut host.core.states_to_free);
                Ok(Vec::new())
            }
        };
        reply_to_backup_request(host, waiting, group, result);
    }

    fn queue_image_request(
        &mut self,
        host: &Host,
        now: Time,
        key @ (group, _): (GroupId, u64),
        pause: Micros,
        waiting: Waiter,
    ) -> Result<(), Refusal> {
        host.client_facing_replica_index(group).ok_or(NO_REPLICA_REFUSAL)?;
        let Backups { sessions, pending_image_requests, .. } = self;
        let others = sessions.iter().filter(|&(other, _)| other.0 == group && *other != key);
        if others.count() >= BACKUPS_MAX {
            return Err(TOO_MANY_BACKUPS_REFUSAL);
        }
        let session = sessions.entry(key).or_default();
        session.expires_at = now + SNAPSHOT_IDLE_TIMEOUT;
        if pause > Micros(0) {
            session.paused_until = Some(now + pause.min(WRITE_PAUSE_MAX));
        }
        pending_image_requests.insert(key, waiting);
        Ok(())
    }

    /// Ends the backups' write pauses and sessions that have timed out. Runs before anything is proposed.
    pub(crate) fn expire_sessions(&mut self, core: &mut CoreState, now: Time) {
        let Backups { sessions, deadline, pauses_writes, pending_image_requests } = self;
        if deadline.is_none_or(|deadline| now < deadline) {
            return;
        }
        sessions.retain(|key, session| {
            session.paused_until.take_if(|until| *until <= now);
            if session.expires_at <= now {
                session.images.resolve_unconfirmed(None, &mut core.states_to_free);
                session.images.keep_newest(0, &mut core.states_to_free);
                pending_image_requests.remove(key);
            }
            !session.images.is_empty() || pending_image_requests.contains_key(key)
        });
        *pauses_writes = sessions.values().any(|session| session.paused_until.is_some());
        *deadline = sessions.values().map(|it| it.paused_until.unwrap_or(it.expires_at)).min();
    }

    /// Takes a copy-on-write state image for each waiting backup request that is ready. Runs after entries are applied.
    pub(crate) fn take_requested_images(&mut self, host: &mut Host) {
        if !self.pending_image_requests.is_empty() {
            self.serve_image_requests(host);
        }
    }

    #[cold]
    fn serve_image_requests(&mut self, host: &mut Host) {
        for (key @ (group, _), waiting) in std::mem::take(&mut self.pending_image_requests) {
            let Some(i) = host.index_of(group) else {
                reply_to_backup_request(host, waiting, group, Err(NO_REPLICA_REFUSAL));
                continue;
            };
            let replica = &host.replicas[i];
            let session = self.sessions.get_mut(&key).expect("kept while a request waits");
            // Its keys may be wrong or dropped, and nothing in the image would show that.
            if replica.is_quarantined() {
                reply_to_backup_request(host, waiting, group, Err(QUARANTINED_REFUSAL));
                continue;
            }
            let is_paused = session.paused_until.is_some();
            // Delay the snapshot while a transaction locks a whole slot range, because a restore could not finish it.
            let is_busy = replica.machine.is_suspended() || replica.machine.has_locked_range();
            if is_paused && replica.has_unapplied_proposals() || is_busy {
                self.pending_image_requests.insert(key, waiting);
                continue;
            }
            let view = replica.machine.backup_view();
            session.images.pin_image(view, &mut host.core.states_to_free);
            let pinned = replica.backup_image_info(is_paused);
            reply_to_backup_request(host, waiting, group, Ok(pinned.encode()));
        }
    }

    /// Frees about `bytes` of the old data that a backup keeps only to compute its next diff. Returns the bytes freed.
    pub(crate) fn free_diffs(
        &mut self,
        core: &mut CoreState,
        key: (GroupId, u64),
        bytes: u64,
    ) -> u64 {
        let Some(session) = self.sessions.get_mut(&key) else { return 0 };
        session.images.free_pages_kept_for_diffs(bytes, &mut core.states_to_free)
    }

    /// Drops the image of a group that a backup is copying. The backup then retries with a new image.
    pub(crate) fn drop_cow_image(&mut self, core: &mut CoreState, key: (GroupId, u64)) {
        if let Some(session) = self.sessions.get_mut(&key) {
            session.images.abandon_copy(&mut core.states_to_free);
        }
        // Flag all groups of this backup, so that from now on they throttle writes instead of dropping their snapshots.
        // Otherwise the backup could fail once for each group.
        for (_, session) in self.sessions.iter_mut().filter(|(other, _)| other.1 == key.1) {
            session.had_image_dropped = true;
        }
    }
}

fn reply_to_backup_request(
    host: &mut Host,
    waiting: Waiter,
    group: GroupId,
    result: Result<Vec<u8>, Refusal>,
) {
    let context = ReplyContext { group, epoch: host.core.map.epoch, leader: host.leader_of(group) };
    let number = i64::from(host.core.is_cow_memory_high());
    host.core.outbox.answer(waiting, result.map(|value| (number, value)), context);
}

impl Replica {
    /// Whether this replica leads and has unapplied entries, which would soon outdate a backup image taken now.
    fn has_unapplied_proposals(&self) -> bool {
        self.is_leader() && self.last_applied_in_log().0 < self.raft.last_index()
    }

    fn backup_image_info(&self, are_proposals_paused: bool) -> PinnedSnapshotInfo {
        let machine = &self.machine;
        let timed = |slot| (slot, machine.wall_offset_ms(slot));
        let frozen =
            machine.migrating_slots().filter(|it| matches!(it.1, SlotState::Frozen { .. }));
        PinnedSnapshotInfo {
            index: machine.applied().0,
            epoch: self.slots.epoch(),
            content_hash: machine.content_hash(),
            are_proposals_paused,
            served_slots: machine.served_slots().iter().map(timed).collect(),
            frozen_slots: frozen.map(|(slot, _)| timed(slot)).collect(),
        }
    }
}
