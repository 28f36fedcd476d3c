//! Notices that a group is busy with long-running commands, so that waiting clients do not assume that it has failed.
//!
//! A notice is a reply to request 0 with the outcome `Overloaded`. Clients of earlier releases ignore it.

use sunstar_base::{Micros, Time};

/// The delay before a busy group's first notice to its clients, and the interval between notices.
const NOTICE_INTERVAL: Micros = Micros::from_millis(500);

/// Schedules the notices that tell clients that a replica is busy with a long-running command.
#[derive(Default)]
pub(crate) struct BusyNotices {
    /// The time and the event-loop turn at which the replica last had a suspended command.
    last_busy: Option<(Time, u64)>,
    next_notice_at: Time,
}

impl BusyNotices {
    /// Records that the replica has a suspended command. Returns whether its clients are due a busy notice.
    pub(crate) fn record_busy(&mut self, now: Time, turn: u64) -> bool {
        // Count turns too: on a starved machine one turn can take a whole interval, and must not look like idleness.
        let is_long_ago =
            |(at, last_turn): (Time, u64)| now.since(at) >= NOTICE_INTERVAL && turn > last_turn + 1;
        let was_idle = self.last_busy.replace((now, turn)).is_none_or(is_long_ago);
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
        let mut notices = BusyNotices::default();
        let moments = [0, 300, 499, 500, 700, 1_000, 1_600, 2_000, 2_100];
        let given = moments.into_iter().filter(|&at| notices.record_busy(Time(at * 1_000), at));
        assert_eq!(given.collect::<Vec<_>>(), [500, 1_000, 2_100]);
    }

    #[test]
    fn a_slow_turn_does_not_count_as_idle() {
        let mut notices = BusyNotices::default();
        let given = [0, 1, 2].map(|turn| notices.record_busy(Time(turn * 700_000), turn));
        assert_eq!(given, [false, true, true]);
    }
}
