//! A group's slots: what its log says of them (`state`, `orders`), and what its leader decides.
//!
//! Decisions (`deciding`) read a `view` and return `effects`, which `movement::turn` carries out.

pub(crate) mod deciding;
pub(crate) mod effects;
mod frozen;
mod gaining;
mod giving;
mod halt;
mod halt_reporter;
mod legs;
mod offers;
pub(crate) mod orders;
mod pace;
mod pull;
pub(crate) mod report;
pub(crate) mod room;
mod source;
pub(crate) mod state;
mod turns;
pub(crate) mod view;

use sunstar_base::collections::VecMap;
use sunstar_base::{NodeId, Term, Time};

use self::gaining::Gaining;
use self::giving::Giving;
use self::halt_reporter::HaltReporter;
use self::offers::Offers;
use self::report::Report;

/// A leader's state of moving its group's slots. It ends with the leadership.
#[derive(Default)]
pub(crate) struct Moves {
    /// The last term in which this replica, as leader, began to report its group's progress.
    pub reported_in: Term,
    /// The term that this state belongs to; `None` while there is nothing to move.
    pub term: Option<Term>,
    /// `GroupState::changes` at the last decision.
    pub seen: u64,
    /// When to decide again: the replica's entry in `Movement::due`.
    pub due: Option<Time>,
    pub gaining: Gaining,
    pub giving: Giving,
    offers: Offers,
    halt_reporter: HaltReporter,
    /// Members whose disks are full, and when they said so first and last.
    pub full: VecMap<NodeId, (Time, Time)>,
    /// The group's epoch when the leader last tried to begin a later one, when it tries again,
    /// and how often it has tried.
    advanced: Option<(u64, Time, u32)>,
    pub report: Report,
}

impl Moves {
    /// Forgets the moves in flight, because nothing is left to move or the replica's state was
    /// replaced.
    pub(crate) fn forget(&mut self) {
        let Self { due, reported_in, full, .. } = std::mem::take(self);
        *self = Self { reported_in, due, full, ..Self::default() };
    }

    /// Forgets the moves of the last term, because the replica leads in a new one.
    pub(crate) fn begin_term(&mut self, term: Option<Term>) {
        let Self { reported_in, due, report, full, .. } = std::mem::take(self);
        *self = Self { reported_in, term, due, full, report, ..Self::default() };
    }
}
