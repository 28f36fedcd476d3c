//! How far another node's clock is ahead of this one's, by its answers to questions.
//!
//! Nothing is decided by it: it tells people whose clock is wrong. An answer shows what the other clock was at some moment between question and answer, so it says so
//! much the less, the longer it took (RFC 5905, section 8).

use serde::Serialize;
use sunstar_base::collections::ColdSort;
use sunstar_base::{Micros, NodeId, WallTime};

/// By more than this no clock that is set by NTP is away from others, µs.
const APART_MIN: u64 = 500_000;

/// How far another clock is ahead of this one, within an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct ClockOffset {
    /// µs; negative: it is behind.
    pub ahead_us: i64,
    /// By how much that may be wrong, either way, µs.
    pub within_us: u64,
}

impl ClockOffset {
    /// The other clock showed `theirs` in an answer that came at `ours` and had `took` so long.
    pub fn measured(theirs: WallTime, ours: WallTime, took: Micros) -> Self {
        let within_us = took.0.div_ceil(2);
        let ours = ours.0.saturating_sub(within_us);
        Self { ahead_us: theirs.0.wrapping_sub(ours).cast_signed(), within_us }
    }

    /// The better of this and a newer one. This one grows worse with each, since clocks drift, and does not count
    /// if it contradicts what is newer.
    #[must_use]
    pub fn or(self, newer: Self) -> Self {
        let within_us = self.within_us + self.within_us / 8 + 1;
        let agrees = self.ahead_us.abs_diff(newer.ahead_us) <= within_us + newer.within_us;
        if agrees && within_us < newer.within_us { Self { within_us, ..self } } else { newer }
    }
}

/// The nodes whose clocks are not where the others have theirs, each with how far it is ahead of the middle one, µs.
/// `others`: what `own` knows of their clocks. Of two nobody can say whose is wrong: the one that is ahead is named.
pub fn clocks_apart(own: NodeId, others: &[(NodeId, ClockOffset)]) -> Vec<(NodeId, i64)> {
    let exact = ClockOffset { ahead_us: 0, within_us: 0 };
    let mut clocks = vec![(own, exact)];
    clocks.extend_from_slice(others);
    clocks.cold_sort_by_key(|(node, clock)| (clock.ahead_us, *node));
    let (_, middle) = clocks[(clocks.len() - 1) / 2];
    let away = |(node, clock): (NodeId, ClockOffset)| {
        let ahead = clock.ahead_us.saturating_sub(middle.ahead_us);
        let error = clock.within_us.saturating_add(middle.within_us);
        (ahead.unsigned_abs() > error.saturating_add(APART_MIN)).then_some((node, ahead))
    };
    clocks.into_iter().filter_map(away).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_that_is_apart_is_named_whoever_looks() {
        let clock = |ahead_us| ClockOffset { ahead_us, within_us: 1_000 };
        let [n1, n2, n3] = [1, 2, 3].map(NodeId);
        let wrong = 7_000_000;
        assert_eq!(clocks_apart(n1, &[(n2, clock(300)), (n3, clock(wrong))]), [(n3, wrong - 300)]);
        assert_eq!(clocks_apart(n3, &[(n1, clock(-wrong)), (n2, clock(-wrong))]), [(n3, wrong)]);
        assert_eq!(clocks_apart(n1, &[(n2, clock(-wrong)), (n3, clock(0))]), [(n2, -wrong)]);
        assert_eq!(clocks_apart(n1, &[(n2, clock(-wrong))]), [(n1, wrong)]);
        assert_eq!(clocks_apart(n1, &[(n2, clock(400_000)), (n3, clock(-400_000))]), []);
        assert_eq!(clocks_apart(n1, &[]), []);
    }

    /// Asked at 10,000 by this clock: the other one is `ahead`, the question takes `there` and the answer `back`.
    fn asked(ahead: i64, there: u64, back: u64) -> ClockOffset {
        let theirs = (10_000 + there).checked_add_signed(ahead).expect("a small one");
        ClockOffset::measured(
            WallTime(theirs),
            WallTime(10_000 + there + back),
            Micros(there + back),
        )
    }

    #[test]
    fn the_truth_is_within_the_error_however_long_each_way_takes() {
        for ahead in [-5_000, -1, 0, 3, 7_000] {
            for (there, back) in [(0, 0), (100, 100), (0, 301), (999, 0)] {
                let ClockOffset { ahead_us, within_us } = asked(ahead, there, back);
                assert!(ahead_us.abs_diff(ahead) <= within_us, "{ahead}, {there} and {back}");
            }
        }
    }

    #[test]
    fn quick_answers_are_kept_for_a_while_unless_a_clock_was_set() {
        let quick = asked(50, 10, 10);
        let slow = asked(50, 900, 0);
        assert_eq!(quick.or(slow).ahead_us, quick.ahead_us);
        assert_eq!(slow.or(quick), quick);
        let later = (0..100).fold(quick, |known, _| known.or(slow));
        assert!(later.within_us > quick.within_us, "it is no longer as good: {later:?}");
        let set = asked(5_000, 900, 0);
        assert_eq!(quick.or(set), set);
    }
}
