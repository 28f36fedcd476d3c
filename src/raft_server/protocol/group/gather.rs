//! Holds a server's own commands back for a moment when that lets them share a round of replication.
//!
//! A round costs about the same for one command as for a hundred. *Closed-loop* callers, which submit again as soon as they
//! are answered, drift apart until each has a round of its own. So commands wait for the round in flight, and then for its
//! callers to come back. The first wait alone would leave two halves that take turns.
//!
//! The program does the same by watching each connection. A server cannot tell its callers apart, so it counts commands.
//! Under an open load too few of them come back in time, and nothing is held.

use sunstar_base::{Micros, Time};
use sunstar_raft::hosting::RoundTime;

/// The score from which the callers count as closed-loop. It goes up to twice that.
const CLOSED_LOOP: u8 = 8;

#[derive(Default)]
pub(super) struct Gather {
    round_time: RoundTime,
    /// The answered commands that no new one has replaced yet, and until when they are expected.
    away: usize,
    expected_until: Time,
    /// Rises when all callers have come back in time, and falls when some have not.
    score: u8,
}

impl Gather {
    /// The commands of a round that began at `began_at` are being answered.
    pub(super) fn answered(&mut self, now: Time, began_at: Time, commands: usize) {
        self.give_up_late(now);
        self.round_time.note(now.since(began_at));
        if self.away == 0 {
            self.expected_until = now + self.round_time.get().min(RoundTime::HOLD_MAX);
        }
        self.away += commands;
    }

    pub(super) fn submitted(&mut self, now: Time) {
        self.give_up_late(now);
        if self.away == 1 {
            self.score = (self.score + 1).min(2 * CLOSED_LOOP);
        }
        self.away = self.away.saturating_sub(1);
    }

    /// When a batch of this size may leave. `in_flight_since` is the start of the oldest round without an answer.
    pub(super) fn due(&self, bytes: usize, in_flight_since: Option<Time>) -> Time {
        if self.score < CLOSED_LOOP || bytes > RoundTime::BYTES_MAX || !self.round_time.is_short() {
            return Time(0);
        }
        match in_flight_since {
            Some(since) => since + Micros(4 * self.round_time.get().0),
            None if self.away > 0 => self.expected_until,
            None => Time(0),
        }
    }

    fn give_up_late(&mut self, now: Time) {
        if self.away > 0 && now > self.expected_until {
            (self.away, self.score) = (0, self.score.saturating_sub(2));
        }
    }
}
