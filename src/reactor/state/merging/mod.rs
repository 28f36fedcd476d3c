//! A replica's part in a group with several lanes, and what a core's lanes and states have to say to each other.

pub(crate) mod ends;

use std::collections::VecDeque;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, Index, WallTime};
use sunstar_merge::{Content, Cut, Entry, LaneView, Merge, MergeConfig, Point};
use sunstar_placement::GroupInfo;
use sunstar_raft::{self as raft, Configuration, EntryKind, SnapshotMeta};
use sunstar_wire::frame::{FrameKind, scan_trusted};
use sunstar_wire::movement::{Order, parse_order};

use self::ends::{CLOCK_AHEAD_MAX, Inlet, Inlets, Outlet};
use crate::convert::map::first_configuration;
use crate::messages::lanes::{LaneStatus, ToLane};

/// Bytes of committed commands that may wait for a lane that has fallen silent.
const BACKLOG_BYTES_MAX: usize = 32 << 20;

const CONFIG: MergeConfig =
    MergeConfig { clock_ahead_max: CLOCK_AHEAD_MAX, backlog_bytes_max: BACKLOG_BYTES_MAX };

/// A replica's part in a group with several lanes; empty in a group with one.
pub(crate) struct Lanes {
    /// For a group with several lanes: the merge of their logs, and the state's position in it.
    pub merging: Option<Box<Merging>>,
    /// For a lane that is not its group's first: its link to the group's state.
    pub outlet: Option<Box<Outlet>>,
}

impl Lanes {
    pub(crate) fn new(group: GroupId) -> Self {
        Self { merging: None, outlet: (group.lane() > 0).then(|| Box::new(Outlet::new())) }
    }

    /// Whether this is a lane other than its group's first, which has a log but no state.
    pub(crate) fn is_stateless(&self) -> bool {
        self.outlet.is_some()
    }

    /// Whether the state here is merged from several logs.
    pub(crate) fn merges(&self) -> bool {
        self.merging.is_some()
    }

    /// Whether the group's state applies too slowly for this lane to take further commands from its leader.
    pub(crate) fn is_saturated(&self) -> bool {
        self.merging.as_ref().is_some_and(|it| it.is_saturated)
            || self.outlet.as_ref().is_some_and(|it| it.is_saturated)
    }

    /// The last entry that the state has taken from this log, given that Raft has handed out all up to `applied`.
    pub(crate) fn taken(&self, group: GroupId, applied: Index) -> Index {
        match (&self.merging, &self.outlet) {
            (Some(merging), _) => merging.took(group),
            (None, Some(outlet)) => outlet.let_go_of(applied),
            (None, None) => applied,
        }
    }

    /// A stateless lane takes the outcomes of its read rounds, to pass them to the state. Returns whether this is one.
    pub(crate) fn take_reads(&mut self, output: &mut raft::Output) -> bool {
        let Some(outlet) = &mut self.outlet else { return false };
        let failed = output.reads_failed.drain(..).map(|round| (round, None));
        let read = output.reads.drain(..).map(|read| (read.context, Some(read.index)));
        read.chain(failed).for_each(|(round, index)| outlet.read(round, index));
        true
    }

    pub(crate) fn wait_us(&self) -> Option<u64> {
        self.merging.as_deref().map(Merging::wait_us)
    }

    pub(crate) fn statuses(&self) -> Vec<LaneStatus> {
        self.merging.as_deref().map(Merging::statuses).unwrap_or_default()
    }
}

/// The merge of a group's lanes, on the replica that has the state.
#[derive(Debug)]
pub(crate) struct Merging {
    pub merge: Merge,
    /// How many merged entries the newest durable snapshot covers.
    pub covered: Index,
    /// Where the newest durable snapshot stands in each lane; `None` if it was taken when the group
    /// had one lane.
    pub durable: Option<Cut>,
    /// The lanes have not been told of the newest durable snapshot yet.
    pub has_covered: bool,
    /// The state was replaced since the lanes were last told what it wants.
    pub is_new: bool,
    /// The applied index and the last timestamp of the group's own log, at the last merge.
    pub saw: (Index, WallTime),
    /// How long entries waited for other lanes, in sixteenths of a microsecond: a mean in which each counts for a
    /// sixteenth.
    pub waits: u64,
    /// Whether the last merge left too many commands for want of time. A merge that waits for a lane is never saturated,
    /// because it needs appends to go on.
    pub is_saturated: bool,
}

/// What this core's lanes and states have to say to each other.
#[derive(Debug, Default)]
pub(crate) struct Merges {
    /// The inlets of the further lanes, for each group whose state lives on this core.
    pub inlets: VecMap<GroupId, Inlets>,
    /// Groups for which some lane has something new to merge.
    pub due: VecSet<GroupId>,
    /// The positions of the lanes here that have something to report to their states.
    pub telling: VecSet<usize>,
    /// Messages from states on this core to lanes on this core, until they are delivered.
    pub said: VecDeque<(GroupId, ToLane)>,
    /// Groups whose lanes wait for a durable snapshot of the state.
    pub crowded: VecSet<GroupId>,
}

impl Merges {
    /// Whether lanes or states have work that needs a turn at once.
    pub(crate) fn is_due(&self) -> bool {
        !(self.due.is_empty() && self.telling.is_empty() && self.said.is_empty())
    }

    /// Whether no request waits for a lane's entry or read index.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.said.is_empty()
            && self.inlets.values().flat_map(VecMap::values).all(Inlet::is_quiescent)
    }

    /// Notes that the lane at position `i` may have something to report.
    pub(crate) fn tell(&mut self, i: usize) {
        self.telling.insert(i);
    }

    /// Schedules a merge of `group`, after a change that its lanes do not report.
    pub(crate) fn look_at(&mut self, group: GroupId) {
        if self.inlets.contains_key(&group) {
            self.due.insert(group);
        }
    }

    /// The inlet of `lane`, which is created if there is none.
    pub(crate) fn inlet(&mut self, lane: GroupId) -> &mut Inlet {
        self.inlets.entry(lane.base()).or_default().entry(lane).or_default()
    }

    /// Drops the inlet of a lane that has left this node.
    pub(crate) fn forget(&mut self, lane: GroupId) {
        if let Some(inlets) = self.inlets.get_mut(&lane.base()) {
            inlets.remove(&lane);
        }
    }

    /// Whether every further lane of `group` has reported that its replica here receives all of its
    /// entries.
    pub(crate) fn hear_all(&self, lanes: &Lanes, group: GroupId) -> bool {
        let Some(merging) = &lanes.merging else { return true };
        let inlets = self.inlets.get(&group);
        let hears =
            |lane| inlets.and_then(|it| it.get(&lane)).is_some_and(|it| it.standing.hears_all);
        merging.merge.views().all(|view| view.lane == group || hears(view.lane))
    }
}

impl Merging {
    /// A merge that goes on from a durable snapshot taken at `cut`.
    pub(crate) fn restored(cut: Cut) -> Self {
        let (covered, durable) = (cut.index, Some(cut.clone()));
        Self { durable, ..Self::new(cut, covered) }
    }

    pub(crate) fn new(cut: Cut, covered: Index) -> Self {
        let merge = Merge::new(CONFIG, cut);
        let saw = Default::default();
        Self {
            merge,
            covered,
            durable: None,
            has_covered: false,
            is_new: true,
            saw,
            waits: 0,
            is_saturated: false,
        }
    }

    /// Restarts the merge at `cut`, after a snapshot has replaced the state.
    pub(crate) fn replace(&mut self, cut: Cut) {
        if self.merge.install(cut.clone()) {
            (self.covered, self.durable, self.is_new) = (cut.index, Some(cut), true);
        } else {
            *self = Self::restored(cut);
        }
    }

    /// Whether a state taken at `cut` is older than the snapshot from which the logs go on.
    pub(crate) fn has_passed(&self, cut: Option<&Cut>) -> bool {
        cut.is_none_or(|cut| cut.index < self.covered)
    }

    /// How long entries have lately waited for other lanes, in µs.
    const fn wait_us(&self) -> u64 {
        self.waits / 16
    }

    /// The status of each lane, for `/status`.
    fn statuses(&self) -> Vec<LaneStatus> {
        let status = |view: LaneView| LaneStatus {
            lane: view.lane,
            // Filled in by the reactor, which sees all replicas.
            leader: None,
            frontier_us: view.frontier.0,
            lag_us: view.lag.0,
            waiting: view.waiting,
        };
        self.merge.views().map(status).collect()
    }

    /// The last entry of the group's own log that the merge has taken.
    fn took(&self, group: GroupId) -> Index {
        self.merge.next_index(group).map_or(Index::ZERO, Index::previous)
    }

    /// The payload of the entry that is merged next, if it has commands.
    pub(crate) fn next_commands(&self) -> Option<&[u8]> {
        if let Content::Commands(payload) = &self.merge.peek()?.content {
            Some(payload)
        } else {
            None
        }
    }
}

/// Converts a position in a lane to Raft's `SnapshotMeta`; `None` if the lane's members there are
/// not known. `info` supplies the founders, for a position before any configuration entry.
pub(crate) fn meta_of(point: &Point, info: Option<&GroupInfo>) -> Option<SnapshotMeta> {
    let Point { index, term, timestamp, ref configuration } = *point;
    let configuration = if configuration.is_empty() {
        first_configuration(info?)
    } else {
        Configuration::decode(configuration).ok()?
    };
    Some(SnapshotMeta { index, term, timestamp, configuration })
}

/// Converts an entry of a lane's log to the merge's form.
pub(crate) fn entry_of(entry: &raft::Entry) -> Entry {
    let raft::Entry { index, term, timestamp, kind, ref payload } = *entry;
    let content = match kind {
        EntryKind::Noop => Content::Nothing,
        EntryKind::Configuration => Content::Configuration(payload.clone()),
        EntryKind::Command if payload.is_empty() => Content::Nothing,
        EntryKind::Command => {
            lane_added(payload).map_or_else(|| Content::Commands(payload.clone()), Content::AddLane)
        }
    };
    Entry { index, term, timestamp, content }
}

/// The lane that an entry adds to the merge, if its payload is an `AddLane` order.
pub(crate) fn lane_added(payload: &[u8]) -> Option<GroupId> {
    let frame = scan_trusted(payload)?;
    // An `AddLane` order is alone in its entry. This is checked first, because other orders are
    // long to parse.
    if frame.kind != FrameKind::Order || frame.bytes.len() < payload.len() {
        return None;
    }
    match parse_order(&frame) {
        Ok(Some(Order::AddLane { lane })) => Some(lane),
        _ => None,
    }
}
