//! Estimates the offset of another node's wall clock from its replies to pings.
//!
//! The estimate only shows operators whose clock is wrong. A reply has the other clock's value at some moment of the
//! round trip, so the error grows with the round-trip time (RFC 5905, section 8).

use serde::Serialize;
use sunstar_base::collections::ColdSort;
use sunstar_base::{Micros, NodeId, WallTime};

/// The offset in µs above which a clock is reported as wrong. Clocks synchronised by NTP never differ this much.
const SKEW_THRESHOLD_US: u64 = 500_000;

/// How far another clock is ahead of this one, within an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct ClockOffset {
    /// How far the other clock is ahead, in µs; negative if it is behind.
    pub ahead_us: i64,
    /// The maximum error of `ahead_us` in either direction, in µs.
    pub within_us: u64,
}

impl ClockOffset {
    /// Estimates the offset from a reply that carried the time `theirs`, and arrived at `ours` after a round trip of
    /// `round_trip`.
    pub fn from_round_trip(theirs: WallTime, ours: WallTime, round_trip: Micros) -> Self {
        let within_us = round_trip.0.div_ceil(2);
        let ours = ours.0.saturating_sub(within_us);
        Self { ahead_us: theirs.0.wrapping_sub(ours).cast_signed(), within_us }
    }

    /// Returns the more precise of this estimate and `newer`. The old one's error grows with each call, since clocks
    /// drift, and it is discarded if it contradicts `newer`.
    #[must_use]
    pub fn pick_more_precise(self, newer: Self) -> Self {
        let within_us = self.within_us + self.within_us / 8 + 1;
        let agrees = self.ahead_us.abs_diff(newer.ahead_us) <= within_us + newer.within_us;
        if agrees && within_us < newer.within_us { Self { within_us, ..self } } else { newer }
    }
}

/// Returns the nodes whose clocks are far from the median, each with its offset in µs. `others` has the offsets
/// measured by `own`. With only two nodes, the one that is ahead is reported.
pub fn clocks_apart(own: NodeId, others: &[(NodeId, ClockOffset)]) -> Vec<(NodeId, i64)> {
    let exact = ClockOffset { ahead_us: 0, within_us: 0 };
    let mut clocks = vec![(own, exact)];
    clocks.extend_from_slice(others);
    clocks.cold_sort_by_key(|(node, clock)| (clock.ahead_us, *node));
    let (_, middle) = clocks[(clocks.len() - 1) / 2];
    let away = |(node, clock): (NodeId, ClockOffset)| {
        let ahead = clock.ahead_us.saturating_sub(middle.ahead_us);
        let error = clock.within_us.saturating_add(middle.within_us);
        (ahead.unsigned_abs() > error.saturating_add(SKEW_THRESHOLD_US)).then_some((node, ahead))
    };
    clocks.into_iter().filter_map(away).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_reports_the_same_skewed_clock() {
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

    /// Simulates a ping at local time 10,000 to a clock that is `ahead`, with the one-way delays `outbound` and `back`.
    fn simulate_ping(ahead: i64, outbound: u64, back: u64) -> ClockOffset {
        let theirs = (10_000 + outbound).checked_add_signed(ahead).expect("a small one");
        let round_trip = Micros(outbound + back);
        ClockOffset::from_round_trip(WallTime(theirs), WallTime(10_000 + round_trip.0), round_trip)
    }

    #[test]
    fn the_true_offset_is_within_the_error_for_any_delays() {
        for ahead in [-5_000, -1, 0, 3, 7_000] {
            for (outbound, back) in [(0, 0), (100, 100), (0, 301), (999, 0)] {
                let ClockOffset { ahead_us, within_us } = simulate_ping(ahead, outbound, back);
                assert!(ahead_us.abs_diff(ahead) <= within_us, "{ahead}, {outbound} and {back}");
            }
        }
    }

    #[test]
    fn estimate_from_a_fast_ping_is_kept_for_a_while_unless_a_clock_jumps() {
        let quick = simulate_ping(50, 10, 10);
        let slow = simulate_ping(50, 900, 0);
        assert_eq!(quick.pick_more_precise(slow).ahead_us, quick.ahead_us);
        assert_eq!(slow.pick_more_precise(quick), quick);
        let later = (0..100).fold(quick, |known, _| known.pick_more_precise(slow));
        assert!(later.within_us > quick.within_us, "it is no longer as good: {later:?}");
        let set = simulate_ping(5_000, 900, 0);
        assert_eq!(quick.pick_more_precise(set), set);
    }
}
