//! A core's tick, which drives its timers. A long gap between two ticks shows that the core did not run.

use sunstar_base::{Micros, Time};

/// How often the tick is due while the core has something to do.
const TICK_INTERVAL: Micros = Micros::from_millis(10);
/// How often the tick is due while the core is idle. Each tick of an idle core costs as much as a
/// small turn.
const IDLE_TICK_INTERVAL: Micros = Micros::from_millis(40);

/// The gap between two ticks above which the core counts as stalled.
const STALL: Micros = Micros::from_secs(1);

/// The gaps between ticks of one core.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ticks {
    /// The time of the last tick.
    last: Option<Time>,
    /// Whether the core had work since the last tick, and in the interval before it.
    is_busy: bool,
    was_busy: bool,
    /// How many gaps were longer than a second.
    count: u64,
    /// The longest gap.
    longest: Micros,
}

impl Ticks {
    /// When the next tick is due.
    pub(super) fn next(&self) -> Time {
        let interval =
            if self.is_busy || self.was_busy { TICK_INTERVAL } else { IDLE_TICK_INTERVAL };
        self.last.map_or(Time(0), |last| last + interval)
    }

    pub(super) const fn keep_busy(&mut self) {
        self.is_busy = true;
    }

    /// Takes a tick; returns the gap before it if that was a stall.
    pub(super) fn tick(&mut self, now: Time) -> Option<Micros> {
        self.was_busy = std::mem::take(&mut self.is_busy);
        let gap = now.since(self.last.replace(now)?);
        self.longest = self.longest.max(gap);
        (gap > STALL).then(|| {
            self.count += 1;
            gap
        })
    }

    pub(super) fn stalls(&self) -> u64 {
        self.count
    }

    /// The longest gap, ms.
    pub(super) fn longest_millis(&self) -> u64 {
        self.longest.0 / 1_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_over_a_second_is_a_stall_and_the_longest_is_kept() {
        let mut ticks = Ticks::default();
        assert_eq!(ticks.tick(Time(1_000)), None, "the first tick follows nothing");
        assert_eq!(ticks.tick(Time(11_000)), None);
        assert_eq!(ticks.tick(Time(1_511_000)), Some(Micros(1_500_000)));
        assert_eq!(ticks.tick(Time(1_521_000)), None);
        assert_eq!((ticks.stalls(), ticks.longest_millis()), (1, 1_500));
    }
}
