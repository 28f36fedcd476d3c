//! The state of multi-leader groups, whose Raft logs (lanes) are merged into one order and one state machine.

pub(crate) mod endpoints;

use std::collections::VecDeque;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, Index, WallTime};
use sunstar_merge::{Content, Cut, Entry, LaneView, Merge, MergeConfig, Point};
use sunstar_placement::GroupInfo;
use sunstar_raft::{self as raft, Configuration, EntryKind, SnapshotMeta};
use sunstar_wire::frame::{FrameKind, scan_trusted};
use sunstar_wire::movement::{Order, parse_order};

use self::endpoints::{CLOCK_AHEAD_MAX, LaneReader, LaneReaders, LaneSender};
use crate::convert::map::first_configuration;
use crate::messages::lanes::{Backpressure, LaneStatus, MessageToLane};
use crate::state::ReplicaIndex;

/// The most committed bytes that a multi-leader group buffers while one stalled log keeps it from merging its logs.
const BACKLOG_BYTES_MAX: usize = 32 << 20;

const MERGE_CONFIG: MergeConfig =
    MergeConfig { clock_ahead_max: CLOCK_AHEAD_MAX, backlog_bytes_max: BACKLOG_BYTES_MAX };

/// A replica's state in a multi-leader group, which has several Raft logs (lanes); empty in an ordinary group.
pub(crate) struct MultiLeaderState {
    /// For a multi-leader group: merges its Raft logs into one order, and tracks the state machine's position in it.
    pub merger: Option<Box<LaneMerger>>,
    /// For an extra Raft log of a multi-leader group: the state of sending its entries to the group's state machine.
    pub sender: Option<Box<LaneSender>>,
}

impl MultiLeaderState {
    pub(crate) fn new(group: GroupId) -> Self {
        Self { merger: None, sender: (group.lane() > 0).then(|| Box::new(LaneSender::new())) }
    }

    /// Whether this replica only keeps an extra Raft log of a multi-leader group, whose state machine is elsewhere.
    pub(crate) fn has_no_state_machine(&self) -> bool {
        self.sender.is_some()
    }

    /// Whether this replica's state machine applies the merged entries of several Raft logs (lanes).
    pub(crate) fn is_merging(&self) -> bool {
        self.merger.is_some()
    }

    pub(crate) fn backpressure(&self) -> Backpressure {
        let of_first_lane = self.merger.as_ref().map(|it| it.backpressure);
        of_first_lane.or_else(|| Some(self.sender.as_ref()?.backpressure)).unwrap_or_default()
    }

    /// Returns this Raft log's last index passed on for merging with the group's other logs. `applied` is the last
    /// index that Raft has handed out for applying.
    pub(crate) fn last_merged_index(&self, group: GroupId, applied: Index) -> Index {
        match (&self.merger, &self.sender) {
            (Some(merger), _) => {
                merger.merge.next_index(group).map_or(Index::ZERO, Index::previous)
            }
            (None, Some(sender)) => sender.evictable_upto(applied),
            (None, None) => applied,
        }
    }

    /// If this replica is a multi-leader group's extra Raft log, takes the read-index results from `output`, to forward
    /// them to the group's state machine. Returns false for any other replica.
    pub(crate) fn take_read_indexes(&mut self, output: &mut raft::Output) -> bool {
        let Some(sender) = &mut self.sender else { return false };
        let failed = output.reads_failed.drain(..).map(|round| (round, None));
        let read = output.reads.drain(..).map(|read| (read.context, Some(read.index)));
        sender.finished_read_rounds.extend(read.chain(failed));
        true
    }

    /// Returns the recent mean time, in µs, that committed entries waited for the group's other logs to catch up.
    pub(crate) fn mean_merge_wait_us(&self) -> Option<u64> {
        self.merger.as_ref().map(|it| it.mean_merge_wait_us_x16 / 16)
    }

    pub(crate) fn lane_statuses(&self) -> Vec<LaneStatus> {
        let status = |view: LaneView| LaneStatus {
            lane: view.lane,
            // This log's leader is not known here. The reactor, which sees all replicas, fills it in later.
            leader: None,
            frontier_us: view.frontier.0,
            lag_us: view.lag.0,
            waiting: view.waiting,
        };
        self.merger.iter().flat_map(|it| it.merge.views()).map(status).collect()
    }

    /// The index of the merged log that the last snapshot covers, if this replica merges lanes.
    pub(crate) fn merged_snapshot_index(&self) -> Option<Index> {
        self.merger.as_ref().map(|it| it.snapshot_index)
    }
}

/// Merges a multi-leader group's Raft logs (lanes) into one order, on the replica that has the state machine.
#[derive(Debug)]
pub(crate) struct LaneMerger {
    pub merge: Merge,
    /// The last index that the newest durable snapshot covers, in the merged order of the group's logs.
    pub snapshot_index: Index,
    /// The newest durable snapshot's position in each of the group's Raft logs; `None` if there was only one log then.
    pub snapshot_lane_positions: Option<Cut>,
    /// Whether the group's extra Raft logs have yet to be told of the newest durable snapshot, which lets them compact.
    pub has_new_snapshot: bool,
    pub subscriptions: Subscriptions,
    /// The first log's applied index, last timestamp and quarantine at the previous merge, to detect a change.
    pub last_log_position: (Index, WallTime, bool),
    /// How long entries wait for the group's other Raft logs: a moving average (weight 1/16), in units of 1/16 µs.
    pub mean_merge_wait_us_x16: u64,
    /// What the group's first lane must not take in.
    pub backpressure: Backpressure,
}

/// How far a state has come in asking its node's lanes for the entries that follow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subscriptions {
    /// The state is new or was replaced, so it must ask anew.
    Outdated,
    Requested,
    /// Each lane has confirmed that it holds the entries that follow the state.
    Confirmed,
}

/// A core's work queues for multi-leader groups, which merge several Raft logs (lanes) into one state machine.
#[derive(Debug, Default)]
pub(crate) struct MergeQueues {
    /// The readers that feed entries from a multi-leader group's extra Raft logs to its state machine, by group.
    pub lane_readers: VecMap<GroupId, LaneReaders>,
    /// The multi-leader groups that have new input from one of their logs, and so need to merge their logs again.
    pub groups_to_merge: VecSet<GroupId>,
    /// The replicas (by index) of groups' extra Raft logs that have entries or status to send to their state machine.
    pub lanes_to_flush: VecSet<ReplicaIndex>,
    /// Queued messages from a multi-leader group's state machine to those of its extra logs that run on this core.
    pub same_core_messages: VecDeque<(GroupId, MessageToLane)>,
    /// The groups whose lanes (additional Raft logs) wait for a durable snapshot of the state machine.
    pub snapshot_requests: VecSet<GroupId>,
}

impl MergeQueues {
    /// Whether any multi-leader group has entries to merge, or messages to pass between its logs and its state machine.
    pub(crate) fn has_pending_work(&self) -> bool {
        !(self.groups_to_merge.is_empty()
            && self.lanes_to_flush.is_empty()
            && self.same_core_messages.is_empty())
    }

    /// Whether no request waits for an entry or a read index from any Raft log of a multi-leader group.
    pub(crate) fn is_quiescent(&self) -> bool {
        let mut readers = self.lane_readers.values().flat_map(VecMap::values);
        self.same_core_messages.is_empty() && readers.all(LaneReader::has_no_pending_requests)
    }

    /// Schedules replica `i`, a group's extra Raft log, to send any new entries or status to the group's state machine.
    pub(crate) fn schedule_flush(&mut self, i: ReplicaIndex) {
        self.lanes_to_flush.insert(i);
    }

    /// Schedules merging the Raft logs of a multi-leader `group`, for a change that would not trigger it by itself.
    pub(crate) fn schedule_merge(&mut self, group: GroupId) {
        if self.lane_readers.contains_key(&group) {
            self.groups_to_merge.insert(group);
        }
    }

    pub(crate) fn reader_for(&mut self, lane: GroupId) -> &mut LaneReader {
        self.lane_readers.entry(lane.base()).or_default().entry(lane).or_default()
    }

    /// Drops the receiver for the entries of `lane`, an extra Raft log whose replica was removed from this node.
    pub(crate) fn remove_lane_reader(&mut self, lane: GroupId) {
        if let Some(readers) = self.lane_readers.get_mut(&lane.base()) {
            readers.remove(&lane);
        }
    }

    /// Whether every secondary lane of `group` has reported that its local replica receives all entries.
    pub(crate) fn are_all_lanes_replicating(
        &self,
        lanes: &MultiLeaderState,
        group: GroupId,
    ) -> bool {
        let Some(merger) = &lanes.merger else { return true };
        let readers = self.lane_readers.get(&group);
        let receives_all = |lane| {
            let reader = readers.and_then(|it| it.get(&lane));
            reader.is_some_and(|it| it.last_report.receives_all_entries)
        };
        merger.merge.views().all(|view| view.lane == group || receives_all(view.lane))
    }
}

impl LaneMerger {
    /// Resumes merging a group's Raft logs from a durable snapshot, whose position in each log is `cut`.
    pub(crate) fn from_snapshot(cut: Cut) -> Self {
        let (covered, snapshot_lane_positions) = (cut.index, Some(cut.clone()));
        Self { snapshot_lane_positions, ..Self::new(cut, covered) }
    }

    pub(crate) fn new(cut: Cut, snapshot_index: Index) -> Self {
        Self {
            merge: Merge::new(MERGE_CONFIG, cut),
            snapshot_index,
            snapshot_lane_positions: None,
            has_new_snapshot: false,
            subscriptions: Subscriptions::Outdated,
            last_log_position: Default::default(),
            mean_merge_wait_us_x16: 0,
            backpressure: Backpressure::default(),
        }
    }

    /// Restarts merging the group's Raft logs at the positions `cut`, after a snapshot has replaced the state machine.
    pub(crate) fn restart_from_snapshot(&mut self, cut: Cut) {
        if self.merge.install(cut.clone()) {
            (self.snapshot_index, self.snapshot_lane_positions, self.subscriptions) =
                (cut.index, Some(cut), Subscriptions::Outdated);
        } else {
            *self = Self::from_snapshot(cut);
        }
    }

    /// Returns the payload of the next entry in the merged order of the group's logs, if it contains commands.
    pub(crate) fn next_command_payload(&self) -> Option<&[u8]> {
        let Content::Commands(payload) = &self.merge.peek()?.content else { return None };
        Some(payload)
    }
}

/// Converts a position in one of a group's Raft logs to a `SnapshotMeta`; `None` if the members at that position are
/// unknown. Before the first configuration entry, they are the initial members from `info`.
pub(crate) fn snapshot_meta_of(point: &Point, info: Option<&GroupInfo>) -> Option<SnapshotMeta> {
    let Point { index, term, timestamp, ref configuration } = *point;
    let configuration = if configuration.is_empty() {
        first_configuration(info?)
    } else {
        Configuration::decode(configuration).ok()?
    };
    Some(SnapshotMeta { index, term, timestamp, configuration })
}

pub(crate) fn to_merge_entry(entry: &raft::Entry) -> Entry {
    let raft::Entry { index, term, timestamp, kind, ref payload } = *entry;
    let content = match kind {
        EntryKind::Noop => Content::Nothing,
        EntryKind::Configuration => Content::Configuration(payload.clone()),
        EntryKind::Command if payload.is_empty() => Content::Nothing,
        EntryKind::Command => parse_add_lane_command(payload)
            .map_or_else(|| Content::Commands(payload.clone()), Content::AddLane),
    };
    Entry { index, term, timestamp, content }
}

/// Returns the ID of the Raft log that an entry adds to its group, if the payload is an `AddLane` control command.
pub(crate) fn parse_add_lane_command(payload: &[u8]) -> Option<GroupId> {
    let frame = scan_trusted(payload)?;
    // An `AddLane` command always fills its whole log entry. Check that first, to avoid slowly parsing other commands.
    if frame.kind != FrameKind::Order || frame.bytes.len() < payload.len() {
        return None;
    }
    match parse_order(&frame) {
        Ok(Some(Order::AddLane { lane })) => Some(lane),
        _ => None,
    }
}
