//! Measures the memory that a core wastes, defragments it between turns, and returns free pages to the OS.
//!
//! `defrag_policy` and `purge_policy` decide when. The reactor notices none of it.
//!
//! A core returns freed memory once it has been nearly idle for two seconds. A busy core does so after a second, and
//! sooner if the process is growing beyond `--memory`. A node takes no new transparent huge pages once it has
//! defragmented or its RAM has run short, because the kernel would make the freed pages resident again.
//! It also takes none if `--memory` is below 512 MiB per core.

use sunstar_base::Micros;
use sunstar_reactor::Relocation;
use sunstar_resp::DefragStats;

use super::core::CoreLoop;
use super::defrag_policy::{StepOutcome, Waste};
use crate::system::heap_pages::{SparsePages, free_small_block_bytes};
use crate::system::{allocator, process};

const VISITS_PER_CLOCK_READ: usize = 512;

impl CoreLoop {
    /// Called on each tick.
    pub(super) fn check_memory_waste(&mut self) {
        let held_bytes = self.reactor.memory_held_bytes();
        let policy = &mut self.memory_purge_policy;
        if policy.is_period_over(self.now)
            && policy.should_purge(self.now, self.metrics.busy_time(), held_bytes)
        {
            allocator::release_free_pages();
        }
        if self.defrag.is_look_due(self.now, held_bytes) {
            let excess_bytes = self.look_at_resident_memory();
            if self.defrag.is_measurement_due(self.now, excess_bytes) {
                self.measure_waste(excess_bytes);
            }
            self.schedule_defrag_step();
        }
    }

    /// Frees all that the core can, because RAM is short: free pages at once, and sparse ones with the most effort.
    pub(super) fn free_memory_now(&mut self) {
        allocator::stop_using_huge_pages();
        allocator::skip_purge_delay();
        self.defrag.policy.urge(self.now);
        self.schedule_defrag_step();
    }

    #[cold]
    pub(super) fn run_defrag_step(&mut self) {
        let (defrag, started_at) = (&mut self.defrag, self.now);
        let until = started_at + defrag.step_time(started_at);
        let mut selector = SparsePages::new(
            defrag.policy.page_used_percent_max(started_at),
            defrag.policy.includes_small_blocks(),
        );
        let mut step = Relocation::new(&mut selector, VISITS_PER_CLOCK_READ);
        let is_done = loop {
            let is_done = self.reactor.relocate(&mut defrag.cursor, &mut step);
            self.now = self.node.clock.now();
            if is_done || self.now >= until {
                break is_done;
            }
            step.extend(VISITS_PER_CLOCK_READ);
        };
        let Relocation { moved_blocks, kept_blocks, moved_keys, kept_keys, has_skipped, .. } = step;
        defrag.policy.record_step(StepOutcome {
            moved_small_bytes: selector.moved_small_bytes,
            moved_large_bytes: selector.moved_large_bytes,
            has_skipped,
            work: self.now.since(started_at),
        });
        let elapsed = self.now.since(std::mem::replace(&mut defrag.stepped_at, self.now));
        if defrag.policy.is_defragmenting()
            && let Some(stats) = self.defrag_stats()
        {
            stats.hits += moved_blocks;
            stats.misses += kept_blocks;
            stats.key_hits += moved_keys;
            stats.key_misses += kept_keys;
            stats.total_time.0 += elapsed.0;
            stats.current_time.0 += elapsed.0;
        }
        if is_done {
            self.end_defrag_pass();
        }
        self.schedule_defrag_step();
    }

    fn end_defrag_pass(&mut self) {
        let excess_bytes = self.look_at_resident_memory();
        self.measure_waste(excess_bytes);
        if self.defrag.policy.is_defragmenting() {
            self.memory_purge_policy.request_when_idle();
        }
        if self.defrag.policy.end_pass(self.now) {
            allocator::stop_using_huge_pages();
        }
    }

    /// Returns the resident bytes beyond the node's state, after a purge if the process has grown too much.
    fn look_at_resident_memory(&mut self) -> u64 {
        let mut resident_bytes = process::resident_bytes();
        if self.memory_purge_policy.has_grown(resident_bytes, self.node.config.memory_bytes) {
            allocator::purge_promptly();
            allocator::skip_purge_delay();
            resident_bytes = process::resident_bytes();
        }
        let held_bytes = self.reactor.memory_held_bytes();
        (self.defrag.looked_at, self.defrag.held_bytes) = (self.now, held_bytes);
        resident_bytes.saturating_sub(held_bytes + self.reactor.other_cores_state_bytes())
    }

    fn measure_waste(&mut self, excess_bytes: u64) {
        let (held_bytes, free_bytes) = (self.defrag.held_bytes, free_small_block_bytes());
        let node_bytes = held_bytes + self.reactor.other_cores_state_bytes();
        // Resident memory is the whole node's, and the thresholds are for one core.
        let cores = u64::from(self.node.config.core_count());
        let unexplained = Waste {
            bytes: excess_bytes.saturating_sub(free_bytes) / cores,
            used_bytes: node_bytes / cores,
        };
        let small = Waste { bytes: free_bytes, used_bytes: held_bytes };
        let defrag = &mut self.defrag;
        (defrag.measured_at, defrag.excess_bytes, defrag.free_bytes) =
            (self.now, excess_bytes, free_bytes);
        defrag.policy.observe(self.now, [small, unexplained], self.reactor.has_images());
    }

    fn schedule_defrag_step(&mut self) {
        self.defrag.schedule(self.now);
        let (policy, free_bytes) = (&self.defrag.policy, self.defrag.free_bytes);
        let effort = policy.effort_percent(self.now).filter(|_| policy.is_defragmenting());
        if let Some(stats) = self.defrag_stats() {
            (stats.free_block_bytes, stats.effort_percent) = (free_bytes, effort.unwrap_or(0));
            if effort.is_none() {
                stats.current_time = Micros(0);
            }
        }
    }

    fn defrag_stats(&mut self) -> Option<&mut DefragStats> {
        Some(self.gateway.as_mut()?.transport.gateway.defrag_stats_mut())
    }
}
