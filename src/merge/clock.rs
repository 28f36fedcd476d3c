//! A hybrid clock: the local clock, advanced by timestamps seen from other nodes.
//!
//! Entries stamped by the fastest clock wait until all lanes reach their timestamp. Following that clock shortens the
//! wait. Correctness does not depend on it.
//!
//! A clock that is too far ahead is not followed, or all timestamps would drift from real time. Its entries are still
//! merged, only later, because idle lanes append empty entries to catch up.

use sunstar_base::{Micros, WallTime};

/// The local clock, advanced by timestamps seen from other nodes.
#[derive(Clone, Copy, Debug)]
pub struct HybridClock {
    /// The highest observed timestamp that this clock has advanced to. Never decreases.
    latest_timestamp: WallTime,
    /// How far ahead of the local clock another node's timestamp may be and still advance this clock.
    skew_max: Micros,
}

impl HybridClock {
    /// Creates a clock that adopts timestamps up to `ahead_max` ahead of the local clock.
    pub const fn new(ahead_max: Micros) -> Self {
        Self { latest_timestamp: WallTime(0), skew_max: ahead_max }
    }

    /// Returns the hybrid time, given the local time `now`.
    pub fn read(&self, now: WallTime) -> WallTime {
        self.latest_timestamp.max(now)
    }

    /// Advances the clock to the observed timestamp `seen`, unless that is too far ahead of `now`.
    pub fn follow(&mut self, now: WallTime, seen: WallTime) {
        if seen.0.saturating_sub(now.0) <= self.skew_max.0 {
            self.latest_timestamp = self.latest_timestamp.max(seen);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_faster_clocks_only_up_to_the_limit() {
        let mut clock = HybridClock::new(Micros(500));
        assert_eq!(clock.read(WallTime(1_000)), WallTime(1_000));
        clock.follow(WallTime(1_000), WallTime(900));
        assert_eq!(clock.read(WallTime(1_000)), WallTime(1_000), "slower ones are nothing to it");
        clock.follow(WallTime(1_000), WallTime(1_500));
        assert_eq!(clock.read(WallTime(1_001)), WallTime(1_500));
        clock.follow(WallTime(1_001), WallTime(1_502));
        assert_eq!(clock.read(WallTime(1_001)), WallTime(1_500), "too far ahead");
        assert_eq!(clock.read(WallTime(1_600)), WallTime(1_600), "its own has caught up");
        assert_eq!(clock.read(WallTime(10)), WallTime(1_500), "its own was set back");
    }
}
