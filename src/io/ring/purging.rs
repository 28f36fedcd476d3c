//! Gives freed memory back once a core is quiet. The allocator does so by itself only while it is being called.

use sunstar_base::{Micros, Time};

/// The period over which a core's work is measured.
const PERIOD: Micros = Micros::from_secs(2);

/// A period is quiet if the core has worked for less than its length divided by this.
const QUIET_PART: u64 = 20;

/// A purge walks all pages, so it needs a cause: the core holds `FREED_MIN` less than at its peak,
/// or has worked for `WORK_MIN`.
const FREED_MIN: u64 = 4 << 20;
const WORK_MIN: Micros = Micros::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Purging {
    /// When the period began, and how long the core had worked by then.
    began: (Time, Micros),
    /// Since the last purge: the most bytes that the core has held, and its work in periods that were not quiet.
    peak: u64,
    work: u64,
}

impl Purging {
    pub(super) fn is_period_over(&self, now: Time) -> bool {
        now.since(self.began.0) >= PERIOD
    }

    /// Ends a period. `busy`: the core's work so far. Returns whether to purge.
    pub(super) fn is_due(&mut self, now: Time, busy: Micros, held: u64) -> bool {
        let (at, before) = std::mem::replace(&mut self.began, (now, busy));
        let work = busy.0.saturating_sub(before.0);
        self.peak = self.peak.max(held);
        if work >= now.since(at).0 / QUIET_PART {
            self.work += work;
            return false;
        }
        let is_due = self.peak - held >= FREED_MIN || self.work >= WORK_MIN.0;
        if is_due {
            (self.peak, self.work) = (held, 0);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_purges_once_after_work_or_a_drop_and_never_while_busy() {
        let (mut purging, mut now, mut busy) = (Purging::default(), Time(0), Micros(0));
        let mut period = |work_ms: u64, held_mib: u64| {
            (now, busy) = (now + PERIOD, Micros(busy.0 + 1_000 * work_ms));
            purging.is_due(now, busy, held_mib << 20)
        };
        let periods = [(5, 1), (900, 300), (900, 10), (5, 10), (5, 10), (5, 30), (5, 20), (5, 20)];
        let due = periods.map(|(work_ms, held_mib)| period(work_ms, held_mib));
        assert_eq!(due, [false, false, false, true, false, false, true, false]);
    }
}
