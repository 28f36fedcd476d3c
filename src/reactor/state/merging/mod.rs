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
    /// Of a group with several lanes: what makes one order of their logs, and where the state is in it.
    pub merging: Option<Box<Merging>>,
    /// Of a lane that is not its group's first: what it has in the place of a state.
    pub outlet: Option<Box<Outlet>>,
}

impl Lanes {
    pub(crate) fn new(group: GroupId) -> Self {
        Self { merging: None, outlet: (group.lane() > 0).then(|| Box::new(Outlet::new())) }
    }

    /// Whether this is a lane other than its group's first: it has a log, but no state.
    pub(crate) fn is_stateless(&self) -> bool {
        self.outlet.is_some()
    }

    /// Whether the state here is merged from several logs.
    pub(crate) fn merges(&self) -> bool {
        self.merging.is_some()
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

/// What the replica of a group with several lanes has besides its state.
#[derive(Debug)]
pub(crate) struct Merging {
    pub merge: Merge,
    /// How many merged entries the newest durable snapshot covers.
    pub covered: Index,
    /// The place of that snapshot; nothing if it was taken when there was one lane.
    pub durable: Option<Cut>,
    /// The lanes have not heard of it yet.
    pub has_covered: bool,
    /// The state is another one than the lanes heard of last.
    pub is_new: bool,
    /// The last entry applied of the group's own log, and the last stamp in it, when that was looked at last.
    pub saw: (Index, WallTime),
    /// How long entries waited for other lanes, in sixteenths of a microsecond: a mean in which each counts for a
    /// sixteenth.
    pub waits: u64,
}

/// What this core's lanes and states have to say to each other.
#[derive(Debug, Default)]
pub(crate) struct Merges {
    /// What is known of the lanes, but the first, of the groups whose states are at home here.
    pub inlets: VecMap<GroupId, Inlets>,
    /// Groups of whose lanes one has something new.
    pub due: VecSet<GroupId>,
    /// Lanes here that have something to say: where they are in the tables.
    pub telling: VecSet<usize>,
    /// What states here said to lanes here.
    pub said: VecDeque<(GroupId, ToLane)>,
    /// Groups whose lanes wait for a durable snapshot of the state.
    pub crowded: VecSet<GroupId>,
}

impl Merges {
    /// Whether a turn is wanted at once.
    pub(crate) fn is_due(&self) -> bool {
        !(self.due.is_empty() && self.telling.is_empty() && self.said.is_empty())
    }

    /// Whether nobody waits for entries of lanes, or for their read indices.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.said.is_empty()
            && self.inlets.values().flat_map(VecMap::values).all(Inlet::is_quiescent)
    }

    /// The replica of a lane may have something to say.
    pub(crate) fn tell(&mut self, i: usize) {
        self.telling.insert(i);
    }

    /// Something about a group has changed that its lanes do not tell.
    pub(crate) fn look_at(&mut self, group: GroupId) {
        if self.inlets.contains_key(&group) {
            self.due.insert(group);
        }
    }

    /// What is known of a lane.
    pub(crate) fn inlet(&mut self, lane: GroupId) -> &mut Inlet {
        self.inlets.entry(lane.base()).or_default().entry(lane).or_default()
    }

    /// A lane is here no more.
    pub(crate) fn forget(&mut self, lane: GroupId) {
        if let Some(inlets) = self.inlets.get_mut(&lane.base()) {
            inlets.remove(&lane);
        }
    }

    /// Whether all lanes of a group but the first are heard of, and hear all that happens to them.
    pub(crate) fn hear_all(&self, lanes: &Lanes, group: GroupId) -> bool {
        let Some(merging) = &lanes.merging else { return true };
        let inlets = self.inlets.get(&group);
        let hears =
            |lane| inlets.and_then(|it| it.get(&lane)).is_some_and(|it| it.standing.hears_all);
        merging.merge.views().all(|view| view.lane == group || hears(view.lane))
    }
}

impl Merging {
    /// The state is that of `cut`, by a snapshot that is durable.
    pub(crate) fn restored(cut: Cut) -> Self {
        let (covered, durable) = (cut.index, Some(cut.clone()));
        Self { durable, ..Self::new(cut, covered) }
    }

    pub(crate) fn new(cut: Cut, covered: Index) -> Self {
        let merge = Merge::new(CONFIG, cut);
        let saw = Default::default();
        Self { merge, covered, durable: None, has_covered: false, is_new: true, saw, waits: 0 }
    }

    /// Another state takes the place of the one before.
    pub(crate) fn replace(&mut self, cut: Cut) {
        if self.merge.install(cut.clone()) {
            (self.covered, self.durable, self.is_new) = (cut.index, Some(cut), true);
        } else {
            *self = Self::restored(cut);
        }
    }

    /// Whether a state of that moment is older than the snapshot from which the logs go on.
    pub(crate) fn has_passed(&self, cut: Option<&Cut>) -> bool {
        cut.is_none_or(|cut| cut.index < self.covered)
    }

    /// How long entries waited for other lanes of late.
    const fn wait_us(&self) -> u64 {
        self.waits / 16
    }

    /// How the lanes are, for people.
    fn statuses(&self) -> Vec<LaneStatus> {
        let status = |view: LaneView| LaneStatus {
            lane: view.lane,
            // Whoever has all replicas adds that.
            leader: None,
            frontier_us: view.frontier.0,
            lag_us: view.lag.0,
            waiting: view.waiting,
        };
        self.merge.views().map(status).collect()
    }

    /// The last entry of the group's own log that it has taken.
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

/// What a lane's place says as Raft has it; nothing if it is not known who held the lane there. `info`: who did at
/// first.
pub(crate) fn meta_of(point: &Point, info: Option<&GroupInfo>) -> Option<SnapshotMeta> {
    let Point { index, term, timestamp, ref configuration } = *point;
    let configuration = if configuration.is_empty() {
        first_configuration(info?)
    } else {
        Configuration::decode(configuration).ok()?
    };
    Some(SnapshotMeta { index, term, timestamp, configuration })
}

/// An entry of a lane's log as the merge knows it.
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

/// The lane that takes part from an entry on, if that is what it says.
pub(crate) fn lane_added(payload: &[u8]) -> Option<GroupId> {
    let frame = scan_trusted(payload)?;
    // It stands alone. That is looked at first: other orders are long.
    if frame.kind != FrameKind::Order || frame.bytes.len() < payload.len() {
        return None;
    }
    match parse_order(&frame) {
        Ok(Some(Order::AddLane { lane })) => Some(lane),
        _ => None,
    }
}
