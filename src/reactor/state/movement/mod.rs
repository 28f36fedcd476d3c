//! A group's slots: what its log says of them (`state`, `orders`), and what its leader decides.
//!
//! Decisions (`deciding`) read a `view` and return `doings`, which `movement::turn` carries out.

pub(crate) mod deciding;
pub(crate) mod doings;
mod gaining;
mod giving;
mod halt;
mod legs;
mod offers;
pub(crate) mod orders;
mod pace;
mod pleading;
mod pull;
pub(crate) mod report;
pub(crate) mod room;
pub(crate) mod state;
pub(crate) mod view;

use sunstar_base::collections::VecMap;
use sunstar_base::{NodeId, Term, Time};

use self::gaining::Gaining;
use self::giving::Giving;
use self::offers::Offers;
use self::pleading::Pleading;
use self::report::Report;

/// What a leader does about its group's slots. Ends with its leadership.
#[derive(Default)]
pub(crate) struct Moves {
    /// The last term in which this replica led, and had reported how far its group is.
    pub reported_in: Term,
    /// In which term; nothing while there is nothing to do.
    pub term: Option<Term>,
    /// The state's count of changes when it was looked at last.
    pub seen: u64,
    /// When to look again, as it stands in `Movement::due`.
    pub due: Option<Time>,
    pub gaining: Gaining,
    pub giving: Giving,
    offers: Offers,
    pleading: Pleading,
    /// Members whose disks are full, and when they said so first and last.
    pub full: VecMap<NodeId, (Time, Time)>,
    /// In which epoch it last tried to begin a later one, and when.
    advanced: Option<(u64, Time)>,
    pub report: Report,
}

impl Moves {
    /// Nothing is to be done, or the state that this went by is another one.
    pub(crate) fn forget(&mut self) {
        let Self { due, reported_in, full, .. } = std::mem::take(self);
        *self = Self { reported_in, due, full, ..Self::default() };
    }

    /// The replica leads in another term.
    pub(crate) fn begin_term(&mut self, term: Option<Term>) {
        let Self { reported_in, due, report, full, .. } = std::mem::take(self);
        *self = Self { reported_in, term, due, full, report, ..Self::default() };
    }
}
