//! Slows a group's writers while they change a migrating slot faster than it is copied.
//!
//! Each copy round sends what was written during the one before. Once a round has failed to shrink, the group may log
//! in each round a quarter of the bytes that it logged in the last, spread over the round's acknowledgements. Comparing
//! commands with commands holds however much data each of them changes.
//!
//! All of the group's writes wait, because a frame has commands for many slots and a session's frames keep their order.
//! Reads do not wait.

use sunstar_base::{Micros, Time};

/// After this many rounds that did not shrink, the slot is frozen however much is left. Some changes cannot be slowed
/// here: those of expiry, and those that the group's other lanes log.
const FUTILE_ROUNDS_MAX: u32 = 8;

/// The longest that a slowed group holds a command, so that neither its client nor a lock times out.
const HOLD_MAX: Micros = Micros::from_millis(500);

/// The time without an acknowledgement after which writers no longer wait for the copy.
const STALL_TIMEOUT: Micros = Micros::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct WriteThrottle {
    /// The number of rounds that had more than three quarters of the bytes of the one before.
    futile_rounds: u32,
    /// The bytes of pieces in the last finished round; 0 during the first.
    last_round_bytes: u64,
    /// The bytes of commands proposed during the current round.
    written_bytes: u64,
    /// The bytes of commands that the whole round allows; `None` if writers are not slowed.
    round_allowance: Option<u64>,
    /// The bytes of commands that may be proposed now. All that waits is proposed together, so this can be negative.
    credit: i128,
    last_acked_at: Time,
    last_written_at: Time,
}

impl WriteThrottle {
    /// Begins the next round, after one of `bytes`.
    pub(super) fn begin_round(&mut self, bytes: u64, is_little_left: bool) {
        let before = std::mem::replace(&mut self.last_round_bytes, bytes);
        if before > 0 && bytes > before / 4 * 3 {
            self.futile_rounds = self.futile_rounds.saturating_add(1);
        }
        let written = std::mem::take(&mut self.written_bytes);
        let slows =
            self.futile_rounds > 0 && !self.has_given_up() && !is_little_left && written > 0;
        (self.round_allowance, self.credit) = (slows.then_some(written / 4), 0);
    }

    /// Lets writers go on, because the copy no longer depends on them.
    pub(super) const fn release(&mut self) {
        self.round_allowance = None;
    }

    pub(super) const fn has_given_up(&self) -> bool {
        self.futile_rounds >= FUTILE_ROUNDS_MAX
    }

    pub(super) const fn is_active(&self) -> bool {
        self.round_allowance.is_some()
    }

    pub(super) fn holds_writes(&self, now: Time) -> bool {
        self.is_active()
            && self.credit <= 0
            && now < self.last_written_at + HOLD_MAX
            && now < self.last_acked_at + STALL_TIMEOUT
    }

    pub(super) fn record_written(&mut self, now: Time, bytes: u64) {
        self.written_bytes += bytes;
        self.credit -= i128::from(bytes);
        self.last_written_at = now;
    }

    pub(super) fn record_acked(&mut self, now: Time, bytes: u64) {
        if let Some(allowance) = self.round_allowance {
            self.credit +=
                i128::from(allowance) * i128::from(bytes) / i128::from(self.last_round_bytes);
        }
        self.last_acked_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writers_wait_only_for_a_copy_that_they_outrun_and_that_makes_progress() {
        let (mut throttle, now) = (WriteThrottle::default(), Time(0));
        for (round_bytes, is_held) in [(8_000, false), (4_000, false), (4_000, true)] {
            throttle.record_written(now, 200);
            throttle.begin_round(round_bytes, false);
            assert_eq!(throttle.holds_writes(now), is_held);
        }
        throttle.record_acked(now, 2_000);
        throttle.record_written(now, 24);
        assert!(!throttle.holds_writes(now), "half of a round allows an eighth of the writes");
        throttle.record_written(now, 1);
        assert!(throttle.holds_writes(now) && !throttle.holds_writes(now + HOLD_MAX));
        throttle.record_written(now + STALL_TIMEOUT, 1);
        assert!(!throttle.holds_writes(now + STALL_TIMEOUT), "the destination is silent");
        for is_held in [true, false] {
            throttle.begin_round(4_000, false);
            assert_eq!(
                throttle.holds_writes(now),
                is_held,
                "only writers of the last round are a cause"
            );
        }
    }
}
