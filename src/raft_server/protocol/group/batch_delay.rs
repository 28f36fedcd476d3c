//! Holds a server's own commands back for a moment when that lets them share a round of replication.
//!
//! A round costs about the same for one command as for a hundred. *Closed-loop* callers, which submit again as soon as
//! they are answered, drift apart until each has a round of its own. So commands wait for the round in flight, and then
//! for its callers to resubmit. The first wait alone would leave two halves that take turns.
//!
//! The Sunstar server does the same by watching each connection. A server cannot tell its callers apart, so it counts
//! commands. Under an open load too few of them resubmit in time, and nothing is held.

use sunstar_base::{Micros, Time};
use sunstar_raft::hosting::RoundTime;

/// The score at which callers count as closed-loop (resubmitting once answered). The score is capped at twice this.
const CLOSED_LOOP_THRESHOLD: u8 = 8;

#[derive(Default)]
pub(super) struct BatchDelay {
    round_time: RoundTime,
    /// The number of commands that the next batch may wait for: one per answered caller that has not resubmitted.
    expected_commands: usize,
    resubmit_deadline: Time,
    /// Estimates whether delaying a batch will enlarge it. Rises when all answered callers promptly submit another
    /// command, and falls when some do not.
    resubmit_score: u8,
}

impl BatchDelay {
    /// Records that the `commands` of a replication round that started at `began_at` were answered.
    pub(super) fn record_answers(&mut self, now: Time, began_at: Time, commands: usize) {
        self.expire_expected_commands(now);
        self.round_time.note(now.since(began_at));
        if self.expected_commands == 0 {
            self.resubmit_deadline = now + self.round_time.get().min(RoundTime::HOLD_MAX);
        }
        self.expected_commands += commands;
    }

    pub(super) fn record_submit(&mut self, now: Time) {
        self.expire_expected_commands(now);
        if self.expected_commands == 1 {
            self.resubmit_score = (self.resubmit_score + 1).min(2 * CLOSED_LOOP_THRESHOLD);
        }
        self.expected_commands = self.expected_commands.saturating_sub(1);
    }

    /// Returns when a batch of `bytes` may be sent. `in_flight_since` is when the oldest unanswered batch was sent.
    pub(super) fn send_at(&self, bytes: usize, in_flight_since: Option<Time>) -> Time {
        if self.resubmit_score < CLOSED_LOOP_THRESHOLD
            || bytes > RoundTime::BYTES_MAX
            || !self.round_time.is_short()
        {
            return Time(0);
        }
        match in_flight_since {
            Some(since) => since + Micros(4 * self.round_time.get().0),
            None if self.expected_commands > 0 => self.resubmit_deadline,
            None => Time(0),
        }
    }

    fn expire_expected_commands(&mut self, now: Time) {
        if self.expected_commands > 0 && now > self.resubmit_deadline {
            (self.expected_commands, self.resubmit_score) =
                (0, self.resubmit_score.saturating_sub(2));
        }
    }
}
