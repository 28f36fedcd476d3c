//! The state that all coordinators of one core share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use sunstar_base::{Micros, Slot, SlotSet, Time, WallTime};
use sunstar_kv::KeyCopyCache;
use sunstar_pool::MemoryCharge;

use super::home::DistantNodes;
use super::script_killer::ScriptKiller;
use crate::node::{Settings, TopologyView};
use crate::stats::CrossGroupTotals;

#[derive(Debug)]
pub(crate) struct TxnContext {
    /// How long a transaction waits for a locked slot.
    pub(crate) lock_timeout: Micros,
    random: RefCell<fastrand::Rng>,
    /// The number of lock conflicts per slot. A transaction prefers its most contended slot as the one that decides the
    /// commit (the home), because that slot rarely has to be locked.
    conflicts_by_slot: RefCell<BTreeMap<Slot, u64>>,
    /// The distances by which a home is chosen otherwise. They are renewed whenever a batch begins its commit.
    pub(crate) distant_nodes: RefCell<DistantNodes>,
    /// The slots in which a commit of this core is decided, while its `RUN` is unanswered. A read would overtake that, meet
    /// the lock, and take two more rounds. Each `CommitDriver` adds and removes its own. Only speed depends on it.
    pub(crate) unlocking_slots: RefCell<SlotSet>,
    /// An empty reservation, through which transactions that run at the gateway charge key copies to the pool's long part.
    pub(crate) long_part: MemoryCharge,
    /// The last non-zero fencing number of each slot. A slot raises it to keep aborted transactions from committing.
    pub(crate) last_fencing_token_by_slot: RefCell<BTreeMap<Slot, u64>>,
    /// The offset in microseconds from this core's monotonic clock to the groups' wall clock; `None` until reported.
    clock_offset: Cell<Option<u64>>,
    /// How far the median of the nodes' wall clocks is ahead of this node's. The groups' clocks follow such a median.
    pub(crate) median_clock_ahead_us: Cell<i64>,
    /// The start time of this core's youngest transaction, in microseconds.
    newest_txn_start_us: Cell<u64>,
    cross_group_totals: Cell<CrossGroupTotals>,
    pub(crate) script_killer: ScriptKiller,
    /// Cached copies of keys, on which the gateway runs cross-group scripts; `key_cache_memory` accounts for their memory.
    pub(crate) key_copy_cache: KeyCopyCache,
    key_cache_memory: RefCell<MemoryCharge>,
}

impl TxnContext {
    pub(crate) fn new(settings: &Settings, view: &TopologyView, long_part: MemoryCharge) -> Self {
        let random = fastrand::Rng::with_seed(settings.seed ^ view.node.0.rotate_left(48)).into();
        Self {
            lock_timeout: settings.command_timeout,
            random,
            conflicts_by_slot: RefCell::default(),
            distant_nodes: RefCell::default(),
            unlocking_slots: RefCell::default(),
            long_part,
            last_fencing_token_by_slot: RefCell::default(),
            clock_offset: Cell::default(),
            median_clock_ahead_us: Cell::default(),
            newest_txn_start_us: Cell::default(),
            cross_group_totals: Cell::default(),
            script_killer: ScriptKiller::default(),
            key_copy_cache: KeyCopyCache::default(),
            key_cache_memory: RefCell::default(),
        }
    }

    pub(crate) fn charge_key_cache_memory(&self) {
        self.key_cache_memory
            .replace(self.long_part.new_charge(self.key_copy_cache.memory_bytes()));
    }

    pub(crate) fn nonce(&self, now: WallTime) -> u64 {
        self.random.borrow_mut().u64(..) ^ now.0
    }

    /// The wall time by the groups' clocks, once a group has reported it. This node's own clock may be wrong.
    pub(crate) fn cluster_time(&self, now: Time) -> Option<WallTime> {
        Some(WallTime(now.0 + self.clock_offset.get()?))
    }

    /// Updates the estimate of the groups' clock, which showed `millis` at some moment between `sent` and `answered`.
    ///
    /// The estimate prefers to lag. Transactions compute expiry times from it, so running ahead would extend TTLs.
    pub(crate) fn adjust_clock_offset(&self, millis: u64, sent: Time, answered: Time) {
        let micros = millis.saturating_mul(1_000);
        let (least, most) =
            (micros.saturating_sub(answered.0), micros.saturating_add(999).saturating_sub(sent.0));
        self.clock_offset.set(Some(self.clock_offset.get().unwrap_or(least).max(least).min(most)));
    }

    /// Returns the start time of a new transaction or wait. The older one wins a conflict, so the time comes from the
    /// groups' clocks, or until one has answered from the nodes' median. By its own clock, a node that is behind would always
    /// win, and one that is ahead would starve.
    pub(crate) fn next_start_time(&self, now: Time, wall: WallTime) -> WallTime {
        let median = wall.0.saturating_add_signed(self.median_clock_ahead_us.get());
        let date = self.cluster_time(now).map_or(median, |it| it.0);
        let last = self.newest_txn_start_us.get();
        // The clock stands still during an event-loop turn, so add 1 to keep start times unique, unless it was set back.
        let start =
            if (date..date + self.lock_timeout.0).contains(&last) { last + 1 } else { date };
        self.newest_txn_start_us.set(start);
        WallTime(start)
    }

    /// Returns the slot with the most lock conflicts, if any has had one. It makes the best home slot.
    /// Ties go to the lowest slot, so that competing transactions choose the same one and do not lock each other's.
    pub(crate) fn most_contested_slot(&self, slots: &[Slot]) -> Option<Slot> {
        let conflicts = self.conflicts_by_slot.borrow();
        let counts = slots.iter().filter_map(|slot| Some((*slot, *conflicts.get(slot)?)));
        let max = counts.clone().map(|(_, count)| count).max().unwrap_or(0);
        let contested = counts.filter(|&(_, count)| count > max / 4).map(|(slot, _)| slot);
        contested.min()
    }

    /// A random pause of up to `longest`, so that transactions that have collided do not collide again.
    pub(crate) fn random_backoff(&self, longest: Micros) -> Micros {
        Micros(self.random.borrow_mut().u64(..=longest.0))
    }

    pub(crate) fn record_conflict(&self, slot: Slot) {
        *self.conflicts_by_slot.borrow_mut().entry(slot).or_default() += 1;
        self.update_cross_group_totals(|it| it.conflicts += 1);
    }

    pub(crate) const fn cross_group_totals(&self) -> CrossGroupTotals {
        self.cross_group_totals.get()
    }

    pub(crate) fn update_cross_group_totals(&self, change: impl FnOnce(&mut CrossGroupTotals)) {
        let mut totals = self.cross_group_totals.get();
        change(&mut totals);
        self.cross_group_totals.set(totals);
    }
}
