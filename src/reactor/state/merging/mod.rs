//! The state of groups with several lanes: each replica's part, and the core's messages between lanes and merges.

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

/// A replica's part in a group with several lanes; empty in a group with one.
pub(crate) struct LaneState {
    /// For a group with several lanes: the merge of their logs, and the state's position in it.
    pub merger: Option<Box<Merger>>,
    /// For a lane that is not its group's first: its link to the group's state machine.
    pub sender: Option<Box<LaneSender>>,
}

impl LaneState {
    pub(crate) fn new(group: GroupId) -> Self {
        Self { merger: None, sender: (group.lane() > 0).then(|| Box::new(LaneSender::new())) }
    }

    /// Whether this is a lane other than its group's first, which has a log but no state.
    pub(crate) fn is_stateless(&self) -> bool {
        self.sender.is_some()
    }

    /// Whether this replica's state machine applies the merged entries of several Raft logs (lanes).
    pub(crate) fn is_merging(&self) -> bool {
        self.merger.is_some()
    }

    /// Whether the group's state machine applies too slowly for this lane to take further commands from its leader.
    pub(crate) fn is_saturated(&self) -> bool {
        self.merger.as_ref().is_some_and(|it| it.is_saturated)
            || self.sender.as_ref().is_some_and(|it| it.is_saturated)
    }

    /// Returns the last entry of this log that the merge has consumed, given that Raft has delivered up to `applied`.
    pub(crate) fn last_merged(&self, group: GroupId, applied: Index) -> Index {
        match (&self.merger, &self.sender) {
            (Some(merger), _) => merger.consumed_index(group),
            (None, Some(sender)) => sender.evictable_upto(applied),
            (None, None) => applied,
        }
    }

    /// In a secondary lane, moves finished read rounds out of `output` for forwarding. Returns whether this is such a lane.
    pub(crate) fn take_reads(&mut self, output: &mut raft::Output) -> bool {
        let Some(sender) = &mut self.sender else { return false };
        let failed = output.reads_failed.drain(..).map(|round| (round, None));
        let read = output.reads.drain(..).map(|read| (read.context, Some(read.index)));
        sender.finished_reads.extend(read.chain(failed));
        true
    }

    pub(crate) fn wait_us(&self) -> Option<u64> {
        self.merger.as_deref().map(Merger::wait_us)
    }

    pub(crate) fn statuses(&self) -> Vec<LaneStatus> {
        self.merger.as_deref().map(Merger::statuses).unwrap_or_default()
    }
}

/// The merge of a group's lanes, on the replica that has the state.
#[derive(Debug)]
pub(crate) struct Merger {
    pub merge: Merge,
    /// How many merged entries the newest durable snapshot covers.
    pub snapshot_index: Index,
    /// The newest durable snapshot's position in each lane; `None` if it was taken when the group had one lane.
    pub snapshot_positions: Option<Cut>,
    /// Whether the newest durable snapshot has not been reported to the lanes yet.
    pub has_new_snapshot: bool,
    /// Whether the state machine was replaced since entries were last requested from the lanes.
    pub was_state_replaced: bool,
    /// The applied index and the last timestamp of the group's own log, at the last merge.
    pub last_log_position: (Index, WallTime),
    /// The moving average, with weight 1/16, of how long entries waited for other lanes, in sixteenths of a microsecond.
    pub mean_wait: u64,
    /// Whether the last merge ran out of time with too many commands left. A merge that waits for a lane is never
    /// saturated, because it needs more appends to continue.
    pub is_saturated: bool,
}

/// The pending messages and work between this core's lanes and the replicas that merge them.
#[derive(Debug, Default)]
pub(crate) struct MergeQueues {
    /// The receiving ends of the secondary lanes, for each group whose state machine is on this core.
    pub receivers: VecMap<GroupId, Readers>,
    /// Groups for which some lane has something new to merge.
    pub due_groups: VecSet<GroupId>,
    /// The positions of the lanes here that have something to report to their state machines.
    pub lanes_to_flush: VecSet<usize>,
    /// Messages from state machines on this core to lanes on this core, until they are delivered.
    pub local_messages: VecDeque<(GroupId, ToLane)>,
    /// The groups whose lanes (additional Raft logs) wait for a durable snapshot of the state machine.
    pub snapshot_requests: VecSet<GroupId>,
}

impl MergeQueues {
    /// Whether any lane or merge has work to do immediately.
    pub(crate) fn is_due(&self) -> bool {
        !(self.due_groups.is_empty()
            && self.lanes_to_flush.is_empty()
            && self.local_messages.is_empty())
    }

    /// Whether no request waits for a lane's entry or read index.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.local_messages.is_empty()
            && self.receivers.values().flat_map(VecMap::values).all(LaneReader::is_quiescent)
    }

    /// Marks the lane replica at index `i` as possibly having entries or status to send to its state machine.
    pub(crate) fn schedule_flush(&mut self, i: usize) {
        self.lanes_to_flush.insert(i);
    }

    /// Schedules a merge of `group`, after a change that its lanes do not report.
    pub(crate) fn schedule_merge(&mut self, group: GroupId) {
        if self.receivers.contains_key(&group) {
            self.due_groups.insert(group);
        }
    }

    pub(crate) fn receiver_for(&mut self, lane: GroupId) -> &mut LaneReader {
        self.receivers.entry(lane.base()).or_default().entry(lane).or_default()
    }

    /// Drops the receiving end of a lane that has left this node.
    pub(crate) fn forget(&mut self, lane: GroupId) {
        if let Some(readers) = self.receivers.get_mut(&lane.base()) {
            readers.remove(&lane);
        }
    }

    /// Whether every secondary lane of `group` has reported that its local replica receives all entries.
    pub(crate) fn all_lanes_get_entries(&self, lanes: &LaneState, group: GroupId) -> bool {
        let Some(merger) = &lanes.merger else { return true };
        let readers = self.receivers.get(&group);
        let receives_all = |lane| {
            readers.and_then(|it| it.get(&lane)).is_some_and(|it| it.report.receives_all_entries)
        };
        merger.merge.views().all(|view| view.lane == group || receives_all(view.lane))
    }
}

impl Merger {
    /// Creates a merge that resumes from a durable snapshot at the lane positions `cut`.
    pub(crate) fn restored(cut: Cut) -> Self {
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
            mean_wait: 0,
            is_saturated: false,
        }
    }

    /// Restarts the merge at the per-lane log positions `cut`, after a snapshot has replaced the state.
    pub(crate) fn restart_from_snapshot(&mut self, cut: Cut) {
        if self.merge.install(cut.clone()) {
            (self.snapshot_index, self.snapshot_positions, self.was_state_replaced) =
                (cut.index, Some(cut), true);
        } else {
            *self = Self::restored(cut);
        }
    }

    /// Whether a state at the lane positions `cut` is older than the snapshot that the logs continue from.
    pub(crate) fn is_snapshot_stale(&self, cut: Option<&Cut>) -> bool {
        cut.is_none_or(|cut| cut.index < self.snapshot_index)
    }

    /// How long entries have lately waited for other lanes, in µs.
    const fn wait_us(&self) -> u64 {
        self.mean_wait / 16
    }

    fn statuses(&self) -> Vec<LaneStatus> {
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

    /// The payload of the entry that is merged next, if it has commands.
    pub(crate) fn next_commands(&self) -> Option<&[u8]> {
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

/// The lane that an entry adds to the merge, if its payload is an `AddLane` order.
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
