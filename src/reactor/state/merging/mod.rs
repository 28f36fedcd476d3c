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

use self::endpoints::{CLOCK_AHEAD_MAX, LaneReader, LaneSender, Readers};
use crate::convert::map::first_configuration;
use crate::messages::lanes::{LaneStatus, ToLane};

/// The maximum bytes of committed commands that may wait to be merged while another lane is stalled.
const BACKLOG_BYTES_MAX: usize = 32 << 20;

const MERGE_CONFIG: MergeConfig =
    MergeConfig { clock_ahead_max: CLOCK_AHEAD_MAX, backlog_bytes_max: BACKLOG_BYTES_MAX };

/// A replica's state in a multi-leader group, which has several Raft logs (lanes); empty in an ordinary group.
pub(crate) struct LaneState {
    /// For a multi-leader group: merges its Raft logs into one order, and tracks the state machine's position in it.
    pub merger: Option<Box<Merger>>,
    /// For an extra Raft log of a multi-leader group: the state of sending its entries to the group's state machine.
    pub sender: Option<Box<LaneSender>>,
}

impl LaneState {
    pub(crate) fn new(group: GroupId) -> Self {
        Self { merger: None, sender: (group.lane() > 0).then(|| Box::new(LaneSender::new())) }
    }

    /// Whether this replica is one of a multi-leader group's extra Raft logs, and so has no state machine.
    pub(crate) fn is_stateless(&self) -> bool {
        self.sender.is_some()
    }

    /// Whether this replica's state machine applies the merged entries of several Raft logs (lanes).
    pub(crate) fn is_merging(&self) -> bool {
        self.merger.is_some()
    }

    /// Whether the group's state machine applies too slowly for this lane to take further commands from its leader.
    pub(crate) fn is_apply_backlogged(&self) -> bool {
        self.merger.as_ref().is_some_and(|it| it.is_apply_backlogged)
            || self.sender.as_ref().is_some_and(|it| it.is_apply_backlogged)
    }

    /// Returns this log's last entry that was passed on for merging with the group's other logs, given that Raft has
    /// delivered up to `applied`.
    pub(crate) fn last_merged_index(&self, group: GroupId, applied: Index) -> Index {
        match (&self.merger, &self.sender) {
            (Some(merger), _) => merger.consumed_index(group),
            (None, Some(sender)) => sender.evictable_upto(applied),
            (None, None) => applied,
        }
    }

    /// If this is a secondary lane, takes the read-index results from `output` to forward to the group's state machine.
    /// Returns whether it is one.
    pub(crate) fn take_reads(&mut self, output: &mut raft::Output) -> bool {
        let Some(sender) = &mut self.sender else { return false };
        let failed = output.reads_failed.drain(..).map(|round| (round, None));
        let read = output.reads.drain(..).map(|read| (read.context, Some(read.index)));
        sender.finished_reads.extend(read.chain(failed));
        true
    }

    pub(crate) fn mean_merge_wait_us(&self) -> Option<u64> {
        self.merger.as_deref().map(Merger::mean_merge_wait_us)
    }

    pub(crate) fn lane_statuses(&self) -> Vec<LaneStatus> {
        self.merger.as_deref().map(Merger::lane_statuses).unwrap_or_default()
    }
}

/// Merges a multi-leader group's Raft logs (lanes) into one order, on the replica that has the state machine.
#[derive(Debug)]
pub(crate) struct Merger {
    pub merge: Merge,
    /// The last index that the newest durable snapshot covers, in the merged order of the group's logs.
    pub snapshot_index: Index,
    /// The newest durable snapshot's position in each of the group's Raft logs; `None` if there was only one log then.
    pub snapshot_positions: Option<Cut>,
    /// Whether the group's extra Raft logs have yet to be told of the newest durable snapshot, which lets them compact.
    pub has_new_snapshot: bool,
    /// Whether the state machine was replaced since entries were last requested from the lanes.
    pub was_state_replaced: bool,
    /// The applied index and last timestamp of the group's first log when the logs were last merged, to detect changes.
    pub last_log_position: (Index, WallTime),
    /// The moving average, with weight 1/16, of how long entries waited for other lanes, in sixteenths of a microsecond.
    pub scaled_mean_wait: u64,
    /// Whether applying the merged logs last ran out of time with too many commands left. Never set while waiting for
    /// one of the logs, because progress then needs more appends.
    pub is_apply_backlogged: bool,
}

/// A core's work queues for multi-leader groups, which merge several Raft logs (lanes) into one state machine.
#[derive(Debug, Default)]
pub(crate) struct MergeQueues {
    /// For each multi-leader group with its state machine on this core: the receivers of its extra Raft logs' entries.
    pub lane_readers: VecMap<GroupId, Readers>,
    /// The multi-leader groups that have new input from one of their logs, and so need to merge their logs again.
    pub groups_to_merge: VecSet<GroupId>,
    /// The replica indices of the secondary lanes that have entries or status to send to their group's state machine.
    pub lanes_to_flush: VecSet<usize>,
    /// The undelivered messages from state machines to their groups' extra Raft logs, where both are on this core.
    pub local_messages: VecDeque<(GroupId, ToLane)>,
    /// The groups whose lanes (additional Raft logs) wait for a durable snapshot of the state machine.
    pub snapshot_requests: VecSet<GroupId>,
}

impl MergeQueues {
    /// Whether any multi-leader group has entries to merge, or messages to pass between its logs and its state machine.
    pub(crate) fn has_pending_work(&self) -> bool {
        !(self.groups_to_merge.is_empty()
            && self.lanes_to_flush.is_empty()
            && self.local_messages.is_empty())
    }

    /// Whether no request waits for a lane's entry or read index.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.local_messages.is_empty()
            && self.lane_readers.values().flat_map(VecMap::values).all(LaneReader::is_quiescent)
    }

    /// Marks the lane replica at index `i` as possibly having entries or status to send to its state machine.
    pub(crate) fn schedule_flush(&mut self, i: usize) {
        self.lanes_to_flush.insert(i);
    }

    /// Schedules merging the Raft logs of a multi-leader `group`, after a change that those logs do not signal.
    pub(crate) fn schedule_merge(&mut self, group: GroupId) {
        if self.lane_readers.contains_key(&group) {
            self.groups_to_merge.insert(group);
        }
    }

    pub(crate) fn receiver_for(&mut self, lane: GroupId) -> &mut LaneReader {
        self.lane_readers.entry(lane.base()).or_default().entry(lane).or_default()
    }

    /// Drops the receiver for the entries of `lane`, an extra Raft log whose replica was removed from this node.
    pub(crate) fn remove_lane_reader(&mut self, lane: GroupId) {
        if let Some(readers) = self.lane_readers.get_mut(&lane.base()) {
            readers.remove(&lane);
        }
    }

    /// Whether every secondary lane of `group` has reported that its local replica receives all entries.
    pub(crate) fn all_lanes_get_entries(&self, lanes: &LaneState, group: GroupId) -> bool {
        let Some(merger) = &lanes.merger else { return true };
        let readers = self.lane_readers.get(&group);
        let receives_all = |lane| {
            let reader = readers.and_then(|it| it.get(&lane));
            reader.is_some_and(|it| it.last_report.receives_all_entries)
        };
        merger.merge.views().all(|view| view.lane == group || receives_all(view.lane))
    }
}

impl Merger {
    /// Resumes merging a group's Raft logs from a durable snapshot, whose position in each log is `cut`.
    pub(crate) fn from_snapshot(cut: Cut) -> Self {
        let (covered, snapshot_positions) = (cut.index, Some(cut.clone()));
        Self { snapshot_positions, ..Self::new(cut, covered) }
    }

    pub(crate) fn new(cut: Cut, snapshot_index: Index) -> Self {
        Self {
            merge: Merge::new(MERGE_CONFIG, cut),
            snapshot_index,
            snapshot_positions: None,
            has_new_snapshot: false,
            was_state_replaced: true,
            last_log_position: Default::default(),
            scaled_mean_wait: 0,
            is_apply_backlogged: false,
        }
    }

    /// Restarts merging the group's Raft logs at the positions `cut`, after a snapshot has replaced the state machine.
    pub(crate) fn restart_from_snapshot(&mut self, cut: Cut) {
        if self.merge.install(cut.clone()) {
            (self.snapshot_index, self.snapshot_positions, self.was_state_replaced) =
                (cut.index, Some(cut), true);
        } else {
            *self = Self::from_snapshot(cut);
        }
    }

    /// Whether a snapshot taken at the log positions `cut` is older than the one that the group's logs start from.
    pub(crate) fn is_snapshot_stale(&self, cut: Option<&Cut>) -> bool {
        cut.is_none_or(|cut| cut.index < self.snapshot_index)
    }

    /// Returns the recent mean time, in µs, that committed entries waited for the group's other logs to catch up.
    const fn mean_merge_wait_us(&self) -> u64 {
        self.scaled_mean_wait / 16
    }

    fn lane_statuses(&self) -> Vec<LaneStatus> {
        let status = |view: LaneView| LaneStatus {
            lane: view.lane,
            // The reactor fills in the lane's leader later, because only it sees all replicas.
            leader: None,
            frontier_us: view.frontier.0,
            lag_us: view.lag.0,
            waiting: view.waiting,
        };
        self.merge.views().map(status).collect()
    }

    /// Returns the last index of the group's own log that was passed to the merger of its lanes' logs.
    fn consumed_index(&self, group: GroupId) -> Index {
        self.merge.next_index(group).map_or(Index::ZERO, Index::previous)
    }

    /// Returns the payload of the next entry in the merged order of the group's logs, if it contains commands.
    pub(crate) fn next_command_payload(&self) -> Option<&[u8]> {
        let Content::Commands(payload) = &self.merge.peek()?.content else { return None };
        Some(payload)
    }
}

/// Converts a position in a lane to Raft's `SnapshotMeta`; `None` if the lane's members there are
/// not known. `info` supplies the founders, for a position before any configuration entry.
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
        EntryKind::Command => parse_added_lane(payload)
            .map_or_else(|| Content::Commands(payload.clone()), Content::AddLane),
    };
    Entry { index, term, timestamp, content }
}

/// Returns the ID of the Raft log that an entry adds to its group, if the payload is an `AddLane` control command.
pub(crate) fn parse_added_lane(payload: &[u8]) -> Option<GroupId> {
    let frame = scan_trusted(payload)?;
    // `AddLane` is always alone in its entry. Check that first, because other control commands are slow to parse.
    if frame.kind != FrameKind::Order || frame.bytes.len() < payload.len() {
        return None;
    }
    match parse_order(&frame) {
        Ok(Some(Order::AddLane { lane })) => Some(lane),
        _ => None,
    }
}
