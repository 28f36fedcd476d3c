//! Exponential backoff for a quarantined replica's requests for its leader's state.
//!
//! Each attempt sends a whole state over the network and writes it to the disk. Attempts may fail
//! (the disk is full, or the state arrives too late to catch up from) or not help (the memory is
//! corrupted again). Repeating them at full rate would burden the group's healthy members for
//! nothing. So each attempt is followed by a pause, twice as long as the one before up to a bound,
//! and the log's warnings become errors. The replica never gives up, because the obstacle may go
//! away.

use sunstar_base::backoff::Backoff;
use sunstar_base::{Micros, Time};

/// The longest backoff, in election timeouts. The first is one timeout.
const BACKOFF_IN_TIMEOUTS_MAX: u64 = 64;

/// The number of attempts that repairing a diverged replica may normally take. Further ones are logged as errors.
const EXPECTED_ATTEMPTS_MAX: u32 = 3;

/// The backoff between a diverged replica's attempts to repair itself from the leader's snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RepairBackoff {
    /// How many snapshots this replica has requested to replace its diverged state, including in recent incidents.
    attempts: u32,
    /// When the replica may next ask its leader for a snapshot to repair its state. Postponed during an attempt.
    next_attempt_at: Time,
}

impl RepairBackoff {
    /// Records the start of a quarantine. Resets the backoff only if the last repair attempt was long ago.
    pub(crate) fn record_quarantine(&mut self, now: Time, timeout: Micros) {
        if now.since(self.next_attempt_at) >= backoff(timeout).longest {
            *self = Self::default();
        }
    }

    /// Restarts the backoff while a repair attempt is in flight, so that the delay counts from the attempt's end.
    pub(crate) fn postpone(&mut self, now: Time, timeout: Micros) {
        self.next_attempt_at = now + backoff(timeout).after(self.attempts.saturating_sub(1));
    }

    /// Returns whether to request a repair snapshot from the leader now, and counts the attempt if so.
    pub(crate) fn try_attempt(&mut self, now: Time, timeout: Micros) -> bool {
        if now < self.next_attempt_at {
            return false;
        }
        self.attempts += 1;
        self.postpone(now, timeout);
        true
    }

    /// Returns the number of repair snapshots requested in this quarantine and in those shortly before it.
    pub(crate) fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Whether repairing the diverged replica has taken more attempts than it normally does.
    pub(crate) fn has_too_many_attempts(&self) -> bool {
        self.attempts > EXPECTED_ATTEMPTS_MAX
    }
}

const fn backoff(timeout: Micros) -> Backoff {
    Backoff { first: timeout, longest: Micros(timeout.0.saturating_mul(BACKOFF_IN_TIMEOUTS_MAX)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION_TIMEOUT: Micros = Micros(10);

    fn attempt_times(backoff: &mut RepairBackoff, during: std::ops::Range<u64>) -> Vec<u64> {
        during.filter(|&now| backoff.try_attempt(Time(now), ELECTION_TIMEOUT)).collect()
    }

    #[test]
    fn pauses_double_up_to_a_bound() {
        let mut backoff = RepairBackoff::default();
        backoff.record_quarantine(Time(1_000), ELECTION_TIMEOUT);
        let times = attempt_times(&mut backoff, 1_000..4_800);
        let pauses: Vec<u64> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert_eq!(pauses, [10, 20, 40, 80, 160, 320, 640, 640, 640, 640]);
        assert!(backoff.has_too_many_attempts());
    }

    #[test]
    fn the_backoff_resets_only_after_a_quiet_period() {
        let mut backoff = RepairBackoff::default();
        assert_eq!(attempt_times(&mut backoff, 1_000..1_040), [1_000, 1_010, 1_030]);
        backoff.record_quarantine(Time(1_100), ELECTION_TIMEOUT);
        assert_eq!(attempt_times(&mut backoff, 1_100..1_181), [1_100, 1_180]);
        backoff.postpone(Time(1_900), ELECTION_TIMEOUT);
        let may_attempt = backoff.try_attempt(Time(2_059), ELECTION_TIMEOUT);
        assert!(!may_attempt, "what was under way ended just now");
        backoff.record_quarantine(Time(5_000), ELECTION_TIMEOUT);
        assert_eq!(backoff.attempts(), 0);
    }
}
