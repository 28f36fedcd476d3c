//! Notices that a group is busy with long calls, so that waiting clients do not take it for dead.
//!
//! A notice is a reply to request 0 with the outcome `Overloaded`. Clients of earlier releases pass over it.

use sunstar_base::{Micros, Time};

/// How long a group is busy before the first notice, and between two.
const INTERVAL: Micros = Micros::from_millis(500);

/// When a replica's next notice is due.
#[derive(Default)]
pub(crate) struct Notices {
    /// When, and in which turn, the replica was last seen with a suspended call.
    seen: Option<(Time, u64)>,
    due: Time,
}

impl Notices {
    /// Notes that the replica has a suspended call. Returns whether its clients are to get a
    /// notice.
    pub(crate) fn note_busy(&mut self, now: Time, turn: u64) -> bool {
        // On a starved machine one turn can take a whole interval, and then clients need the notice
        // most.
        let is_long_ago = |(at, then): (Time, u64)| now.since(at) >= INTERVAL && turn > then + 1;
        let has_rested = self.seen.replace((now, turn)).is_none_or(is_long_ago);
        let is_due = !has_rested && now >= self.due;
        if has_rested || is_due {
            self.due = now + INTERVAL;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_group_that_stays_busy_gives_notices() {
        let mut notices = Notices::default();
        let moments = [0, 300, 499, 500, 700, 1_000, 1_600, 2_000, 2_100];
        let given = moments.into_iter().filter(|&at| notices.note_busy(Time(at * 1_000), at));
        assert_eq!(given.collect::<Vec<_>>(), [500, 1_000, 2_100]);
    }

    #[test]
    fn a_slow_turn_is_no_rest() {
        let mut notices = Notices::default();
        let given = [0, 1, 2].map(|turn| notices.note_busy(Time(turn * 700_000), turn));
        assert_eq!(given, [false, true, true]);
    }
}
