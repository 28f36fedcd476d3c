//! The hybrid clock: a node's own, and what others were seen to stamp.
//!
//! What the fastest clock stamps waits until all lanes have come so far. So a node follows it, and its own lanes
//! are there in time. That saves waiting and does nothing else: no order rests on it.
//!
//! One that is too far ahead is wrong, and is not followed: everybody's stamps would leave the time of day with
//! it. Its entries are merged all the same, since idle lanes are made to write what it takes; they wait longer.

use sunstar_base::{Micros, WallTime};

/// A node's own clock, and what others were seen to stamp.
#[derive(Clone, Copy, Debug)]
pub struct HybridClock {
    /// The latest timestamp that was followed. Never falls.
    latest: WallTime,
    /// So far ahead of this node's own clock it may have been.
    ahead_max: Micros,
}

impl HybridClock {
    /// One that has seen nothing. `ahead_max`: so far ahead of the node's own clock others are followed.
    pub const fn new(ahead_max: Micros) -> Self {
        Self { latest: WallTime(0), ahead_max }
    }

    /// What it shows when the node's own clock shows `now`.
    pub fn read(&self, now: WallTime) -> WallTime {
        self.latest.max(now)
    }

    /// Somebody's clock showed `seen`, or somebody stamped it.
    pub fn follow(&mut self, now: WallTime, seen: WallTime) {
        if seen.0.saturating_sub(now.0) <= self.ahead_max.0 {
            self.latest = self.latest.max(seen);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_faster_clocks_but_no_wild_ones() {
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
