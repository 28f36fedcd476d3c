//! Notices that a group is busy with long-running commands, so that waiting clients do not assume that it has failed.
//!
//! A notice is a reply to request 0 with the outcome `Overloaded`.
//!
//! A busy group sends one twice a second. A slow call yields to the core's other groups every two milliseconds.

use sunstar_base::{Micros, Time};

/// The delay before a busy group's first notice to its clients, and the interval between notices.
const NOTICE_INTERVAL: Micros = Micros::from_millis(500);

/// Schedules the notices that tell clients that a replica is busy with a long-running command.
#[derive(Default)]
pub(crate) struct BusyNoticeTimer {
    /// The time and the event-loop turn number at which the replica was last in the middle of a long-running command.
    last_busy_time_and_turn: Option<(Time, u64)>,
    next_notice_at: Time,
}

impl BusyNoticeTimer {
    /// Records that a long command is still running. Returns whether it is time to tell clients that the group is busy.
    pub(crate) fn record_busy(&mut self, now: Time, turn: u64) -> bool {
        // Count as idle only if a whole loop iteration was not busy: without CPU, one iteration can outlast the interval.
        let is_long_ago =
            |(at, last_turn): (Time, u64)| now.since(at) >= NOTICE_INTERVAL && turn > last_turn + 1;
        let was_idle = self.last_busy_time_and_turn.replace((now, turn)).is_none_or(is_long_ago);
        let is_due = !was_idle && now >= self.next_notice_at;
        if was_idle || is_due {
            self.next_notice_at = now + NOTICE_INTERVAL;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_group_that_stays_busy_gives_notices() {
        let mut notices = BusyNoticeTimer::default();
        let moments = [0, 300, 499, 500, 700, 1_000, 1_600, 2_000, 2_100];
        let given = moments.into_iter().filter(|&at| notices.record_busy(Time(at * 1_000), at));
        assert_eq!(given.collect::<Vec<_>>(), [500, 1_000, 2_100]);
    }

    #[test]
    fn a_slow_turn_does_not_count_as_idle() {
        let mut notices = BusyNoticeTimer::default();
        let given = [0, 1, 2].map(|turn| notices.record_busy(Time(turn * 700_000), turn));
        assert_eq!(given, [false, true, true]);
    }
}
