//! A core's share of the node's memory, and its part in the rounds that redistribute memory among cores (`balancer`).

use sunstar_base::{CoreId, Micros, Time};

use crate::core::CoreState;
use crate::messages::memory::{
    CoreMemoryReport, CoreMemoryShare, MemoryMessageBody as Body, UsageBytes,
};
use crate::state::memory::balancer::{NodeLimits, divide_memory};
use crate::state::memory::share::BALANCER_CORE;

/// Cores do not report small changes in their memory use. Together, these stay below about 1/N of the node's memory.
const UNREPORTED_USAGE_DIVISOR: u64 = 64;

/// The smallest change in a core's memory usage, in bytes, that is reported to the other cores.
const REPORTED_CHANGE_BYTES_MIN: u64 = 256;

/// How long to trust a measurement of the keys that commands waiting for memory use. Exceeds their retry interval.
const IN_USE_REPORT_TTL: Micros = Micros::from_millis(200);

impl CoreState {
    fn memory_usage(&self) -> UsageBytes {
        let held = &self.usage;
        UsageBytes {
            state_bytes: held.state_bytes,
            data_bytes: held.data_bytes,
            evictable_bytes: held.evictable_bytes,
            pending_removal_bytes: held.pending_removal_bytes,
            claimed: held.state_bytes + held.reserved_bytes,
            incoming_snapshot_bytes: held.incoming_snapshot_bytes,
            cow_image_bytes: self.memory.cow_image_bytes,
            replica_count: self.memory.replica_count,
            trimmable_bytes: held.trimmable_bytes,
            lag_bytes: held.lag_bytes,
        }
    }

    /// Returns this core's part of the node's memory limit, for status output. It is at least what the core's state
    /// machines use, unless the whole node is over its limit.
    pub(crate) fn memory_share_for_status(&self) -> u64 {
        let has_room = self.node_bytes() <= self.config.memory_max;
        self.assigned_share().bytes_for_status.max(if has_room {
            self.usage.state_bytes
        } else {
            0
        })
    }

    /// The bytes that the node's states may hold or reserve: `--memory`, as far as RAM backs it.
    pub(super) const fn usable_memory(&self) -> u64 {
        self.config.memory_max - self.withheld_bytes()
    }

    /// The bytes that the core may reserve beyond what it holds.
    pub(super) fn reservable_bytes(&self) -> u64 {
        let bytes =
            if self.is_only_core() { self.usable_memory() } else { self.assigned_share().bytes };
        bytes.saturating_sub(self.memory_usage().claimed)
    }

    /// Returns how many more bytes the core's data may grow by applying entries for which no memory was reserved.
    pub(super) fn overcommit_headroom(&self) -> u64 {
        let alone = self.is_only_core().then(|| self.unreserved_state_bytes_max());
        alone
            .unwrap_or(self.assigned_share().state_bytes_max)
            .saturating_sub(self.usage.state_bytes)
    }

    /// Whether the node's memory has been divided among its cores, which happens once all have loaded their logs.
    pub(super) const fn is_memory_split_among_cores(&self) -> bool {
        self.is_only_core() || self.memory.share.has_completed_rebalance(1)
    }

    /// Whether some request on the node waits for more memory than is free, or more is reserved than RAM backs.
    pub(super) fn is_memory_contended(&self) -> bool {
        if self.is_only_core() {
            let backed = self.usable_memory().saturating_sub(self.usage.state_bytes);
            self.memory.share.missing_memory.needed_bytes > 0
                || self.withheld_bytes() > 0 && self.usage.reserved_bytes > backed
        } else {
            self.assigned_share().must_release_unused_memory
        }
    }

    /// Whether writes that need memory are rejected: the node exceeds its limit, has less free than the last rejected
    /// request needed, or is at `maxmemory`.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        let kept = self.node_bytes() - self.node_trimmable_bytes();
        let Some(free) = self.config.memory_max.checked_sub(kept) else { return true };
        self.memory.share.last_refused_growth_bytes.is_some_and(|bytes| free < bytes)
            || self.is_at_maxmemory()
    }

    /// Records that the node has refused to let a group grow by `bytes`.
    pub(super) fn record_memory_refusal(&mut self, bytes: u64) {
        /// The divisor N: a node with at least 1/N of its memory free does not count as full, even if it rejects a request.
        const NOT_FULL_IF_FREE_DIVISOR: u64 = 16;
        self.memory.share.last_refused_growth_bytes =
            Some(bytes.min(self.config.memory_max / NOT_FULL_IF_FREE_DIVISOR));
    }

    pub(super) const fn is_only_core(&self) -> bool {
        self.config.core_count == 1
    }

    const fn assigned_share(&self) -> &CoreMemoryShare {
        &self.memory.share.assigned
    }

    /// Asks for the node's memory to be divided among its cores again. Returns the number of the round to wait for; on
    /// a single-core node this is 0, which needs no waiting.
    pub(super) fn request_rebalance(&mut self) -> u64 {
        if self.is_only_core() {
            return 0;
        }
        let share = &mut self.memory.share;
        if share.last_rebalance_request_id <= share.reports_sent {
            share.last_rebalance_request_id = share.reports_sent + 1;
            if self.config.core == BALANCER_CORE {
                share.balancer.request_rebalance();
            } else {
                share.send_to_core(BALANCER_CORE, Body::RebalanceRequest);
            }
        }
        share.last_rebalance_request_id
    }

    /// Asks to redistribute memory among the cores if this core's usage has changed enough, and starts that when due.
    pub(super) fn maybe_rebalance_memory(&mut self, now: Time) {
        if self.memory.share.last_refused_growth_bytes.is_some() && !self.is_out_of_memory() {
            self.memory.share.last_refused_growth_bytes = None;
        }
        if self.is_only_core() {
            return;
        }
        if std::mem::take(&mut self.memory.share.report_requested) {
            self.report_usage(now);
        } else if self.should_report_memory_usage() {
            self.request_rebalance();
        }
        if self.memory.share.balancer.maybe_begin_rebalance(now, self.config.core_count) {
            for core in 1..self.config.core_count {
                self.memory.share.send_to_core(CoreId(core), Body::CollectUsage);
            }
            self.report_usage(now);
        }
    }

    fn should_report_memory_usage(&self) -> bool {
        let (usage, CoreMemoryReport { usage: reported, missing_memory }) =
            (self.memory_usage(), self.memory.share.last_usage_report);
        // Report when a shortage begins or ends, so that the other cores start or stop releasing memory.
        let needs = self.memory.share.missing_memory.needed_bytes > 0;
        let is_settled = self.memory.share.has_completed_rebalance(self.memory.share.reports_sent);
        let was_contended =
            missing_memory.needed_bytes > 0 && self.assigned_share().must_release_unused_memory;
        if is_settled && needs != was_contended {
            return true;
        }
        if usage == reported {
            return false;
        }
        let smp = u64::from(self.config.core_count);
        let threshold_for =
            |limit: u64| (limit / UNREPORTED_USAGE_DIVISOR / smp).max(REPORTED_CHANGE_BYTES_MIN);
        // The closer usage is to a limit, the smaller the change that must be reported.
        let near = |limit: u64, total| {
            (limit.abs_diff(total) / 2 / smp).clamp(REPORTED_CHANGE_BYTES_MIN, threshold_for(limit))
        };
        let (memory, limit) = (self.config.memory_max, self.data_limit());
        let threshold = threshold_for(memory);
        let kept = |it: UsageBytes| it.data_bytes - it.evictable_bytes - it.pending_removal_bytes;
        usage.state_bytes.abs_diff(reported.state_bytes)
            >= near(self.usable_memory(), self.node_bytes())
            || usage.data_bytes.abs_diff(reported.data_bytes) >= near(limit, self.node_data_bytes())
            || kept(usage).abs_diff(kept(reported)) >= near(limit, self.unevictable_bytes())
            || (usage.evictable_bytes == 0) != (reported.evictable_bytes == 0)
            || usage.incoming_snapshot_bytes.abs_diff(reported.incoming_snapshot_bytes) >= threshold
            || usage.cow_image_bytes.abs_diff(reported.cow_image_bytes) >= threshold
            || usage.claimed < reported.claimed && self.assigned_share().must_release_unused_memory
    }

    /// Sends a message about memory to a core, which may be this one.
    pub(super) fn send_memory_message(&mut self, now: Time, to: CoreId, body: Body) {
        if to == self.config.core {
            self.handle_memory_message(now, to, body);
        } else {
            self.memory.share.send_to_core(to, body);
        }
    }

    pub(crate) fn handle_memory_message(&mut self, now: Time, from: CoreId, body: Body) {
        let pressure = &mut self.memory.pressure;
        match body {
            Body::RebalanceRequest => self.memory.share.balancer.request_rebalance(),
            Body::CollectUsage => self.memory.share.report_requested = true,
            Body::UsageReport(stats) => self.handle_usage_report(now, from, stats),
            Body::AssignedShare(share) => self.set_assigned_share(share),
            Body::EvictForShortfall(shortfall) => self.record_shortfall(shortfall),
            Body::TrimHistories(goal) => self.set_history_goal(now, goal),
            Body::EvictionPoll => {
                pressure.eviction_poll_requested = true;
                pressure.schedule_eviction_check(now);
            }
            Body::EvictionReports(reports) => self.handle_eviction_reports(now, from, reports),
            Body::EvictionQuotas(quotas, in_use) => {
                (pressure.quotas, pressure.busy_key_bytes) =
                    (quotas, (in_use, now + IN_USE_REPORT_TTL));
                pressure.schedule_eviction_check(now);
            }
        }
    }

    fn report_usage(&mut self, now: Time) {
        let usage = self.memory_usage();
        let share = &mut self.memory.share;
        share.assigned.bytes = share.assigned.bytes.min(usage.claimed);
        let stats = CoreMemoryReport { usage, missing_memory: share.missing_memory };
        (share.last_usage_report, share.reports_sent) = (stats, share.reports_sent + 1);
        self.send_memory_message(now, BALANCER_CORE, Body::UsageReport(stats));
    }

    fn handle_usage_report(&mut self, now: Time, from: CoreId, stats: CoreMemoryReport) {
        let balancer = &mut self.memory.share.balancer;
        let Some(reports) = balancer.record_report(now, from, stats) else { return };
        let limits = NodeLimits {
            memory: self.config.memory_max,
            withheld: self.unbacked_bytes(),
            overdrawn: self.unreserved_state_bytes_max(),
        };
        let shares = divide_memory(&reports, limits);
        for (share, core) in shares.into_iter().zip((0..).map(CoreId)) {
            self.send_memory_message(now, core, Body::AssignedShare(share));
        }
    }

    const fn set_assigned_share(&mut self, core_share: CoreMemoryShare) {
        let share = &mut self.memory.share;
        (share.assigned, share.completed_rebalances, share.has_newly_available_memory) =
            (core_share, share.reports_sent, true);
    }

    /// Whether copy-on-write snapshots use over half of their memory budget. They are then sent unthrottled, to free it.
    /// While RAM is short any use is high, because a few old values can pin many of the allocator's pages.
    pub(crate) fn is_cow_memory_high(&self) -> bool {
        let tolerated = if self.memory.ram.is_short() { 0 } else { self.cow_memory_budget() / 2 };
        self.memory.cow_image_bytes > tolerated
    }

    /// Returns the bytes that this core's copy-on-write snapshots may hold. If the node has too little memory for all
    /// of them, each core gets a part in proportion to its current use.
    pub(crate) fn cow_memory_budget(&self) -> u64 {
        let (others, own) = (self.memory.share.other_cores_usage(), self.memory.cow_image_bytes);
        let taken = self.node_bytes() + self.node_incoming_snapshot_bytes();
        let mut guaranteed = self.config.memory_max / COW_MEMORY_BUDGET_DIVISOR;
        if let Some(ram) = &self.memory.ram.reading {
            let backed = ram.footprint_max.saturating_sub(taken);
            guaranteed = guaranteed.min(backed.max(ram.margin_bytes / COW_RAM_MARGIN_DIVISOR));
        }
        let available = self.memory_footprint_max().saturating_sub(taken).max(guaranteed);
        let part = u128::from(available) * u128::from(own)
            / u128::from((own + others.cow_image_bytes).max(1));
        let part = u64::try_from(part).expect("a part of `available`");
        part.max(available.saturating_sub(others.cow_image_bytes))
    }
}

/// Copy-on-write views for snapshots, slot moves and backups may use 1/N of `--memory` however full the node is.
const COW_MEMORY_BUDGET_DIVISOR: u64 = 8;

/// Without RAM for that, copy-on-write views may still use 1/N of the margin of free RAM, so that writes go on.
const COW_RAM_MARGIN_DIVISOR: u64 = 4;
