//! A node's clock: a function of the true time that no node sees.
//!
//! ```text
//!   what it shows = what it showed at its last change + (true time since) × rate
//! ```
//!
//! Its monotonic time never goes back; it may run fast or slow and jump ahead. The wall clock has an offset from it,
//! which changes when the clock is set.

use sunstar_base::{Micros, Time};

/// The rate of an accurate clock. Rates are in thousandths.
pub(super) const NO_DRIFT_RATE_PER_MILLE: u64 = 1_000;

/// The initial reading of every clock; large enough that long durations can be subtracted from it.
const INITIAL_READING_US: u64 = 3_600_000_000;

/// The initial wall-clock time without skew: a day in 2023.
const INITIAL_WALL_US: u64 = 1_700_000_000_000_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct NodeClock {
    /// The true time of the last rate change or jump.
    changed_at: Time,
    /// The clock's reading at `changed_at`.
    reading_at_last_change: Time,
    /// The clock's microseconds per `NO_DRIFT_RATE_PER_MILLE` true microseconds.
    rate: u64,
    /// The offset from the monotonic reading to the wall-clock time, in µs.
    wall_clock_offset_us: u64,
}

impl NodeClock {
    /// Creates a clock that runs at the true rate, with its origin shifted by `ahead`.
    pub(super) fn new(now: Time, ahead: Micros) -> Self {
        Self {
            changed_at: now,
            reading_at_last_change: Time(INITIAL_READING_US) + ahead,
            rate: NO_DRIFT_RATE_PER_MILLE,
            wall_clock_offset_us: INITIAL_WALL_US,
        }
    }

    /// Returns the clock's reading at the true time `now`.
    pub(super) fn read(&self, now: Time) -> Time {
        self.reading_at_last_change
            + Micros(now.since(self.changed_at).0 * self.rate / NO_DRIFT_RATE_PER_MILLE)
    }

    /// Returns the earliest true time at which the clock reads at least `shown`.
    pub(super) fn true_time_of(&self, shown: Time) -> Time {
        if shown == Time(u64::MAX) {
            return shown;
        }
        let span = u128::from(shown.since(self.reading_at_last_change).0)
            * u128::from(NO_DRIFT_RATE_PER_MILLE);
        let span = span.div_ceil(u128::from(self.rate));
        self.changed_at + Micros(u64::try_from(span).unwrap_or(u64::MAX))
    }

    /// Changes the clock's rate, which is relative to `NO_DRIFT_RATE_PER_MILLE`.
    pub(super) fn set_rate(&mut self, now: Time, rate: u64) {
        assert!(rate > 0, "a clock that stands still");
        (self.reading_at_last_change, self.changed_at, self.rate) = (self.read(now), now, rate);
    }

    pub(super) fn jump(&mut self, now: Time, by: Micros) {
        (self.reading_at_last_change, self.changed_at) = (self.read(now) + by, now);
    }

    /// Sets the wall clock to `ahead` µs after the true time.
    pub(super) fn set_wall_skew(&mut self, now: Time, ahead: i64) {
        let right = INITIAL_WALL_US + INITIAL_READING_US + now.0 - self.read(now).0;
        self.wall_clock_offset_us = right.saturating_add_signed(ahead);
    }

    pub(super) fn wall_clock_offset_us(&self) -> u64 {
        self.wall_clock_offset_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_runs_at_its_rate_jumps_and_never_goes_back() {
        let mut clock = NodeClock::new(Time(0), Micros(7));
        let at = |span| Time(INITIAL_READING_US + 7 + span);
        assert_eq!(clock.read(Time(1_000)), at(1_000));
        clock.set_rate(Time(1_000), 2 * NO_DRIFT_RATE_PER_MILLE);
        assert_eq!(clock.read(Time(1_500)), at(2_000));
        clock.set_rate(Time(1_500), NO_DRIFT_RATE_PER_MILLE / 2);
        assert_eq!(clock.read(Time(2_500)), at(2_500));
        clock.jump(Time(2_500), Micros(100));
        assert_eq!(clock.read(Time(2_500)), at(2_600));
    }

    #[test]
    fn true_time_of_returns_the_earliest_matching_time() {
        let mut clock = NodeClock::new(Time(0), Micros(0));
        for rate in [500, 700, 1_000, 1_333, 2_000] {
            clock.set_rate(Time(10), rate);
            for shown in (0..300).map(|span| clock.read(Time(10)) + Micros(span)) {
                let when = clock.true_time_of(shown);
                assert!(clock.read(when) >= shown, "{rate}: {shown:?}");
                let before = when - Micros(1);
                assert!(when == Time(10) || clock.read(before) < shown, "{rate}: {shown:?}");
            }
        }
        assert_eq!(clock.true_time_of(Time(u64::MAX)), Time(u64::MAX));
    }
}
