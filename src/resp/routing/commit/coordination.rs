//! The state that all coordinators of one core share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use sunstar_base::{Micros, Slot, Time, WallTime};
use sunstar_kv::CopyCache;

use super::runaways::Runaways;
use crate::node::{Settings, View};
use crate::protocol::Charge;
use crate::stats::CrossTotals;

#[derive(Debug)]
pub(crate) struct Coordination {
    /// How long a transaction waits for a locked slot.
    pub(crate) timeout: Micros,
    random: RefCell<fastrand::Rng>,
    /// How often each slot was found locked. A primary slot mostly stays unlocked, so the most contested one is best.
    conflicts: RefCell<BTreeMap<Slot, u64>>,
    /// An empty charge on the memory budget, from which rehearsals make theirs.
    pub(crate) charge: Charge,
    /// The last fence that each slot has reported, unless that was 0.
    pub(crate) fences: RefCell<BTreeMap<Slot, u64>>,
    /// The microseconds from this core's monotonic time to the groups' wall time, once a group has reported that.
    date_offset: Cell<Option<u64>>,
    /// The start time of this core's youngest transaction, in microseconds.
    last_since: Cell<u64>,
    totals: Cell<CrossTotals>,
    /// A group has answered an `ACROSS` call, which proves that the cluster's version supports such calls.
    pub(crate) knows_across: Cell<bool>,
    pub(crate) runaways: Runaways,
    /// The copies that rehearsals leave for each other, and the charge for their memory.
    pub(crate) cache: CopyCache,
    cache_charge: RefCell<Charge>,
}

impl Coordination {
    pub(crate) fn new(settings: &Settings, view: &View, charge: Charge) -> Self {
        let random = fastrand::Rng::with_seed(settings.seed ^ view.node.0.rotate_left(48)).into();
        let (conflicts, fences, date_offset, last_since, totals, knows_across) = Default::default();
        Self {
            timeout: settings.timeout,
            random,
            conflicts,
            charge,
            fences,
            date_offset,
            last_since,
            totals,
            knows_across,
            runaways: Runaways::default(),
            cache: CopyCache::default(),
            cache_charge: RefCell::default(),
        }
    }

    /// Charges the budget for what the cache holds by now.
    pub(crate) fn charge_cache(&self) {
        self.cache_charge.replace(self.charge.another(self.cache.memory()));
    }

    pub(crate) fn nonce(&self, now: WallTime) -> u64 {
        self.random.borrow_mut().u64(..) ^ now.0
    }

    /// The wall time by the groups' clocks, once a group has reported it. This node's own clock may be wrong.
    pub(crate) fn date(&self, now: Time) -> Option<WallTime> {
        Some(WallTime(now.0 + self.date_offset.get()?))
    }

    /// Adjusts the date: a group's clock showed `millis` at some moment between `sent` and `answered`.
    ///
    /// The date errs towards the past. A transaction that ran ahead of the groups would give its keys too long a lifetime.
    pub(crate) fn note_date(&self, millis: u64, sent: Time, answered: Time) {
        let micros = millis.saturating_mul(1_000);
        let (least, most) =
            (micros.saturating_sub(answered.0), micros.saturating_add(999).saturating_sub(sent.0));
        self.date_offset.set(Some(self.date_offset.get().unwrap_or(least).max(least).min(most)));
    }

    /// The start time of a new transaction or wait. It follows the groups' clocks, so that no node's are always older.
    pub(crate) fn next_since(&self, now: Time, wall: WallTime) -> WallTime {
        let (date, last) = (self.date(now).unwrap_or(wall).0, self.last_since.get());
        // Start times within one turn are made distinct, unless the clock was set back.
        self.last_since.set(if (date..date + self.timeout.0).contains(&last) {
            last + 1
        } else {
            date
        });
        WallTime(self.last_since.get())
    }

    /// Chooses a primary slot: the lowest of the most contested `slots`, so that transactions agree on it and do not lock
    /// each other's. If none of the slots has had a conflict, the first.
    pub(crate) fn most_contested(&self, slots: &[Slot]) -> Slot {
        let conflicts = self.conflicts.borrow();
        let counts = slots.iter().filter_map(|slot| Some((*slot, *conflicts.get(slot)?)));
        let most = counts.clone().map(|(_, count)| count).max().unwrap_or(0);
        let contested = counts.filter(|&(_, count)| count > most / 4).map(|(slot, _)| slot);
        contested.min().or(slots.first().copied()).unwrap_or_default()
    }

    /// A random pause of up to `longest`, so that transactions that have collided do not collide again.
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
