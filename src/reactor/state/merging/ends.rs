//! What each end remembers of the exchange between a lane (`outlet`) and its group's state (`inlet`).

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Micros, Time, WallTime};
use sunstar_merge::HybridClock;
use sunstar_raft::SnapshotMeta;

use crate::messages::lanes::Standing;
use crate::messages::requests::Waiting;

/// What the replica of a lane has in the place of a state.
#[derive(Debug)]
pub(crate) struct Outlet {
    pub wants: Wants,
    /// Up to here the state is durable.
    pub covered: SnapshotMeta,
    /// The log may go on behind this entry: the state has what is before it.
    pub may_skip: Index,
    /// As far as other lanes are.
    pub up_to: WallTime,
    pub clock: HybridClock,
    /// Read rounds that are yet to begin.
    pub rounds: Vec<u64>,
    /// What became of others.
    pub read: Vec<(u64, Option<Index>)>,
    /// What was said last of how the lane is.
    pub told: Option<Standing>,
    /// When the state was asked for a snapshot.
    pub crowded_at: Option<Time>,
}

/// Which entries the state wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wants {
    /// It has not said yet, or wants what is not here: all are kept.
    Unknown,
    /// None: it is not here.
    Nothing,
    /// Those from `next` on.
    Entries { asked: u64, next: Index },
}

impl Outlet {
    pub(super) fn new() -> Self {
        Self {
            wants: Wants::Unknown,
            covered: SnapshotMeta::default(),
            may_skip: Index::ZERO,
            up_to: WallTime(0),
            clock: HybridClock::new(CLOCK_AHEAD_MAX),
            rounds: Vec::new(),
            read: Vec::new(),
            told: None,
            crowded_at: None,
        }
    }

    /// What became of a read round.
    pub(crate) fn read(&mut self, round: u64, index: Option<Index>) {
        self.read.push((round, index));
    }

    /// The last entry that may leave memory, `applied` being the last one that is committed.
    pub(super) fn let_go_of(&self, applied: Index) -> Index {
        match self.wants {
            Wants::Unknown => Index::ZERO,
            Wants::Nothing => applied,
            Wants::Entries { next, .. } => next.previous(),
        }
    }
}

/// What the core of a state knows of one lane, and what it has asked of it.
#[derive(Debug, Default)]
pub(crate) struct Inlet {
    pub standing: Standing,
    pub wanted: Wanted,
    /// Up to where the lane was told that the state is durable.
    pub covered: Index,
    /// As far as it was told that others are.
    pub up_to: WallTime,
    /// Who awaits entries that are not merged yet, in their order.
    pub waiting: VecDeque<(Index, Vec<Waiting>)>,
    /// Read rounds under way there: the number that each has for the lane, and the context that it has here.
    pub rounds: Vec<(u64, u64)>,
}

/// What was asked for of a lane's entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// Nothing yet, or of a state that has gone.
    #[default]
    Unsaid,
    /// Nothing: there is no state.
    Nothing,
    /// Those behind what is merged, under this number.
    Entries(u64),
    /// What is to be merged next is not there, but those from this one on are.
    Lacking(Index),
}

/// All other lanes of one group.
pub(crate) type Inlets = VecMap<GroupId, Inlet>;

impl Inlet {
    /// Who awaits the entry at `index`, which is merged now.
    pub(crate) fn settle(&mut self, index: Index) -> Vec<Waiting> {
        let found = self.waiting.pop_front_if(|(first, _)| *first == index);
        found.map(|(_, waiting)| waiting).unwrap_or_default()
    }

    /// Those who await entries up to `index`, which are not merged here.
    pub(crate) fn give_up(&mut self, index: Index) -> Vec<Waiting> {
        let mut given_up = Vec::new();
        while let Some((_, waiting)) = self.waiting.pop_front_if(|(first, _)| *first <= index) {
            given_up.extend(waiting);
        }
        given_up
    }

    /// Whether nobody waits for anything there.
    pub(super) fn is_quiescent(&self) -> bool {
        self.waiting.is_empty() && self.rounds.is_empty()
    }
}

/// Clocks that are further ahead are not followed. Nothing but waiting depends on it.
pub(super) const CLOCK_AHEAD_MAX: Micros = Micros::from_millis(500);
