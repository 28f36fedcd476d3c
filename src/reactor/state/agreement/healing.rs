//! How often a quarantined replica asks its leader for the state: less and less often.
//!
//! Each attempt sends a whole state over the network and writes it to the disk. Attempts may fail
//! (the disk is full, or the state arrives too late to catch up from) or not help (the memory is
//! corrupted again). Repeating them at full rate would burden the group's healthy members for
//! nothing. So each attempt is followed by a pause, twice as long as the one before up to a bound,
//! and the log's warnings become errors. The replica never gives up, because the obstacle may go
//! away.

use sunstar_base::{Micros, Time};

/// The pause after the first attempt, in election timeouts.
const PAUSE_TIMEOUTS: u64 = 1;

/// How often the pause doubles, at most.
const DOUBLINGS_MAX: u32 = 6;

/// How many attempts healing may normally take. Further ones are logged as errors.
const ATTEMPTS_EXPECTED: u32 = 3;

/// One replica's attempts to take over its leader's state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Healing {
    /// How often the replica has asked for the state, in this quarantine and in those shortly
    /// before.
    attempts: u32,
    /// The earliest time of the next request. It is postponed while an attempt is in flight.
    ask_at: Time,
}

impl Healing {
    /// Notes that a quarantine begins. The count of attempts goes on, unless the last one was long
    /// ago.
    pub(crate) fn begin(&mut self, now: Time, timeout: Micros) {
        if now.since(self.ask_at) >= pause(DOUBLINGS_MAX, timeout) {
            *self = Self::default();
        }
    }

    /// Postpones the next request while an attempt is in flight: the pause counts from its end.
    pub(crate) fn put_off(&mut self, now: Time, timeout: Micros) {
        self.ask_at = now + pause(self.attempts, timeout);
    }

    /// Returns whether to ask for the state now, and counts the attempt if so.
    pub(crate) fn ask(&mut self, now: Time, timeout: Micros) -> bool {
        if now < self.ask_at {
            return false;
        }
        self.attempts += 1;
        self.put_off(now, timeout);
        true
    }

    /// How often the replica has asked for the state, in this quarantine and in those shortly
    /// before.
    pub(crate) fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Whether healing has taken more attempts than it normally does.
    pub(crate) fn needs_attention(&self) -> bool {
        self.attempts > ATTEMPTS_EXPECTED
    }
}

/// The pause that follows attempt number `attempts`.
fn pause(attempts: u32, timeout: Micros) -> Micros {
    let doublings = attempts.saturating_sub(1).min(DOUBLINGS_MAX);
    Micros(timeout.0.saturating_mul(PAUSE_TIMEOUTS << doublings))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Micros = Micros(10);

    fn asked(healing: &mut Healing, during: std::ops::Range<u64>) -> Vec<u64> {
        during.filter(|&now| healing.ask(Time(now), TIMEOUT)).collect()
    }

    #[test]
    fn pauses_double_up_to_a_bound() {
        let mut healing = Healing::default();
        healing.begin(Time(1_000), TIMEOUT);
        let times = asked(&mut healing, 1_000..4_800);
        let pauses: Vec<u64> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert_eq!(pauses, [10, 20, 40, 80, 160, 320, 640, 640, 640, 640]);
        assert!(healing.needs_attention());
    }

    #[test]
    fn only_a_calm_while_makes_it_begin_anew() {
        let mut healing = Healing::default();
        assert_eq!(asked(&mut healing, 1_000..1_040), [1_000, 1_010, 1_030]);
        healing.begin(Time(1_100), TIMEOUT);
        assert_eq!(asked(&mut healing, 1_100..1_181), [1_100, 1_180]);
        healing.put_off(Time(1_900), TIMEOUT);
        assert!(!healing.ask(Time(2_059), TIMEOUT), "what was under way ended just now");
        healing.begin(Time(5_000), TIMEOUT);
        assert_eq!(healing.attempts(), 0);
    }
}
