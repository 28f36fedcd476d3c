//! What the transactions across groups of one core have in common.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use sunstar_base::{Micros, Slot, Time, WallTime};

use crate::node::{Settings, View};
use crate::protocol::Charge;
use crate::stats::CrossTotals;

#[derive(Debug)]
pub(crate) struct Coordination {
    /// How long a transaction waits for a slot.
    pub(crate) patience: Micros,
    random: RefCell<fastrand::Rng>,
    /// How often each slot was found held. A home is mostly not held, so the most contested slot makes the best one.
    conflicts: RefCell<BTreeMap<Slot, u64>>,
    /// An empty part of the budget, from which rehearsals take theirs.
    pub(crate) charge: Charge,
    /// The last fence that each slot has told, unless that was 0.
    pub(crate) fences: RefCell<BTreeMap<Slot, u64>>,
    /// What is added to this core's time for the date that the groups go by, in microseconds.
    date_offset: Cell<Option<u64>>,
    /// The age of its youngest transaction.
    last_since: Cell<u64>,
    totals: Cell<CrossTotals>,
    /// A call `ACROSS` slots has been answered, so the cluster's version knows them.
    pub(crate) knows_across: Cell<bool>,
}

impl Coordination {
    pub(crate) fn new(settings: &Settings, view: &View, charge: Charge) -> Self {
        let random = fastrand::Rng::with_seed(settings.seed ^ view.node.0.rotate_left(48)).into();
        let (conflicts, fences, date_offset, last_since, totals, knows_across) = Default::default();
        Self {
            patience: settings.patience,
            random,
            conflicts,
            charge,
            fences,
            date_offset,
            last_since,
            totals,
            knows_across,
        }
    }

    pub(crate) fn nonce(&self, now: WallTime) -> u64 {
        self.random.borrow_mut().u64(..) ^ now.0
    }

    /// The date by the groups' clocks, once one has told it. This node's own may be wrong.
    pub(crate) fn date(&self, now: Time) -> Option<WallTime> {
        Some(WallTime(now.0 + self.date_offset.get()?))
    }

    /// A group's clock showed so many milliseconds at some moment between these two.
    pub(crate) fn note_date(&self, millis: u64, sent: Time, answered: Time) {
        let micros = millis.saturating_mul(1_000);
        let (least, most) =
            (micros.saturating_sub(answered.0), micros.saturating_add(999).saturating_sub(sent.0));
        self.date_offset.set(Some(self.date_offset.get().unwrap_or(most).max(least).min(most)));
    }

    /// The age of a new transaction or wait. By the groups' clocks, no node's are always the older ones.
    pub(crate) fn next_since(&self, now: Time, wall: WallTime) -> WallTime {
        let (date, last) = (self.date(now).unwrap_or(wall).0, self.last_since.get());
        // Those of one turn differ, unless the clock was set back.
        self.last_since.set(if (date..date + self.patience.0).contains(&last) {
            last + 1
        } else {
            date
        });
        WallTime(self.last_since.get())
    }

    /// Of those that were found held about as often as any, the lowest: transactions with different homes would hold each
    /// other's. Without any conflict, the first.
    pub(crate) fn most_contested(&self, slots: &[Slot]) -> Slot {
        let conflicts = self.conflicts.borrow();
        let counts = slots.iter().filter_map(|slot| Some((*slot, *conflicts.get(slot)?)));
        let most = counts.clone().map(|(_, count)| count).max().unwrap_or(0);
        let contested = counts.filter(|&(_, count)| count > most / 4).map(|(slot, _)| slot);
        contested.min().or(slots.first().copied()).unwrap_or_default()
    }

    /// A pause of up to `longest`, so that those who have met do not meet again.
    pub(crate) fn pause(&self, longest: Micros) -> Micros {
        Micros(self.random.borrow_mut().u64(..=longest.0))
    }

    pub(crate) fn note_conflict(&self, slot: Slot) {
        *self.conflicts.borrow_mut().entry(slot).or_default() += 1;
        self.count(|it| it.conflicts += 1);
    }

    pub(crate) const fn totals(&self) -> CrossTotals {
        self.totals.get()
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut CrossTotals)) {
        let mut totals = self.totals.get();
        change(&mut totals);
        self.totals.set(totals);
    }
}
