//! Checks that a voter's clock stays within the drift bound on which leases rely.
//!
//! The configured bound may be wrong: a virtual machine's clock may run at half speed. So each heartbeat response
//! carries the voter's time, and a lease relies only on voters whose clocks have just passed this check:
//!
//! ```text
//!   leader ──────┬ received ──────── round begins ┬────────────────┬──▶
//!               ╱                                  ╲              ╱
//!   voter ─────┴ first sample ──────────────────────┴────────────┴ second sample ──▶
//! ```
//!
//! The voter took the first sample before the leader received it, and the second after the round began. So the
//! voter's interval contains the leader's. If the voter's clock advanced no more than the bound allows for the
//! leader's interval, its average rate is within the bound. Delayed responses fail the check, and later ones are
//! then compared with the same first sample.
//!
//! A change of rate after the last sample goes undetected, so a lease still assumes the bound for its own duration.

use sunstar_base::{Micros, Time};

use crate::types::Lease;

/// Clock drift is measured over at least the lease's length divided by this, as shorter periods are imprecise.
const DRIFT_PERIOD_DIVISOR: u64 = 10;
/// A drift measurement spans at most this many lease lengths. A longer average could hide a change of rate.
const SPAN_LEASE_LENGTHS_MAX: u64 = 2;

/// A leader's measurement of one voter's clock drift.
#[derive(Clone, Debug, Default)]
pub(crate) struct VoterClockDriftCheck {
    baseline: Option<ClockSample>,
}

/// A reading of a voter's clock, from a heartbeat response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockSample {
    /// When the response arrived, by the leader's clock.
    pub(crate) received_at: Time,
    /// When the response was sent, by the voter's clock.
    pub(crate) voter_time: Time,
}

impl VoterClockDriftCheck {
    /// Records a sample from a heartbeat round that began at `begun_at`, if known. Returns whether the sample
    /// proves that the voter's clock is within the drift bound.
    pub(crate) fn check_sample(
        &mut self,
        sample: ClockSample,
        begun_at: Option<Time>,
        lease: Lease,
        lease_length: Micros,
    ) -> bool {
        let Some(baseline) = self.baseline else {
            self.baseline = Some(sample);
            return false;
        };
        let is_old = sample.received_at.since(baseline.received_at).0
            > lease_length.0 * SPAN_LEASE_LENGTHS_MAX;
        let has_restarted = sample.voter_time < baseline.voter_time;
        let own_elapsed =
            begun_at.map_or(Micros(0), |begun_at| begun_at.since(baseline.received_at));
        let long_enough = own_elapsed.0 >= lease_length.0 / DRIFT_PERIOD_DIVISOR;
        let voter_elapsed = sample.voter_time.since(baseline.voter_time);
        let is_comparable = long_enough && !is_old && !has_restarted;
        let passes = is_comparable && lease.tolerates_clock_drift(own_elapsed, voter_elapsed);
        if passes || is_old || has_restarted {
            self.baseline = Some(sample);
        }
        passes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE_LENGTH: Micros = Micros::from_millis(1_000);
    const TEST_LEASE: Lease = Lease { drift_percent: 10 };

    fn at_millis(millis: u64) -> Time {
        Time(0) + Micros::from_millis(millis)
    }

    /// Runs the clock drift check on a second sample. The first arrived at 1000 ms, with the voter's clock at 5000 ms.
    fn check_second_sample(received_ms: u64, start_ms: Option<u64>, clock: u64) -> bool {
        let mut drift = VoterClockDriftCheck::default();
        let baseline = ClockSample { received_at: at_millis(1_000), voter_time: at_millis(5_000) };
        let passed = drift.check_sample(baseline, Some(at_millis(999)), TEST_LEASE, LEASE_LENGTH);
        assert!(!passed, "there is nothing to compare");
        let sample =
            ClockSample { received_at: at_millis(received_ms), voter_time: at_millis(clock) };
        drift.check_sample(sample, start_ms.map(at_millis), TEST_LEASE, LEASE_LENGTH)
    }

    #[test]
    fn a_clock_may_run_fast_only_within_the_drift_bound() {
        assert!(check_second_sample(1_900, Some(1_900), 5_900));
        assert!(check_second_sample(1_900, Some(1_900), 6_000), "1000 ms to 900 ms");
        assert!(!check_second_sample(1_900, Some(1_900), 6_001));
        assert!(check_second_sample(1_900, Some(1_900), 5_001), "slower is no harm");
    }

    #[test]
    fn inconclusive_samples_fail_the_drift_check() {
        let passed = check_second_sample(1_900, Some(1_400), 5_900);
        assert!(!passed, "it may have left at any time since 1400 ms");
        assert!(!check_second_sample(1_900, None, 5_900), "a round of which nothing is known");
        assert!(!check_second_sample(1_099, Some(1_099), 5_099), "too short");
        assert!(!check_second_sample(3_001, Some(3_001), 7_001), "too long");
        assert!(!check_second_sample(1_900, Some(1_900), 4_999), "it began anew");
        let passed = check_second_sample(1_900, Some(900), 5_000);
        assert!(!passed, "the round began before the first answer");
        assert!(!check_second_sample(1_900, Some(1_900), u64::MAX / 1_000), "no clock shows that");
    }

    #[test]
    fn the_baseline_stays_until_a_check_passes_or_it_expires() {
        let mut drift = VoterClockDriftCheck::default();
        let mut check = |received_ms, start_ms, clock| {
            let sample =
                ClockSample { received_at: at_millis(received_ms), voter_time: at_millis(clock) };
            drift.check_sample(sample, Some(at_millis(start_ms)), TEST_LEASE, LEASE_LENGTH)
        };
        assert!(!check(0, 0, 0));
        assert!(!check(110, 90, 100), "the way was long");
        assert!(check(510, 490, 500), "since the first");
        assert!(!check(520, 515, 518), "since the last");
        assert!(!check(2_600, 2_600, 2_500), "too old: this one takes its place");
        assert!(check(2_800, 2_800, 2_700));
    }
}
