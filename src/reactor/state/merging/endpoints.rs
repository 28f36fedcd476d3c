//! The state for passing entries from one of a multi-leader group's Raft logs (`lane_sender`) to the group's state
//! machine (`lane_reader`).

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Micros, Time, WallTime};
use sunstar_merge::HybridClock;
use sunstar_raft::SnapshotMeta;

use crate::messages::lanes::{Backpressure, LaneReport};
use crate::messages::requests::Waiter;

/// Sends the committed entries of one of a multi-leader group's extra Raft logs to the group's state machine.
#[derive(Debug)]
pub(crate) struct LaneSender {
    pub subscription: LogEntrySubscription,
    /// The last entry of this Raft log (lane) that is included in a durable snapshot of the multi-leader group.
    pub last_snapshot: SnapshotMeta,
    /// The index up to which this Raft log need not receive entries, because the state machine has their effects.
    pub state_includes_up_to: Index,
    /// The timestamp that the group's other Raft logs have reached. The logs are merged by timestamp, so this log's
    /// leader must append an entry at least that late.
    pub timestamp_to_catch_up_to: WallTime,
    pub clock: HybridClock,
    /// The read-index rounds requested from this lane that have not started yet.
    pub queued_rounds: Vec<u64>,
    /// Read rounds that have ended, each with its read index or `None` if it failed, until the state machine is told.
    pub finished_read_rounds: Vec<(u64, Option<Index>)>,
    /// This Raft log's role and progress, as last reported to the core that runs its group's state machine.
    pub last_report: Option<LaneReport>,
    /// When this Raft log (lane) asked the state machine, which all the group's logs share, to take a snapshot.
    pub snapshot_requested_at: Option<Time>,
    pub backpressure: Backpressure,
}

/// Which committed entries a multi-leader group's state machine wants from one of its Raft logs (lanes).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogEntrySubscription {
    /// The state machine has requested no entries yet, or only compacted ones. The lane keeps all entries in memory.
    Unknown,
    /// This Raft log passes on no committed entries, because the state machine that applies them is not on this node.
    NoEntriesWanted,
    /// The entries from `next_index` on, in response to `request_id`.
    CommittedEntries { request_id: u64, next_index: Index },
}

impl LaneSender {
    pub(super) fn new() -> Self {
        Self {
            subscription: LogEntrySubscription::Unknown,
            last_snapshot: SnapshotMeta::default(),
            state_includes_up_to: Index::ZERO,
            timestamp_to_catch_up_to: WallTime(0),
            clock: HybridClock::new(CLOCK_AHEAD_MAX),
            queued_rounds: Vec::new(),
            finished_read_rounds: Vec::new(),
            last_report: None,
            snapshot_requested_at: None,
            backpressure: Backpressure::default(),
        }
    }

    /// Returns the last entry that need not stay in memory for the state machine. `applied` is this log's commit index.
    pub(super) fn evictable_upto(&self, applied: Index) -> Index {
        match self.subscription {
            LogEntrySubscription::Unknown => Index::ZERO,
            LogEntrySubscription::NoEntriesWanted => applied,
            LogEntrySubscription::CommittedEntries { next_index, .. } => next_index.previous(),
        }
    }
}

/// In a multi-leader group, tracks one additional Raft log for the state machine: its status and the requests to it.
#[derive(Debug, Default)]
pub(crate) struct LaneReader {
    pub last_report: LaneReport,
    pub entry_request: EntryRequest,
    /// The last index of this extra Raft log (lane) that a durable snapshot covers, as last reported to its replica.
    pub snapshot_index: Index,
    /// The last timestamp with which this log (lane) was asked to append an entry. A group's logs are merged by
    /// timestamp, so an idle one would hold up the others.
    pub last_requested_timestamp: WallTime,
    /// The client requests whose entries are committed in this Raft log but not applied yet, in log order.
    pub waiters: VecDeque<(Index, Vec<Waiter>)>,
    /// The read-index requests in flight to this Raft log (lane), each as (the ID at that log, the local ID).
    pub read_rounds: Vec<(u64, u64)>,
    /// The backpressure that was last sent to this lane.
    pub backpressure: Backpressure,
}

/// Which of a lane's entries the state machine has asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum EntryRequest {
    /// The state machine is new or was replaced, and has not yet asked this Raft log (lane) for its entries.
    #[default]
    Unsent,
    /// No entries are requested, because this node has no state machine for the group.
    NoEntriesWanted,
    /// The state machine has asked this Raft log for its next committed entries. Holds the request's ID.
    CommittedEntries(u64),
    /// The next entry to merge was compacted out of the lane's log, which now begins at this index.
    NextEntryCompacted(Index),
}

/// A state machine's receivers for the entries of its group's extra Raft logs, by lane ID.
pub(crate) type LaneReaders = VecMap<GroupId, LaneReader>;

impl LaneReader {
    /// Removes and returns the client requests that wait for the lane's entry at `index`, as it is being applied.
    pub(crate) fn take_entry_waiters(&mut self, index: Index) -> Vec<Waiter> {
        let found = self.waiters.pop_front_if(|(first, _)| *first == index);
        found.map_or_default(|(_, waiting)| waiting)
    }

    /// Removes and returns the clients waiting for entries up to `index`, which this node will never apply.
    pub(crate) fn take_waiters_upto(&mut self, index: Index) -> Vec<Waiter> {
        let next = || self.waiters.pop_front_if(|(first, _)| *first <= index);
        std::iter::from_fn(next).flat_map(|(_, waiting)| waiting).collect()
    }

    /// Whether no write or read waits for the lane.
    pub(super) fn has_no_pending_requests(&self) -> bool {
        self.waiters.is_empty() && self.read_rounds.is_empty()
    }
}

/// How far entry timestamps may run ahead of the local clock, so that one of a multi-leader group's logs can keep up
/// with the others. Affects latency, not safety.
pub(super) const CLOCK_AHEAD_MAX: Micros = Micros::from_millis(500);
