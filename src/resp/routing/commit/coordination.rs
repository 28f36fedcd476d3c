//! The state that all coordinators of one core share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use sunstar_base::{Micros, Rules, Slot, Time, WallTime};
use sunstar_kv::KeyCopyCache;

use super::script_killer::ScriptKiller;
use crate::node::{Settings, TopologyView};
use crate::protocol::MemoryCharge;
use crate::stats::CrossGroupTotals;

#[derive(Debug)]
pub(crate) struct Coordination {
    /// How long a transaction waits for a locked slot.
    pub(crate) lock_timeout: Micros,
    random: RefCell<fastrand::Rng>,
    /// The number of lock conflicts per slot. The most contested slot is the best primary, as a primary is rarely locked.
    conflicts_by_slot: RefCell<BTreeMap<Slot, u64>>,
    /// A zero-byte handle on the memory budget, used to account for transactions run on key copies at the gateway.
    pub(crate) empty_memory_charge: MemoryCharge,
    /// The last non-zero fencing number that each slot has reported.
    pub(crate) fencing_numbers: RefCell<BTreeMap<Slot, u64>>,
    /// The microseconds from this core's monotonic time to the groups' wall time, once a group has reported that.
    clock_offset: Cell<Option<u64>>,
    /// The start time of this core's youngest transaction, in microseconds.
    last_start_time: Cell<u64>,
    totals: Cell<CrossGroupTotals>,
    /// Whether a group has answered a multi-slot (`ACROSS`) call, which proves that the cluster version supports them.
    pub(crate) supports_multi_slot: Cell<bool>,
    /// The rules of the last cluster version seen that lets the gateway run scripts on copies of their keys. In a new
    /// cluster the gateway may fall back to version 1 while a planned script waits for its commit. Under those rules
    /// the script would stop halfway, at its first newer command.
    pub(crate) trial_run_rules: Cell<Rules>,
    pub(crate) script_killer: ScriptKiller,
    /// Cached copies of keys, on which the gateway runs cross-group scripts; `key_cache_memory` accounts for their memory.
    pub(crate) key_copy_cache: KeyCopyCache,
    key_cache_memory: RefCell<MemoryCharge>,
}

impl Coordination {
    pub(crate) fn new(
        settings: &Settings,
        view: &TopologyView,
        empty_memory_charge: MemoryCharge,
    ) -> Self {
        let random = fastrand::Rng::with_seed(settings.seed ^ view.node.0.rotate_left(48)).into();
        Self {
            lock_timeout: settings.command_timeout,
            random,
            conflicts_by_slot: RefCell::default(),
            empty_memory_charge,
            fencing_numbers: RefCell::default(),
            clock_offset: Cell::default(),
            last_start_time: Cell::default(),
            totals: Cell::default(),
            supports_multi_slot: Cell::default(),
            trial_run_rules: Cell::new(Rules::NEWEST),
            script_killer: ScriptKiller::default(),
            key_copy_cache: KeyCopyCache::default(),
            key_cache_memory: RefCell::default(),
        }
    }

    pub(crate) fn charge_key_cache(&self) {
        self.key_cache_memory
            .replace(self.empty_memory_charge.new_charge(self.key_copy_cache.memory_bytes()));
    }

    pub(crate) fn nonce(&self, now: WallTime) -> u64 {
        self.random.borrow_mut().u64(..) ^ now.0
    }

    /// The wall time by the groups' clocks, once a group has reported it. This node's own clock may be wrong.
    pub(crate) fn cluster_time(&self, now: Time) -> Option<WallTime> {
        Some(WallTime(now.0 + self.clock_offset.get()?))
    }

    /// Adjusts the clock offset: a group's clock showed `millis` at some moment between `sent` and `answered`.
    ///
    /// The estimate errs towards the past. A transaction whose clock ran ahead of the groups would give its keys too
    /// long a TTL.
    pub(crate) fn sync_clock(&self, millis: u64, sent: Time, answered: Time) {
        let micros = millis.saturating_mul(1_000);
        let (least, most) =
            (micros.saturating_sub(answered.0), micros.saturating_add(999).saturating_sub(sent.0));
        self.clock_offset.set(Some(self.clock_offset.get().unwrap_or(least).max(least).min(most)));
    }

    /// Returns the start time of a new transaction or wait. It follows the groups' clocks, so that skew gives no node
    /// priority.
    pub(crate) fn next_start_time(&self, now: Time, wall: WallTime) -> WallTime {
        let (date, last) = (self.cluster_time(now).unwrap_or(wall).0, self.last_start_time.get());
        // Start times within one event-loop turn are made distinct, unless the clock was set back.
        let start =
            if (date..date + self.lock_timeout.0).contains(&last) { last + 1 } else { date };
        self.last_start_time.set(start);
        WallTime(start)
    }

    /// Chooses the primary slot, which decides a commit: that of `slots` with the most lock conflicts, or else the
    /// first. Ties go to the lowest slot, so that transactions agree and do not lock each other's primary.
    pub(crate) fn most_contested_slot(&self, slots: &[Slot]) -> Slot {
        let conflicts = self.conflicts_by_slot.borrow();
        let counts = slots.iter().filter_map(|slot| Some((*slot, *conflicts.get(slot)?)));
        let max = counts.clone().map(|(_, count)| count).max().unwrap_or(0);
        let contested = counts.filter(|&(_, count)| count > max / 4).map(|(slot, _)| slot);
        contested.min().or(slots.first().copied()).unwrap_or_default()
    }

    /// A random pause of up to `longest`, so that transactions that have collided do not collide again.
    pub(crate) fn random_backoff(&self, longest: Micros) -> Micros {
        Micros(self.random.borrow_mut().u64(..=longest.0))
    }

    pub(crate) fn record_conflict(&self, slot: Slot) {
        *self.conflicts_by_slot.borrow_mut().entry(slot).or_default() += 1;
        self.update_totals(|it| it.conflicts += 1);
    }

    pub(crate) const fn totals(&self) -> CrossGroupTotals {
        self.totals.get()
    }

    pub(crate) fn update_totals(&self, change: impl FnOnce(&mut CrossGroupTotals)) {
        let mut totals = self.totals.get();
        change(&mut totals);
        self.totals.set(totals);
    }
}
