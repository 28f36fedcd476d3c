//! What each end remembers of the exchange between a lane (`outlet`) and its group's state (`inlet`).

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Micros, Time, WallTime};
use sunstar_merge::HybridClock;
use sunstar_raft::SnapshotMeta;

use crate::messages::lanes::Standing;
use crate::messages::requests::Waiting;

/// What the replica of a further lane has instead of a state: its end of the exchange with the
/// group's state.
#[derive(Debug)]
pub(crate) struct Outlet {
    pub wants: Wants,
    /// The last entry of the lane that a durable snapshot of the state covers.
    pub covered: SnapshotMeta,
    /// The lane's log may skip to this entry, because the state includes all up to it.
    pub may_skip: Index,
    /// The timestamp that other lanes have reached, and that this lane's leader is to write up to.
    pub up_to: WallTime,
    pub clock: HybridClock,
    /// Read rounds that are yet to begin.
    pub rounds: Vec<u64>,
    /// Read rounds that have ended, each with its read index or `None` if it failed, until the
    /// state is told.
    pub read: Vec<(u64, Option<Index>)>,
    /// The lane's standing as last reported to the state.
    pub told: Option<Standing>,
    /// When the state was asked for a snapshot.
    pub crowded_at: Option<Time>,
    /// Whether the state has said that it is saturated.
    pub is_saturated: bool,
}

/// Which entries the state wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wants {
    /// The state has not said yet, or wants entries that are not here. All entries are kept.
    Unknown,
    /// No entries, because the state is not on this node.
    Nothing,
    /// The entries from `next` on, for the request numbered `asked`.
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
            is_saturated: false,
        }
    }

    /// Records the read index of a round, or `None` if the round failed.
    pub(crate) fn read(&mut self, round: u64, index: Option<Index>) {
        self.read.push((round, index));
    }

    /// The last entry that may leave memory, given that the lane is committed up to `applied`.
    pub(super) fn let_go_of(&self, applied: Index) -> Index {
        match self.wants {
            Wants::Unknown => Index::ZERO,
            Wants::Nothing => applied,
            Wants::Entries { next, .. } => next.previous(),
        }
    }
}

/// What the core of a group's state knows of one lane, and has asked of it.
#[derive(Debug, Default)]
pub(crate) struct Inlet {
    pub standing: Standing,
    pub wanted: Wanted,
    /// The entry up to which the lane was told that the state is durable.
    pub covered: Index,
    /// The timestamp that the lane was last told to write up to.
    pub up_to: WallTime,
    /// The requests that await entries of the lane which are not merged yet, in order.
    pub waiting: VecDeque<(Index, Vec<Waiting>)>,
    /// Read rounds in flight at the lane: the number that each has there, and its context here.
    pub rounds: Vec<(u64, u64)>,
    /// Whether the lane was last told that the state is saturated.
    pub is_saturated: bool,
}

/// Which of a lane's entries the state has asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// The state has not asked yet, or was replaced since.
    #[default]
    Unsaid,
    /// No entries, because there is no state.
    Nothing,
    /// The entries after the merged ones, under this request number.
    Entries(u64),
    /// The lane lacks the entry that is to be merged next. Its log begins at this index.
    Lacking(Index),
}

/// The inlets of all further lanes of one group.
pub(crate) type Inlets = VecMap<GroupId, Inlet>;

impl Inlet {
    /// Takes out the requests that await the entry at `index`, which has just been merged.
    pub(crate) fn settle(&mut self, index: Index) -> Vec<Waiting> {
        let found = self.waiting.pop_front_if(|(first, _)| *first == index);
        found.map(|(_, waiting)| waiting).unwrap_or_default()
    }

    /// Takes out the requests that await entries up to `index`, which will not be merged here.
    pub(crate) fn give_up(&mut self, index: Index) -> Vec<Waiting> {
        let mut given_up = Vec::new();
        while let Some((_, waiting)) = self.waiting.pop_front_if(|(first, _)| *first <= index) {
            given_up.extend(waiting);
        }
        given_up
    }

    /// Whether no write or read waits for the lane.
    pub(super) fn is_quiescent(&self) -> bool {
        self.waiting.is_empty() && self.rounds.is_empty()
    }
}

/// How far ahead of this node's clock another lane's timestamps are followed. Only waiting depends
/// on it.
pub(super) const CLOCK_AHEAD_MAX: Micros = Micros::from_millis(500);
