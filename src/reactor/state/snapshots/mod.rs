//! The snapshots that a core is writing, sending and restoring.

pub(crate) mod pace;
pub(crate) mod receiving;
pub(crate) mod sendings;
pub(crate) mod stream;

use std::collections::VecDeque;
use std::ops::Range;

use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_kv::{Machine, Remains};
use sunstar_merge::Cut;
use sunstar_raft::SnapshotMeta;

use self::pace::Pace;
use self::receiving::Receiving;
use self::sendings::Sendings;
use self::stream::SnapshotStream;
use super::memory::cost::{Cost, Holder};
use crate::effects::{Effects, SnapshotWrite};
use crate::peers::Peers;
use crate::planted::{PlantedBug, is_planted};

/// How long after the disk had no room for a snapshot the next may be begun.
const SNAPSHOT_RETRY_AFTER: Micros = Micros::from_secs(1);

/// The snapshot that one replica is receiving, if any.
#[derive(Default)]
pub(crate) struct Reception {
    pub receiving: Option<Box<Receiving>>,
}

impl Reception {
    pub(crate) fn is_active(&self) -> bool {
        self.receiving.is_some()
    }

    /// Bytes of memory that the incoming snapshot takes.
    pub(crate) fn bytes(&self) -> u64 {
        self.receiving.as_deref().map_or(0, Receiving::held)
    }
}

/// The snapshots that the core is writing, sending and restoring.
#[derive(Default)]
pub(crate) struct Snapshots {
    pub making: Option<Making>,
    /// Whether the last piece of `making` is written and the next one is due.
    pub piece_due: bool,
    /// Until when that piece waits for the snapshot's pace.
    rests_until: Option<Time>,
    /// The earliest time of the next snapshot, after the disk had no room for the last one.
    paused_until: Option<Time>,
    /// Received states that wait for their turn to be written.
    installs: VecDeque<(GroupId, SnapshotMeta, Install)>,
    /// The groups whose received pieces wait to be restored, each once, served in turn.
    pub restoring: VecDeque<GroupId>,
    /// Snapshots on their way to followers.
    pub sendings: Sendings,
    /// Groups whose snapshot files are to be removed.
    removals: Vec<GroupId>,
    /// Snapshots finished since start, for the status.
    finished: u64,
}

impl Snapshots {
    /// When snapshots next need a turn: at once while received pieces wait to be restored.
    pub(crate) fn deadline(&self) -> Option<Time> {
        if !self.restoring.is_empty() {
            return Some(Time(0));
        }
        self.sendings.deadline().into_iter().chain(self.paused_until).chain(self.rests_until).min()
    }

    /// Sends this turn's pieces to followers.
    pub(crate) fn send(&mut self, now: Time, peers: &mut Peers) {
        self.sendings.send(now, peers);
    }

    /// Marks the pieces in flight to `node` for resending, because they may be lost.
    pub(crate) fn link_reset(&mut self, node: NodeId) {
        self.sendings.reset(node);
    }

    /// Resends to silent followers. Returns the transfers that were given up.
    pub(crate) fn check_transfers(&mut self, now: Time) -> Vec<(GroupId, NodeId)> {
        self.sendings.check(now)
    }

    /// Passes the states that finished transfers held to `remains`, to be freed.
    pub(crate) fn discard_ended(&mut self, remains: &mut Remains) {
        for stream in self.sendings.take_ended() {
            remains.add_snapshot(stream.into_contents());
        }
    }

    /// Queues the removal of the snapshot files of `groups`.
    pub(crate) fn remove(&mut self, groups: &[GroupId]) {
        self.removals.extend_from_slice(groups);
    }

    /// Moves the turn's removals of snapshot files to `effects`.
    pub(crate) fn take(&mut self, effects: &mut Effects) {
        effects.snapshot_removals.append(&mut self.removals);
    }

    pub(crate) fn finished(&self) -> u64 {
        self.finished
    }

    /// Queues a received state to be written and installed.
    pub(crate) fn install_wanted(&mut self, group: GroupId, meta: SnapshotMeta, install: Install) {
        self.installs.push_back((group, meta, install));
    }

    /// Whether a snapshot of `group` is being written, or queued for that.
    pub(crate) fn is_writing(&self, group: GroupId) -> bool {
        self.making.as_ref().is_some_and(|making| making.group == group)
            || self.installs.iter().any(|install| install.0 == group)
    }

    /// Whether a snapshot may be begun: none is being written, and the disk may have room.
    pub(crate) fn can_make(&mut self, now: Time) -> bool {
        self.paused_until.take_if(|until| *until <= now);
        self.making.is_none() && self.paused_until.is_none()
    }

    /// The most bytes of state that the snapshots being written or sent may hold, if all of it is
    /// overwritten meanwhile.
    pub(crate) fn frozen_bytes(&self) -> u64 {
        let making = self.making.as_ref().map_or(0, |making| making.stream.frozen_bytes());
        making + self.sendings.frozen_bytes()
    }

    /// Whether snapshots are being written or sent.
    pub(crate) fn has_images(&self) -> bool {
        self.making.is_some() || !self.sendings.is_empty()
    }

    /// Measures these `pages` of the snapshots being written or sent, and adds what each costs to
    /// `costs`.
    pub(crate) fn measure<'a>(
        &mut self,
        now: Time,
        state: &impl Fn(GroupId) -> Option<&'a Machine>,
        pages: &Range<usize>,
        costs: &mut Vec<Cost>,
    ) {
        // A received state is not measured, because nothing writes to it.
        if let Some(Making { group, purpose: Purpose::Trim, stream, .. }) = &mut self.making {
            let (bytes, bytes_max) = (stream.measure(state(*group), pages), stream.frozen_bytes());
            // Never dropped: the log cannot be freed without it, and the disk keeps consuming it.
            costs.push(Cost {
                group: *group,
                holder: Holder::Disk,
                bytes,
                bytes_max,
                is_kept: true,
            });
        }
        self.sendings.measure(now, state, pages, costs);
    }

    /// Whether a snapshot is being written.
    pub(crate) fn is_making(&self) -> bool {
        self.making.is_some()
    }

    /// The received state that has waited longest to be written.
    pub(crate) fn next_install(&mut self) -> Option<(GroupId, SnapshotMeta, Install)> {
        self.installs.pop_front()
    }

    /// Slows the snapshot that is being written down to this pace.
    pub(crate) fn slow_down(&mut self, pace: Pace) {
        self.making.iter_mut().for_each(|making| making.pace = Some(pace));
    }

    /// Whether the next piece has to wait for the snapshot's pace. `logged`: the bytes that the log has taken since start.
    /// A snapshot loses its pace if it `is_urgent`, or if a received state waits behind it.
    pub(crate) fn rests(&mut self, now: Time, logged: u64, is_urgent: bool) -> bool {
        self.rests_until = self.making.as_mut().filter(|_| self.piece_due).and_then(|making| {
            making.pace.take_if(|_| is_urgent || !self.installs.is_empty());
            Some(making.pace?.due(making.offset, logged)).filter(|&due| now < due)
        });
        self.rests_until.is_some()
    }

    /// Hands the next piece of the snapshot being written to the disk, once the one before is
    /// written.
    pub(crate) fn write_due_piece(&mut self, effects: &mut Effects) {
        let Some(making) = self.making.as_mut().filter(|_| self.piece_due) else { return };
        self.piece_due = false;
        let (bytes, last) = making.stream.next_piece();
        let offset = making.offset;
        making.offset += bytes.len() as u64;
        making.ended = last;
        effects.snapshot_writes.push(SnapshotWrite {
            snapshot: making.number,
            group: making.group,
            index: making.stream.meta.index,
            offset,
            bytes,
            last,
        });
    }

    /// Notes that a piece was written. Returns the snapshot once it is whole and durable.
    pub(crate) fn piece_written(&mut self, number: u64) -> Option<Making> {
        let ended = |making: &Making| making.ended || is_planted(PlantedBug::SnapshotDoneTooSoon);
        let making = self.making.take_if(|making| making.number == number && ended(making));
        self.finished += u64::from(making.is_some());
        self.piece_due = self.making.as_ref().is_some_and(|making| making.number == number);
        making
    }

    /// Notes that a piece found no room on the disk. Returns the snapshot, which is given up.
    pub(crate) fn piece_failed(&mut self, now: Time, number: u64) -> Option<Making> {
        let making = self.making.take_if(|making| making.number == number)?;
        self.piece_due = false;
        self.paused_until = Some(now + SNAPSHOT_RETRY_AFTER);
        Some(making)
    }
}

/// A snapshot being written to this node's disk; one at a time on a core.
pub(crate) struct Making {
    pub number: u64,
    pub group: GroupId,
    pub purpose: Purpose,
    pub stream: SnapshotStream,
    pub offset: u64,
    /// Whether the last piece was handed out.
    pub ended: bool,
    /// `None` at full speed.
    pub pace: Option<Pace>,
}

/// Why a snapshot is written to this node's disk.
pub(crate) enum Purpose {
    /// To free log segments.
    Trim,
    /// To replace the replica's state, which has fallen behind or is wrong.
    Install(Box<Install>),
}

/// A received state that replaces the replica's once it is durable.
pub(crate) struct Install {
    pub from: NodeId,
    /// The number of the transfer that brought the state.
    pub transfer: u64,
    /// The bytes of the transfer, which are acknowledged when the state is installed.
    pub bytes: u64,
    pub machine: Machine,
    /// For a group with several lanes: where the state stands in each lane's log.
    pub cut: Option<Cut>,
}
