//! Decides when freed memory returns to the OS. The allocator does that on its own only during allocator calls, which an
//! idle core does not make, and only after a delay, which is too late for a full node whose writers need other sizes.

use sunstar_base::{Micros, Time};

/// The interval between checks of whether the core is idle enough to return free memory to the OS.
const CHECK_INTERVAL: Micros = Micros::from_secs(2);

/// A period counts as idle if the core's busy time is below the period's length divided by this.
const IDLE_THRESHOLD_DIVISOR: u64 = 20;

/// Returning free memory to the OS scans all allocator pages, so it runs only after usage has fallen `FREED_BYTES_MIN`
/// bytes below its peak, or after `PURGE_AFTER_BUSY_TIME` of busy time.
const FREED_BYTES_MIN: u64 = 4 << 20;
const PURGE_AFTER_BUSY_TIME: Micros = Micros::from_millis(100);

/// Beyond `--memory`, the process may grow by this fraction of it, or by these bytes, before a busy core purges. Purging
/// sooner would take pages away that buffers are about to reuse.
const GROWTH_DIVISOR: u64 = 32;
const GROWTH_BYTES_MIN: u64 = 16 << 20;

#[derive(Debug, Default)]
pub(super) struct MemoryPurgePolicy {
    /// The start time of the current measurement period, and the core's total busy time at that start.
    period_start: (Time, Micros),
    /// Since memory was last returned to the OS: the core's peak memory use, and its busy time outside idle periods.
    peak_bytes: u64,
    busy_micros: u64,
    /// The least resident memory since `has_grown` last returned true.
    least_resident_bytes: u64,
}

impl MemoryPurgePolicy {
    pub(super) fn is_period_over(&self, now: Time) -> bool {
        now.since(self.period_start.0) >= CHECK_INTERVAL
    }

    /// Ends a period and returns whether to release free memory to the OS. `busy` is the core's total busy time.
    pub(super) fn should_purge(&mut self, now: Time, busy: Micros, used_bytes: u64) -> bool {
        let (at, before) = std::mem::replace(&mut self.period_start, (now, busy));
        let work = busy.0.saturating_sub(before.0);
        self.peak_bytes = self.peak_bytes.max(used_bytes);
        if work >= now.since(at).0 / IDLE_THRESHOLD_DIVISOR {
            self.busy_micros += work;
            return false;
        }
        let is_due = self.peak_bytes - used_bytes >= FREED_BYTES_MIN
            || self.busy_micros >= PURGE_AFTER_BUSY_TIME.0;
        if is_due {
            (self.peak_bytes, self.busy_micros) = (used_bytes, 0);
        }
        is_due
    }

    /// Makes the next idle period purge, because pages were freed although the core holds as much as before.
    pub(super) const fn request_when_idle(&mut self) {
        self.busy_micros = PURGE_AFTER_BUSY_TIME.0;
    }

    /// Returns whether the process has grown so much that even a busy core should purge.
    pub(super) fn has_grown(&mut self, resident_bytes: u64, memory_max: u64) -> bool {
        let growth = resident_bytes.saturating_sub(self.least_resident_bytes.max(memory_max));
        let has_grown = growth >= (memory_max / GROWTH_DIVISOR).max(GROWTH_BYTES_MIN);
        if has_grown || resident_bytes < self.least_resident_bytes {
            self.least_resident_bytes = resident_bytes;
        }
        has_grown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_purged_once_after_activity_and_never_while_busy() {
        let (mut purging, mut now, mut busy) = (MemoryPurgePolicy::default(), Time(0), Micros(0));
        let mut period = |work_ms: u64, held_mib: u64| {
            (now, busy) = (now + CHECK_INTERVAL, Micros(busy.0 + 1_000 * work_ms));
            purging.should_purge(now, busy, held_mib << 20)
        };
        let periods = [(5, 1), (900, 300), (900, 10), (5, 10), (5, 10), (5, 30), (5, 20), (5, 20)];
        let due = periods.map(|(work_ms, held_mib)| period(work_ms, held_mib));
        assert_eq!(due, [false, false, false, true, false, false, true, false]);
    }

    #[test]
    fn a_busy_core_purges_whenever_the_process_grows_beyond_its_memory() {
        let mut purging = MemoryPurgePolicy::default();
        let due = [900, 1_050, 1_100, 1_110, 1_060, 1_100]
            .map(|mib| purging.has_grown(mib << 20, 1 << 30));
        assert_eq!(due, [false, false, true, false, false, true]);
    }
}
