//! Notices that a group is busy with long calls, so that those who wait for it do not take it for dead.
//!
//! A notice is a reply to request 0 with the outcome `Overloaded`. Clients of earlier releases pass over it.

use sunstar_base::{Micros, Time};

/// How long a group is busy before the first notice, and between two.
const INTERVAL: Micros = Micros::from_millis(500);

/// When a replica's next notice is due.
#[derive(Default)]
pub(crate) struct Notices {
    /// When it was last seen with a suspended call.
    seen_at: Option<Time>,
    due: Time,
}

impl Notices {
    /// The replica has a suspended call. Returns whether a notice is to be given.
    pub(crate) fn note_busy(&mut self, now: Time) -> bool {
        let has_rested = self.seen_at.replace(now).is_none_or(|seen| now.since(seen) >= INTERVAL);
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
        let given = moments.into_iter().filter(|&at| notices.note_busy(Time(at * 1_000)));
        assert_eq!(given.collect::<Vec<_>>(), [500, 1_000, 2_100]);
    }
}
