//! Slots on their way between groups.
//!
//! Owns the core's [`Movement`]. A leader decides in `state::movement` (`leading`), and `turn`
//! carries that out. Offers to reach another group's leader (`paths`, `sending`).
//!
//! # The problem
//! The shard master says in each epoch which group is to have which slot. Getting there takes time: a slot may
//! hold gigabytes, it is written to meanwhile, and every leader concerned may fail at any moment. At no moment
//! may two groups serve it, or what was acknowledged be missing where it is served next.
//!
//! # The model
//! What is decided stands in the logs of the two groups concerned, and nowhere else:
//!
//! ```text
//!  old owner's log   Adopt(loses s) ──────────────────── Freeze s ──────────────────── Drop s
//!                                │ content   │ changes │    │ the last changes            ▲
//!                                ▼           ▼         ▼    ▼                             │ Taken
//!  new owner's log   Adopt(gains s) ────── pieces ─ pieces ─ piece, Serve s ──────────────┘
//! ```
//!
//! The new owner serves only what a frozen old owner gave it the last piece of, and the old one drops only
//! what the new one serves: both are committed before the other's leader hears of it.
//!
//! **The map says where a slot should be; logs say where it is.** A group adopts the newest map at once, and offers
//! what it holds to that map's owners (`offers`). So nobody remembers epochs for a group that was away, and that group
//! holds up only its own slots. If a later map takes a slot from its new owner before it has come, the new owner
//! refuses the freeze for good and the old one thaws it (`state`). A taker that cannot be asked may serve the slot
//! already: then the old owner waits.
//!
//! In version 1 of the cluster a group takes the epochs one after the other (`BeginEpoch`), each when the one before is
//! done, and asks the shard master what they mean. That is a special case of the above, so a group may change to
//! version 2 in the middle of a move, or when the shard master has forgotten its next epoch.
//!
//! Leaders drive this (`gaining` and `giving` in `state::movement`). They go by their logs, and say again what
//! is not answered: whatever they hold in memory may be lost. `orders` says what the entries do, `state` what
//! they leave behind. **A group that is where the map has it costs nothing**: no timer, no message.
//!
//! All of this rests on logs that forget nothing. After `recover-quorum` the groups `halt`, and start afresh.
//!
//! A message that comes is kept for the end of the turn: pieces are made and taken by a bounded number of
//! bytes a turn, so that clients are served beside them.

mod leading;
mod members;
pub(crate) mod paths;
mod sending;
pub(crate) mod turn;

use std::collections::{BTreeSet, VecDeque};

use sunstar_base::collections::VecSet;
use sunstar_base::{AlignedBuf, GroupId, Time};

use self::paths::{Origin, Paths};

/// A core's queues and timers for moving slots.
#[derive(Debug)]
pub(crate) struct Movement {
    /// Messages that wait for the end of the turn, oldest first: each with the group that it is
    /// for, and its origin if that is another node.
    inbox: VecDeque<(GroupId, Option<Origin>, AlignedBuf)>,
    /// The positions of the replicas that decide about slots in the next turn.
    ready: VecSet<usize>,
    /// When other replicas decide next: `replicas[i].moves.due`.
    due: BTreeSet<(Time, usize)>,
    /// Replicas that lead groups which have promised room to slots.
    promising: VecSet<usize>,
    /// Replicas that export slots.
    exporting: VecSet<usize>,
    /// Replicas that have dropped slots whose memory is not freed yet.
    reclaiming: VecSet<usize>,
    /// When to free more of the dropped slots.
    reclaim_at: Option<Time>,
    /// When to tell leaders elsewhere that the disk is full.
    full_told_at: Option<Time>,
    /// The paths by which other groups' leaders are reached.
    paths: Paths,
}

impl Movement {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            inbox: VecDeque::new(),
            ready: VecSet::new(),
            due: BTreeSet::new(),
            promising: VecSet::new(),
            exporting: VecSet::new(),
            reclaiming: VecSet::new(),
            reclaim_at: None,
            full_told_at: None,
            paths: Paths::new(seed),
        }
    }

    /// When moves next need a turn.
    pub(crate) fn deadline(&self) -> Option<Time> {
        if !self.inbox.is_empty() || !self.ready.is_empty() {
            return Some(Time(0));
        }
        let due = self.due.first().map(|(at, _)| *at);
        due.into_iter().chain(self.reclaim_at).chain(self.full_told_at).min()
    }

    /// Whether some replica may be exporting slots.
    pub(crate) fn has_exports(&self) -> bool {
        !self.exporting.is_empty()
    }

    /// How many messages wait in the inbox.
    pub(crate) fn messages(&self) -> usize {
        self.inbox.len()
    }
}
