//! A core's share of the node's memory, and its part in the rounds that redistribute memory among cores (`balancer`).

use sunstar_base::{CoreId, Micros, Time};

use crate::core::Core;
use crate::messages::memory::{CoreMemoryReport, CoreShare, MemoryBody, UsageBytes};
use crate::planted::{PlantedBug, is_planted};
use crate::state::memory::balancer::divide_memory;
use crate::state::memory::share::BALANCER_CORE;

/// The divisor N: the unreported usage of all cores together stays below about 1/N of the node's memory.
const UNREPORTED_USAGE_DIVISOR: u64 = 64;

/// The smallest change in a core's memory usage, in bytes, that is reported to the other cores.
const USAGE_CHANGE_BYTES_MIN: u64 = 256;

/// How long the measured size of the keys used by waiting commands stays valid. Those commands retry sooner.
const IN_USE_REPORT_TTL: Micros = Micros::from_millis(200);

impl Core {
    fn memory_usage(&self) -> UsageBytes {
        let held = &self.usage;
        let reserved = if is_planted(PlantedBug::RoomPromisedTwice) { 0 } else { held.reserved };
        UsageBytes {
            state_bytes: held.state,
            data_bytes: held.data_bytes,
            evictable: held.evictable,
            pending_removal_bytes: held.pending_removal,
            total: held.state + reserved,
            incoming_snapshots: held.incoming_snapshot,
            cow_images: self.memory.image_bytes,
            replica_count: self.memory.replica_count,
        }
    }

    /// Returns the core's memory share for the status. It covers the core's states unless the node exceeds its limit.
    pub(crate) fn displayed_share(&self) -> u64 {
        let has_room = self.node_usage() <= self.config.memory_max;
        self.budget().displayed_bytes.max(if has_room { self.usage.state } else { 0 })
    }

    /// The bytes that the core may reserve beyond what it holds.
    pub(super) fn reservable_bytes(&self) -> u64 {
        let bytes = if self.is_only_core() { self.config.memory_max } else { self.budget().bytes };
        bytes.saturating_sub(self.memory_usage().total)
    }

    /// Returns the bytes by which the core's state machines may still grow through entries without a reservation.
    pub(super) fn overcommit_headroom(&self) -> u64 {
        let alone = self.is_only_core().then(|| self.config.overcommit_bytes_max());
        alone.unwrap_or(self.budget().state_bytes_max).saturating_sub(self.usage.state)
    }

    /// Whether the node's memory has been divided among its cores, which happens once all have loaded their logs.
    pub(super) const fn has_memory_share(&self) -> bool {
        self.is_only_core() || self.memory.share.has_completed_rebalance(1)
    }

    /// Whether some request on the node waits for more memory than is free.
    pub(super) fn is_memory_contended(&self) -> bool {
        let has_demand = self.memory.share.demand.needed > 0;
        if self.is_only_core() { has_demand } else { self.budget().is_contended }
    }

    /// Whether writes that need memory are rejected: the node exceeds its limit, has less free than the last rejected
    /// request needed, or is at `maxmemory`.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        let Some(free) = self.config.memory_max.checked_sub(self.node_usage()) else { return true };
        self.memory.share.refused_bytes.is_some_and(|bytes| free < bytes) || self.is_at_maxmemory()
    }

    /// Records that the node has refused to let a group grow by `bytes`.
    pub(super) fn record_memory_refusal(&mut self, bytes: u64) {
        /// The divisor N: a node with at least 1/N of its memory free does not count as full, even if it rejects a request.
        const FREE_MEMORY_DIVISOR: u64 = 16;
        self.memory.share.refused_bytes =
            Some(bytes.min(self.config.memory_max / FREE_MEMORY_DIVISOR));
    }

    const fn is_only_core(&self) -> bool {
        self.config.smp == 1
    }

    const fn budget(&self) -> &CoreShare {
        &self.memory.share.allotment
    }

    /// Requests a new round of memory redistribution among the cores, and returns its number. A single-core node has no
    /// rounds, and gets a number that counts as finished.
    pub(super) fn request_rebalance(&mut self) -> u64 {
        if self.is_only_core() {
            return 0;
        }
        let share = &mut self.memory.share;
        if share.requested_rebalance <= share.reports_sent {
            share.requested_rebalance = share.reports_sent + 1;
            if self.config.core == BALANCER_CORE {
                share.balancer.request_round();
            } else {
                share.send(BALANCER_CORE, MemoryBody::RebalanceRequest);
            }
        }
        share.requested_rebalance
    }

    /// Requests a memory redistribution if this core's usage has changed enough, and starts one that is due.
    pub(super) fn maybe_rebalance_memory(&mut self, now: Time) {
        if self.memory.share.refused_bytes.is_some() && !self.is_out_of_memory() {
            self.memory.share.refused_bytes = None;
        }
        if self.is_only_core() {
            return;
        }
        if std::mem::take(&mut self.memory.share.report_requested) {
            self.report_usage(now);
        } else if self.should_report_usage() {
            self.request_rebalance();
        }
        if self.memory.share.balancer.maybe_begin_round(now, self.config.smp) {
            for core in 1..self.config.smp {
                self.memory.share.send(CoreId(core), MemoryBody::CollectUsage);
            }
            self.report_usage(now);
        }
    }

    fn should_report_usage(&self) -> bool {
        let (usage, CoreMemoryReport { usage: reported, demand }) =
            (self.memory_usage(), self.memory.share.last_report);
        // Report when a shortage begins or ends, so that the other cores start or stop releasing memory.
        let needs = self.memory.share.demand.needed > 0;
        let is_settled = self.memory.share.has_completed_rebalance(self.memory.share.reports_sent);
        if is_settled && needs != (demand.needed > 0 && self.budget().is_contended) {
            return true;
        }
        if usage == reported {
            return false;
        }
        let smp = u64::from(self.config.smp);
        let threshold_for =
            |limit: u64| (limit / UNREPORTED_USAGE_DIVISOR / smp).max(USAGE_CHANGE_BYTES_MIN);
        // The closer usage is to a limit, the smaller the change that must be reported.
        let near = |limit: u64, total| {
            (limit.abs_diff(total) / 2 / smp).clamp(USAGE_CHANGE_BYTES_MIN, threshold_for(limit))
        };
        let (memory, limit) = (self.config.memory_max, self.data_limit());
        let threshold = threshold_for(memory);
        let kept = |it: UsageBytes| it.data_bytes - it.evictable - it.pending_removal_bytes;
        usage.state_bytes.abs_diff(reported.state_bytes) >= near(memory, self.node_usage())
            || usage.data_bytes.abs_diff(reported.data_bytes) >= near(limit, self.node_data_bytes())
            || kept(usage).abs_diff(kept(reported)) >= near(limit, self.unevictable_bytes())
            || (usage.evictable == 0) != (reported.evictable == 0)
            || usage.incoming_snapshots.abs_diff(reported.incoming_snapshots) >= threshold
            || usage.cow_images.abs_diff(reported.cow_images) >= threshold
            || usage.total < reported.total && self.budget().is_contended
    }

    /// Sends a message about memory to a core, which may be this one.
    pub(super) fn send_to(&mut self, now: Time, to: CoreId, body: MemoryBody) {
        if to == self.config.core {
            self.handle_memory_message(now, to, body);
        } else {
            self.memory.share.send(to, body);
        }
    }

    pub(crate) fn handle_memory_message(&mut self, now: Time, from: CoreId, body: MemoryBody) {
        let pressure = &mut self.memory.pressure;
        match body {
            MemoryBody::RebalanceRequest => self.memory.share.balancer.request_round(),
            MemoryBody::CollectUsage => self.memory.share.report_requested = true,
            MemoryBody::UsageReport(stats) => self.handle_usage_report(now, from, stats),
            MemoryBody::AssignedShare(share) => self.set_memory_allotment(share),
            MemoryBody::Shortfall(shortfall) => self.record_shortfall(shortfall),
            MemoryBody::EvictionPoll => {
                pressure.eviction_poll_requested = true;
                pressure.schedule_eviction_check(now);
            }
            MemoryBody::EvictionReports(reports) => {
                self.handle_eviction_reports(now, from, reports);
            }
            MemoryBody::EvictionQuotas(quotas, in_use) => {
                (pressure.quotas, pressure.in_use_bytes) =
                    (quotas, (in_use, now + IN_USE_REPORT_TTL));
                pressure.schedule_eviction_check(now);
            }
        }
    }

    fn report_usage(&mut self, now: Time) {
        let usage = self.memory_usage();
        let share = &mut self.memory.share;
        share.allotment.bytes = share.allotment.bytes.min(usage.total);
        let stats = CoreMemoryReport { usage, demand: share.demand };
        (share.last_report, share.reports_sent) = (stats, share.reports_sent + 1);
        self.send_to(now, BALANCER_CORE, MemoryBody::UsageReport(stats));
    }

    fn handle_usage_report(&mut self, now: Time, from: CoreId, stats: CoreMemoryReport) {
        let balancer = &mut self.memory.share.balancer;
        let Some(reports) = balancer.record_report(now, from, stats) else { return };
        let shares =
            divide_memory(&reports, self.config.memory_max, self.config.overcommit_bytes_max());
        for (share, core) in shares.into_iter().zip((0..).map(CoreId)) {
            self.send_to(now, core, MemoryBody::AssignedShare(share));
        }
    }

    const fn set_memory_allotment(&mut self, core_share: CoreShare) {
        let share = &mut self.memory.share;
        (share.allotment, share.completed_rebalances, share.has_new_memory) =
            (core_share, share.reports_sent, true);
    }

    /// Whether copy-on-write images use over half of their memory budget, so that they should be sent at full speed.
    pub(crate) fn has_image_pressure(&self) -> bool {
        self.memory.image_bytes > self.image_budget() / 2
    }

    /// Returns the memory budget of this core's copy-on-write images. Cores share a deficit in proportion to their use.
    pub(crate) fn image_budget(&self) -> u64 {
        let (others, own) = (self.memory.share.other_cores_usage(), self.memory.image_bytes);
        let taken = self.node_usage() + self.usage.incoming_snapshot + others.incoming_snapshots;
        let available = self.memory_footprint_max().saturating_sub(taken);
        let available = available.max(self.config.memory_max / IMAGE_BUDGET_DIVISOR);
        let part =
            u128::from(available) * u128::from(own) / u128::from((own + others.cow_images).max(1));
        let part = u64::try_from(part).expect("a part of `available`");
        part.max(available.saturating_sub(others.cow_images))
    }
}

/// Copy-on-write images may always use at least the node's memory divided by this.
const IMAGE_BUDGET_DIVISOR: u64 = 8;
