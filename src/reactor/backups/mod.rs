//! A core's part in backups: it pauses briefly, takes images of groups, and sends their slots.
//!
//! Owns [`Backups`]. Nothing here is logged or replicated, and nothing is trusted for consistency: the backup
//! program proves each cut with linearizable reads (`src/backup/cut.rs`). The pause only lets that proof succeed
//! under load. A core that serves no backup has an empty map to look at.

mod images;

use std::ops::Range;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Micros, Time};
use sunstar_kv::{Machine, SlotState};
use sunstar_wire::backup::{BackupRequest, BackupStep, IMAGE_LIFETIME, PAUSE_MAX, Pinned};
use sunstar_wire::client::Outcome;

use self::images::Images;
use crate::core::Core;
use crate::host::Host;
use crate::messages::requests::{Origin, Waiting};
use crate::replica::Replica;
use crate::state::clients::answers::Context;
use crate::state::memory::cost::{Cost, Holder, READ_WITHIN};

/// The most backups of one group at a time.
const BACKUPS_MAX: usize = 4;

type Refusal = (Outcome, &'static str);

const NO_REPLICA: Refusal = (Outcome::WrongGroup, "the node has no replica of the group");
const NO_IMAGE: Refusal = (
    Outcome::SessionExpired,
    "the node no longer has the state at the cut: it restarted, or needed the memory",
);
const BUSY: Refusal = (Outcome::Overloaded, "the node has too much to send");
const TOO_MANY: Refusal = (
    Outcome::Overloaded,
    "four other backups are running, or were interrupted in the last two minutes",
);

/// The backups that a core serves.
#[derive(Default)]
pub(crate) struct Backups {
    /// The sessions, by group and backup ID.
    sessions: VecMap<(GroupId, u64), Session>,
    /// When to review the sessions: no later than the end of any pause or session.
    deadline: Option<Time>,
    /// Whether any session has a pause, as of the start of this turn's work.
    is_paused: bool,
    /// Requests for images that wait for a leader to apply what it has proposed.
    pins: VecMap<(GroupId, u64), Waiting>,
}

/// One backup of one group.
#[derive(Default)]
struct Session {
    paused_until: Option<Time>,
    ends: Time,
    images: Images,
    /// When the backup last began a cut or fetched pieces.
    read_at: Time,
    /// A cut of this backup was dropped for its cost, so writes wait for its later cuts.
    was_dropped: bool,
}

impl Backups {
    /// Whether a backup has paused the core, so that it proposes nothing.
    pub(crate) const fn is_paused(&self) -> bool {
        self.is_paused
    }

    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    pub(crate) fn has_images(&self) -> bool {
        !self.sessions.is_empty()
    }

    /// Measures these `pages` of the backups' images, and adds what each backup costs to `costs`.
    pub(crate) fn measure<'a>(
        &mut self,
        now: Time,
        state: &impl Fn(GroupId) -> Option<&'a Machine>,
        pages: &Range<usize>,
        costs: &mut Vec<Cost>,
    ) {
        for (&(group, backup), session) in &mut self.sessions {
            let machine = state(group);
            let (bytes, count) = session.images.measure(machine, pages);
            let bytes_max = bytes + count * machine.map_or(0, Machine::bytes);
            let is_kept = session.was_dropped && now.since(session.read_at) < READ_WITHIN;
            costs.push(Cost { group, holder: Holder::Backup(backup), bytes, bytes_max, is_kept });
        }
    }

    pub(crate) fn request(
        &mut self,
        host: &mut Host,
        now: Time,
        origin: Origin,
        request: BackupRequest,
    ) {
        let BackupRequest { request, group, backup, step } = request;
        let (waiting, key) = (Waiting { origin, request }, (group, backup));
        self.deadline = Some(now);
        let mut session = self.sessions.get_mut(&key);
        if let Some(session) = &mut session {
            session.ends = now + IMAGE_LIFETIME;
            if !matches!(step, BackupStep::Keep { .. }) {
                session.read_at = now;
            }
        }
        let result = match (step, session) {
            (BackupStep::Pin { pause }, _) => {
                match self.begin_pin(host, now, key, pause, waiting) {
                    Ok(()) => return,
                    Err(refusal) => Err(refusal),
                }
            }
            (_, None) => Err(NO_IMAGE),
            (BackupStep::Resume { keep }, Some(session)) => {
                session.paused_until = None;
                session.images.decide(keep, &mut host.core.remains);
                Ok(Vec::new())
            }
            (BackupStep::Fetch(_), _) if host.core.outbox.is_full() => Err(BUSY),
            (BackupStep::Fetch(fetch), Some(session)) => {
                session.images.fetch(&fetch).map(|fetched| fetched.encode()).ok_or(NO_IMAGE)
            }
            (BackupStep::Keep { images }, Some(session)) => {
                session.images.keep(images.into(), &mut host.core.remains);
                Ok(Vec::new())
            }
        };
        answer_backup(host, waiting, group, result);
    }

    fn begin_pin(
        &mut self,
        host: &Host,
        now: Time,
        key @ (group, _): (GroupId, u64),
        pause: Micros,
        waiting: Waiting,
    ) -> Result<(), Refusal> {
        host.served_position(group).ok_or(NO_REPLICA)?;
        let Backups { sessions, pins, .. } = self;
        let others = sessions.iter().filter(|&(other, _)| other.0 == group && *other != key);
        if others.count() >= BACKUPS_MAX {
            return Err(TOO_MANY);
        }
        let session = sessions.entry(key).or_default();
        session.ends = now + IMAGE_LIFETIME;
        if pause > Micros(0) {
            session.paused_until = Some(now + pause.min(PAUSE_MAX));
        }
        pins.insert(key, waiting);
        Ok(())
    }

    /// Ends the pauses and sessions whose time is up. Runs before anything is proposed.
    pub(crate) fn review(&mut self, core: &mut Core, now: Time) {
        let Backups { sessions, deadline, is_paused, pins } = self;
        if deadline.is_none_or(|deadline| now < deadline) {
            return;
        }
        sessions.retain(|key, session| {
            session.paused_until.take_if(|until| *until <= now);
            if session.ends <= now {
                session.images.decide(None, &mut core.remains);
                session.images.keep(0, &mut core.remains);
                pins.remove(key);
            }
            !session.images.is_empty() || pins.contains_key(key)
        });
        *is_paused = sessions.values().any(|session| session.paused_until.is_some());
        *deadline = sessions.values().map(|it| it.paused_until.unwrap_or(it.ends)).min();
    }

    /// Takes the images that need wait no longer. Runs after entries are applied.
    pub(crate) fn pin_images(&mut self, host: &mut Host) {
        if self.pins.is_empty() {
            return;
        }
        for (key @ (group, _), waiting) in std::mem::take(&mut self.pins) {
            let Some(i) = host.position(group) else {
                answer_backup(host, waiting, group, Err(NO_REPLICA));
                continue;
            };
            let replica = &host.replicas[i];
            let session = self.sessions.get_mut(&key).expect("kept while a request waits");
            let is_paused = session.paused_until.is_some();
            // A restore can finish transactions that are prepared in single slots, but not in ranges
            // of slots.
            let is_unfit = replica.machine.is_suspended() || replica.machine.has_locked_range();
            if is_paused && replica.is_draining() || is_unfit {
                self.pins.insert(key, waiting);
                continue;
            }
            session.images.pin(replica.machine.image(), &mut host.core.remains);
            let pinned = replica.describe_image(is_paused);
            answer_backup(host, waiting, group, Ok(pinned.encode()));
        }
    }

    /// Frees about `bytes` that one backup of one group can do without. Returns the bytes freed.
    pub(crate) fn release(&mut self, core: &mut Core, key: (GroupId, u64), bytes: u64) -> u64 {
        let session = self.sessions.get_mut(&key);
        session.map_or(0, |session| session.images.release(bytes, &mut core.remains))
    }

    /// Drops the cut that a backup is copying of a group. The backup then takes another.
    pub(crate) fn drop_cut(&mut self, core: &mut Core, key: (GroupId, u64)) {
        if let Some(session) = self.sessions.get_mut(&key) {
            session.images.abandon(&mut core.remains);
        }
        // The attempt fails for all groups, and is not to fail once for each.
        for (_, session) in self.sessions.iter_mut().filter(|(its, _)| its.1 == key.1) {
            session.was_dropped = true;
        }
    }
}

fn answer_backup(
    host: &mut Host,
    waiting: Waiting,
    group: GroupId,
    result: Result<Vec<u8>, Refusal>,
) {
    let context = Context { group, epoch: host.core.map.epoch, leader: host.leader_of(group) };
    let number = i64::from(host.core.is_hurried());
    host.core.outbox.answer(waiting, result.map(|value| (number, value)), context);
}

impl Replica {
    /// Whether an image taken now would soon be outdated by entries that were proposed here.
    fn is_draining(&self) -> bool {
        self.is_leader() && self.log_applied().0 < self.raft.last_index()
    }

    fn describe_image(&self, is_paused: bool) -> Pinned {
        let machine = &self.machine;
        let timed = |slot| (slot, machine.date_ahead_ms(slot));
        let frozen = machine.moving_slots().filter(|it| matches!(it.1, SlotState::Frozen { .. }));
        Pinned {
            index: machine.applied().0,
            epoch: self.slots.epoch(),
            content: machine.content_hash(),
            is_paused,
            served: machine.served_slots().iter().map(timed).collect(),
            frozen: frozen.map(|(slot, _)| timed(slot)).collect(),
        }
    }
}
