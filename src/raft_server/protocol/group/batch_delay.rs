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
const RESUBMIT_SCORE_THRESHOLD: u8 = 8;

#[derive(Default)]
pub(super) struct BatchDelay {
    replication_round_time: RoundTime,
    /// How many callers got a reply and have not sent another command yet. The next batch may wait for their commands.
    awaited_command_count: usize,
    resubmit_deadline: Time,
    /// Estimates whether delaying a batch will enlarge it. Rises when all answered callers promptly submit another
    /// command, and falls when some do not.
    resubmit_score: u8,
}

impl BatchDelay {
    /// Records that the `commands` of a replication round that started at `began_at` were answered.
    pub(super) fn record_answers(&mut self, now: Time, began_at: Time, commands: usize) {
        self.expire_awaited_commands(now);
        self.replication_round_time.note(now.since(began_at));
        if self.awaited_command_count == 0 {
            self.resubmit_deadline =
                now + self.replication_round_time.get().min(RoundTime::HOLD_MAX);
        }
        self.awaited_command_count += commands;
    }

    pub(super) fn record_submit(&mut self, now: Time) {
        self.expire_awaited_commands(now);
        if self.awaited_command_count == 1 {
            self.resubmit_score = (self.resubmit_score + 1).min(2 * RESUBMIT_SCORE_THRESHOLD);
        }
        self.awaited_command_count = self.awaited_command_count.saturating_sub(1);
    }

    /// Returns when a batch of `bytes` may be sent. `in_flight_since` is when the oldest unanswered batch was sent.
    pub(super) fn send_at(&self, bytes: usize, in_flight_since: Option<Time>) -> Time {
        if self.resubmit_score < RESUBMIT_SCORE_THRESHOLD
            || bytes > RoundTime::BYTES_MAX
            || !self.replication_round_time.is_short()
        {
            return Time(0);
        }
        match in_flight_since {
            Some(since) => since + Micros(4 * self.replication_round_time.get().0),
            None if self.awaited_command_count > 0 => self.resubmit_deadline,
            None => Time(0),
        }
    }

    fn expire_awaited_commands(&mut self, now: Time) {
        if self.awaited_command_count > 0 && now > self.resubmit_deadline {
            (self.awaited_command_count, self.resubmit_score) =
                (0, self.resubmit_score.saturating_sub(2));
        }
    }
}
