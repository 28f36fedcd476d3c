//! Keeps a node within the RAM that it really has, so that the kernel does not kill it.
//!
//! `--memory` bounds estimates, which know nothing of the allocator or of other processes. So the driver reports what
//! is free in the node's cgroups and on its machine, and the node keeps a *margin* of that free:
//!
//! | free RAM | what the node does |
//! |---|---|
//! | under two margins | shrinks its cache of entries and its bytes in flight; the driver frees the allocator's memory |
//! | under one and a half | drops or slows images (`images`) |
//! | under one | reserves nothing for growth |
//!
//! The last step *withholds* the part of `--memory` that RAM does not back, before any is reserved. Writers cannot
//! outrun that, however old a reading is. Each offer says how the member stands for RAM. If a majority has plenty, the
//! group leaves the member behind (`state::memory::offers`), which then stalls (`applying`); a leader first hands over.
//! Otherwise the group refuses writes that need memory.
//!
//! Another process may take RAM for a moment, so free RAM decides nothing that lasts. Eviction and placement
//! go by `--memory`, and what was reserved is always applied.
//!
//! A node also keeps RAM free for zeros in long strings and copies of large values, which take it only once they are
//! overwritten. Under one margin it still takes data if it holds less than is free, or under 4 MiB per core.

use sunstar_base::Time;
use sunstar_wire::peer::{RamStanding, ReservationStatus, ReserveRequest};

use crate::core::CoreState;
use crate::replica::Replica;
use crate::state::memory::offers::SLOT_MOVE_HEADROOM_DIVISOR;
use crate::state::memory::ram::{NOISE_DIVISOR, NodeHoldings, RamGuard, RamUsage};
use crate::state::memory::share::BALANCER_CORE;

impl CoreState {
    /// Takes a reading of the node's RAM. It causes a turn only if there is something to do.
    pub(crate) fn record_ram_usage(&mut self, now: Time, usage: Option<RamUsage>) {
        let was_short = self.memory.ram.is_short();
        let held = self.node_holdings();
        match usage {
            Some(usage) => self.memory.ram.record(now, usage, held),
            None => self.memory.ram = RamGuard::default(),
        }
        let mut needs_turn = self.memory.ram.is_short() && !was_short;
        if self.is_only_core() {
            self.memory.share.assigned.withheld_bytes = self.unbacked_bytes();
            needs_turn |= self.is_memory_contended() || !self.memory.waiting_groups.is_empty();
        } else if self.config.core == BALANCER_CORE && self.are_shares_outdated() {
            self.request_rebalance();
        }
        self.memory.share.has_newly_available_memory |= needs_turn;
    }

    fn node_holdings(&self) -> NodeHoldings {
        let others = self.memory.share.other_cores_usage();
        let images = self.memory.cow_image_bytes + others.cow_image_bytes;
        let received = self.node_incoming_snapshot_bytes();
        let core_count = self.config.core_count;
        NodeHoldings { state_bytes: self.node_bytes(), copy_bytes: images + received, core_count }
    }

    /// Returns the part of `--memory` for which there is no RAM, by the last reading.
    pub(super) fn unbacked_bytes(&self) -> u64 {
        let reading = self.memory.ram.reading;
        reading.map_or(0, |it| self.config.memory_max.saturating_sub(it.state_bytes_max))
    }

    /// Returns [`Self::unbacked_bytes`] as of the last division of memory, so that all cores use the same number.
    pub(super) const fn withheld_bytes(&self) -> u64 {
        self.memory.share.assigned.withheld_bytes
    }

    /// Returns the limit that the node names in its offers: `--memory`, as far as RAM backs it.
    ///
    /// Leaders lend a part of it to moving slots, which comes out of the margin. So the loan shrinks by every byte
    /// of the margin that is already taken.
    pub(super) fn offered_memory_limit(&self) -> u64 {
        let usable = self.usable_memory();
        let deficit = self.node_bytes().min(self.config.memory_max).saturating_sub(usable);
        usable.saturating_sub(deficit.saturating_mul(SLOT_MOVE_HEADROOM_DIVISOR))
    }

    /// Whether RAM backs all the data that eviction would leave anyway.
    pub(super) const fn has_ram_for_full_cache(&self) -> bool {
        self.withheld_bytes() < self.working_memory_bytes()
    }

    /// Whether the free RAM has changed enough to wake all cores for a new division of memory.
    fn are_shares_outdated(&self) -> bool {
        let scale = self.memory.ram.reading.map_or(0, |it| {
            it.margin_bytes.max(it.state_bytes_max.saturating_sub(self.node_bytes()))
        });
        self.unbacked_bytes().abs_diff(self.withheld_bytes()) > scale / NOISE_DIVISOR
    }

    /// Returns how large the node's states may grow by entries for which no memory was reserved.
    pub(super) fn unreserved_state_bytes_max(&self) -> u64 {
        let ram = self.memory.ram.reading.map_or(u64::MAX, |it| it.unreserved_bytes_max);
        self.config.overcommitted_memory_max().min(ram)
    }

    /// Returns the bytes by which the node's stalled replicas will grow when they catch up.
    pub(super) const fn node_lag_bytes(&self) -> u64 {
        self.usage.lag_bytes + self.memory.share.other_cores_usage().lag_bytes
    }

    /// Answers a request that got only `offered` bytes, if RAM is the cause. `by_setting` is the size that `--memory`
    /// would allow the group's state.
    pub(super) fn answer_if_ram_lacks(
        &mut self,
        now: Time,
        ask: &ReserveRequest,
        offered: u64,
        by_setting: u64,
    ) -> Option<ReservationStatus> {
        let could_fit = ask.least <= by_setting.saturating_add(self.node_evictable_bytes());
        let is_left_to_eviction = ask.least > by_setting && self.has_ram_for_full_cache();
        let backed = by_setting.saturating_sub(self.withheld_bytes());
        let is_oversized = self.memory.ram.is_oversized(ask.least.saturating_sub(backed));
        (self.withheld_bytes() > 0 && could_fit && !is_left_to_eviction).then(|| {
            if offered >= ask.least {
                ReservationStatus::Enough
            } else if !is_oversized && self.memory.ram.record_shortage(now) {
                ReservationStatus::Pending
            } else {
                ReservationStatus::Exhausted
            }
        })
    }
}

impl Replica {
    /// Returns how this member stands for RAM, which limits the state to `limit` where `--memory` allows `by_setting`.
    pub(super) fn ram_standing(
        &self,
        core: &CoreState,
        ask: &ReserveRequest,
        limit: u64,
        by_setting: u64,
    ) -> RamStanding {
        let margin = core.memory.ram.reading.map_or(0, |it| it.margin_bytes);
        if limit >= by_setting {
            RamStanding::Ample
        } else if self.is_memory_stalled() {
            RamStanding::Stalled
        } else if limit < ask.least {
            RamStanding::Lacking
        } else if limit < ask.least.max(ask.size).saturating_add(margin) {
            RamStanding::Tight
        } else {
            RamStanding::Ample
        }
    }

    /// Whether the node has RAM for the leader's state in place of this one, as far as it knows that state's size.
    pub(crate) fn has_ram_for_snapshot(&self, core: &CoreState) -> bool {
        let own = self.last_usage.state_bytes;
        let growth = self.memory.reservations.proposer_state_bytes().saturating_sub(own);
        let reading = core.memory.ram.reading;
        reading.is_none_or(|it| growth <= it.unreserved_bytes_max.saturating_sub(core.node_bytes()))
    }
}
