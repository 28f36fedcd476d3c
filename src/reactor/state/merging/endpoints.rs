//! The state at both ends of the link between a lane (`lane_sender`) and its group's state machine (`lane_reader`).

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Micros, Time, WallTime};
use sunstar_merge::HybridClock;
use sunstar_raft::SnapshotMeta;

use crate::messages::lanes::LaneReport;
use crate::messages::requests::Waiter;

/// The state with which a multi-leader group's extra Raft log sends its committed entries to the state machine.
#[derive(Debug)]
pub(crate) struct LaneSender {
    pub subscription: Subscription,
    /// The last entry of the lane's log that a durable snapshot of the group's state machine covers.
    pub last_snapshot: SnapshotMeta,
    /// The index up to which the lane's log may skip entries, because the state machine already includes them.
    pub skippable_index: Index,
    /// The timestamp that other lanes have reached. This lane's leader must append an entry at least that late.
    pub target_timestamp: WallTime,
    pub clock: HybridClock,
    /// The read-index rounds requested from this lane that have not started yet.
    pub pending_reads: Vec<u64>,
    /// Read rounds that have ended, each with its read index or `None` if it failed, until the state machine is told.
    pub finished_reads: Vec<(u64, Option<Index>)>,
    /// The lane's role and progress as last reported to the state machine's replica.
    pub last_report: Option<LaneReport>,
    /// When this lane asked its group's state machine to take a snapshot.
    pub snapshot_requested_at: Option<Time>,
    /// Whether the state machine has reported that it applies too slowly for the lane to accept more commands.
    pub is_apply_backlogged: bool,
}

/// The entries that the group's state machine has requested from this lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subscription {
    /// The state machine has requested no entries yet, or only compacted ones. The lane keeps all entries in memory.
    Unknown,
    /// No entries are wanted, because the group's state machine is not on this node.
    NoEntries,
    /// The entries from `next_index` on, in response to `request`.
    Entries { request: u64, next_index: Index },
}

impl LaneSender {
    pub(super) fn new() -> Self {
        Self {
            subscription: Subscription::Unknown,
            last_snapshot: SnapshotMeta::default(),
            skippable_index: Index::ZERO,
            target_timestamp: WallTime(0),
            clock: HybridClock::new(CLOCK_AHEAD_MAX),
            pending_reads: Vec::new(),
            finished_reads: Vec::new(),
            last_report: None,
            snapshot_requested_at: None,
            is_apply_backlogged: false,
        }
    }

    /// Returns the last entry that may be evicted from memory, given that the lane is committed up to `applied`.
    pub(super) fn evictable_upto(&self, applied: Index) -> Index {
        match self.subscription {
            Subscription::Unknown => Index::ZERO,
            Subscription::NoEntries => applied,
            Subscription::Entries { next_index, .. } => next_index.previous(),
        }
    }
}

/// The state machine's record of one of its group's extra Raft logs: its last status, and the requests sent to it.
#[derive(Debug, Default)]
pub(crate) struct LaneReader {
    pub last_report: LaneReport,
    pub entry_request: EntryRequest,
    /// The last entry of the lane's log that a durable snapshot covers, as last reported to the lane.
    pub snapshot_index: Index,
    /// The last timestamp at which the lane was asked to append an entry, so as not to hold up the group's other logs.
    pub target_timestamp: WallTime,
    /// The client requests that wait for the lane's committed entries to be applied, in log order.
    pub waiters: VecDeque<(Index, Vec<Waiter>)>,
    /// The read-index requests in flight to the lane, each as a pair of the lane's ID for it and the local ID.
    pub read_rounds: Vec<(u64, u64)>,
    /// Whether the lane was last told that the state machine applies too slowly to accept more commands.
    pub is_apply_backlogged: bool,
}

/// Which of a lane's entries the state machine has asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum EntryRequest {
    /// The state machine has requested no entries from this lane since it was created or replaced.
    #[default]
    Unsent,
    /// No entries are requested, because this node has no state machine for the group.
    NoEntries,
    /// The state machine has subscribed to the lane's next committed entries, with this request ID.
    Entries(u64),
    /// The next entry to merge was compacted out of the lane's log, which now begins at this index.
    Compacted(Index),
}

/// A state machine's receivers for the entries of its group's extra Raft logs, by lane ID.
pub(crate) type Readers = VecMap<GroupId, LaneReader>;

impl LaneReader {
    /// Removes and returns the client requests that wait for the lane's entry at `index`, as it is being applied.
    pub(crate) fn take_waiters(&mut self, index: Index) -> Vec<Waiter> {
        let found = self.waiters.pop_front_if(|(first, _)| *first == index);
        found.map(|(_, waiting)| waiting).unwrap_or_default()
    }

    /// Removes and returns the clients waiting for entries up to `index`, which this node will never apply.
    pub(crate) fn take_waiters_upto(&mut self, index: Index) -> Vec<Waiter> {
        let mut given_up = Vec::new();
        while let Some((_, waiting)) = self.waiters.pop_front_if(|(first, _)| *first <= index) {
            given_up.extend(waiting);
        }
        given_up
    }

    /// Whether no write or read waits for the lane.
    pub(super) fn is_quiescent(&self) -> bool {
        self.waiters.is_empty() && self.read_rounds.is_empty()
    }
}

/// How far a log's timestamps may run ahead of the local clock to catch up with the group's other logs. Affects
/// latency, not safety.
pub(super) const CLOCK_AHEAD_MAX: Micros = Micros::from_millis(500);
