//! Serves backups: a core pauses writes briefly, takes copy-on-write images of its groups, and sends their slots.
//!
//! Owns [`Backups`]. Nothing here is logged or replicated, and nothing is trusted for consistency: the backup program
//! verifies each cut (a set of images of one instant) with linearizable reads (`src/backup/cut.rs`). The pause only
//! lets that check succeed under load. Without a backup, the only cost is checking an empty map.

mod images;

use std::ops::Range;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Micros, Time};
use sunstar_kv::{Machine, SlotState};
use sunstar_wire::backup::{
    BackupRequest, BackupStep, PAUSE_MAX, PinnedSnapshotInfo, SNAPSHOT_LIFETIME,
};
use sunstar_wire::client::Outcome;

use self::images::BackupImages;
use crate::core::Core;
use crate::host::Host;
use crate::messages::requests::{ClientOrigin, Waiter};
use crate::replica::Replica;
use crate::state::clients::answers::ReplyContext;
use crate::state::memory::image_cost::{IDLE_TIMEOUT, ImageCost, ImageUse};

/// The maximum number of concurrent backups of one group.
const BACKUPS_MAX: usize = 4;

type Refusal = (Outcome, &'static str);

const NO_REPLICA_REFUSAL: Refusal = (Outcome::WrongGroup, "the node has no replica of the group");
const NO_IMAGE_REFUSAL: Refusal = (
    Outcome::SessionExpired,
    "the node no longer has the state at the cut: it restarted, or needed the memory",
);
const OVERLOADED_REFUSAL: Refusal = (Outcome::Overloaded, "the node has too much to send");
const TOO_MANY_BACKUPS: Refusal = (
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
    /// The backups' requests for a copy-on-write state image. They wait until the leader has applied its proposals.
    pending_image_requests: VecMap<(GroupId, u64), Waiter>,
}

/// The state of one running backup in one group: its write pause, timeout and copy-on-write images.
#[derive(Default)]
struct BackupSession {
    paused_until: Option<Time>,
    expires_at: Time,
    images: BackupImages,
    /// When the backup last pinned an image or fetched chunks.
    last_read_at: Time,
    /// Whether a copy-on-write image for this backup was dropped to save memory. Later ones throttle writes instead.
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

    pub(crate) fn has_images(&self) -> bool {
        !self.sessions.is_empty()
    }

    /// Measures the given `pages` of the backups' state images, and appends each backup's memory cost to `costs`.
    pub(crate) fn measure_images<'a>(
        &mut self,
        now: Time,
        state: &impl Fn(GroupId) -> Option<&'a Machine>,
        pages: &Range<usize>,
        costs: &mut Vec<ImageCost>,
    ) {
        for (&(group, backup), session) in &mut self.sessions {
            let machine = state(group);
            let (bytes, count) = session.images.measure(machine, pages);
            let bytes_max = bytes + count * machine.map_or(0, Machine::bytes);
            let is_pinned =
                session.had_image_dropped && now.since(session.last_read_at) < IDLE_TIMEOUT;
            let used_for = ImageUse::Backup(backup);
            costs.push(ImageCost { group, used_for, bytes, bytes_max, is_pinned });
        }
    }

    pub(crate) fn handle_request(
        &mut self,
        host: &mut Host,
        now: Time,
        origin: ClientOrigin,
        request: BackupRequest,
    ) {
        let BackupRequest { request, group, backup_id, step } = request;
        let (waiting, key) = (Waiter { origin, request }, (group, backup_id));
        self.deadline = Some(now);
        let mut session = self.sessions.get_mut(&key);
        if let Some(session) = &mut session {
            session.expires_at = now + SNAPSHOT_LIFETIME;
            if !matches!(step, BackupStep::KeepSnapshots { .. }) {
                session.last_read_at = now;
            }
        }
        let result = match (step, session) {
            (BackupStep::PinSnapshot { proposal_pause }, _) => {
                match self.queue_pin_request(host, now, key, proposal_pause, waiting) {
                    Ok(()) => return,
                    Err(refusal) => Err(refusal),
                }
            }
            (_, None) => Err(NO_IMAGE_REFUSAL),
            (BackupStep::Resume { keep_index }, Some(session)) => {
                session.paused_until = None;
                session.images.resolve_pinned(keep_index, &mut host.core.garbage);
                Ok(Vec::new())
            }
            (BackupStep::Fetch(_), _) if host.core.outbox.replies.is_full() => {
                Err(OVERLOADED_REFUSAL)
            }
            (BackupStep::Fetch(fetch), Some(session)) => {
                session.images.fetch(&fetch).map(|fetched| fetched.encode()).ok_or(NO_IMAGE_REFUSAL)
            }
            (BackupStep::KeepSnapshots { count }, Some(session)) => {
                session.images.keep_newest(count.into(), &mut host.core.garbage);
                Ok(Vec::new())
            }
        };
        answer_backup(host, waiting, group, result);
    }

    fn queue_pin_request(
        &mut self,
        host: &Host,
        now: Time,
        key @ (group, _): (GroupId, u64),
        pause: Micros,
        waiting: Waiter,
    ) -> Result<(), Refusal> {
        host.client_replica_index(group).ok_or(NO_REPLICA_REFUSAL)?;
        let Backups { sessions, pending_image_requests, .. } = self;
        let others = sessions.iter().filter(|&(other, _)| other.0 == group && *other != key);
        if others.count() >= BACKUPS_MAX {
            return Err(TOO_MANY_BACKUPS);
        }
        let session = sessions.entry(key).or_default();
        session.expires_at = now + SNAPSHOT_LIFETIME;
        if pause > Micros(0) {
            session.paused_until = Some(now + pause.min(PAUSE_MAX));
        }
        pending_image_requests.insert(key, waiting);
        Ok(())
    }

    /// Ends the backups' write pauses and sessions that have timed out. Runs before anything is proposed.
    pub(crate) fn expire_sessions(&mut self, core: &mut Core, now: Time) {
        let Backups { sessions, deadline, pauses_writes, pending_image_requests } = self;
        if deadline.is_none_or(|deadline| now < deadline) {
            return;
        }
        sessions.retain(|key, session| {
            session.paused_until.take_if(|until| *until <= now);
            if session.expires_at <= now {
                session.images.resolve_pinned(None, &mut core.garbage);
                session.images.keep_newest(0, &mut core.garbage);
                pending_image_requests.remove(key);
            }
            !session.images.is_empty() || pending_image_requests.contains_key(key)
        });
        *pauses_writes = sessions.values().any(|session| session.paused_until.is_some());
        *deadline = sessions.values().map(|it| it.paused_until.unwrap_or(it.expires_at)).min();
    }

    /// Takes a copy-on-write state image for each waiting backup request that is ready. Runs after entries are applied.
    pub(crate) fn take_requested_images(&mut self, host: &mut Host) {
        if self.pending_image_requests.is_empty() {
            return;
        }
        for (key @ (group, _), waiting) in std::mem::take(&mut self.pending_image_requests) {
            let Some(i) = host.index_of(group) else {
                answer_backup(host, waiting, group, Err(NO_REPLICA_REFUSAL));
                continue;
            };
            let replica = &host.replicas[i];
            let session = self.sessions.get_mut(&key).expect("kept while a request waits");
            let is_paused = session.paused_until.is_some();
            // Take no image while a transaction locks a slot range: a restore can only finish per-slot transactions.
            let is_busy = replica.machine.is_suspended() || replica.machine.has_locked_range();
            if is_paused && replica.has_unapplied_proposals() || is_busy {
                self.pending_image_requests.insert(key, waiting);
                continue;
            }
            session.images.pin(replica.machine.backup_view(), &mut host.core.garbage);
            let pinned = replica.backup_image_info(is_paused);
            answer_backup(host, waiting, group, Ok(pinned.encode()));
        }
    }

    /// Frees about `bytes` of the pages that a backup keeps only for incremental diffs. Returns the bytes freed.
    pub(crate) fn release(&mut self, core: &mut Core, key: (GroupId, u64), bytes: u64) -> u64 {
        let session = self.sessions.get_mut(&key);
        session.map_or(0, |session| session.images.free_diff_pages(bytes, &mut core.garbage))
    }

    /// Drops the image of a group that a backup is copying. The backup then retries with a new image.
    pub(crate) fn drop_image(&mut self, core: &mut Core, key: (GroupId, u64)) {
        if let Some(session) = self.sessions.get_mut(&key) {
            session.images.abandon(&mut core.garbage);
        }
        // Record the dropped image for all groups of this backup. Otherwise the backup could fail once for each group.
        for (_, session) in self.sessions.iter_mut().filter(|(other, _)| other.1 == key.1) {
            session.had_image_dropped = true;
        }
    }
}

fn answer_backup(
    host: &mut Host,
    waiting: Waiter,
    group: GroupId,
    result: Result<Vec<u8>, Refusal>,
) {
    let context = ReplyContext { group, epoch: host.core.map.epoch, leader: host.leader_of(group) };
    let number = i64::from(host.core.has_image_pressure());
    host.core.outbox.answer(waiting, result.map(|value| (number, value)), context);
}

impl Replica {
    /// Whether this replica leads and has unapplied entries, which would soon outdate a backup image taken now.
    fn has_unapplied_proposals(&self) -> bool {
        self.is_leader() && self.last_applied_in_log().0 < self.raft.last_index()
    }

    fn backup_image_info(&self, is_paused: bool) -> PinnedSnapshotInfo {
        let machine = &self.machine;
        let timed = |slot| (slot, machine.wall_clock_offset_ms(slot));
        let frozen =
            machine.migrating_slots().filter(|it| matches!(it.1, SlotState::Frozen { .. }));
        PinnedSnapshotInfo {
            index: machine.applied().0,
            epoch: self.slots.epoch(),
            content_hash: machine.content_hash(),
            is_paused,
            served_slots: machine.served_slots().iter().map(timed).collect(),
            frozen_slots: frozen.map(|(slot, _)| timed(slot)).collect(),
        }
    }
}
