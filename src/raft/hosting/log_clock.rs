//! Log time: it counts what passed, and is never set.
//!
//! Keys with a time to live, sessions and locks go by the timestamps of their group's log. A leader
//! stamps entries with the log time, so the next leader must be able to go on counting. Every
//! replica therefore counts on its own monotonic clock, from what it sees in the log and hears from
//! its leader.
//!
//! ```text
//!   leader    ──stamp s──────────────┬─────────────────▶ fails
//!   follower           s seen at t ──┴── s + (now − t) ─▶ leads, and stamps that
//! ```
//!
//! - A replica that has just started knows where its log ends, not how long ago that was. Its leader tells it, with the
//!   first message; until then it has not *counted*.
//! - A new leader compares its count with those of its voters, which come with their votes. Of
//!   clocks that disagree the median counts, and of two the lower, so one that runs wild is
//!   outvoted.
//! - If none of them has counted, nobody knows how long the group was out of service: all members were started anew.
//!   Then, once, their wall clocks say what time it is, chosen in the same way, less what the date was ahead of log
//!   time. Keys that live too long are a lesser harm than keys that are gone.
//! - No two clocks run alike. A follower that is behind its leader catches up at once. One that is ahead falls back
//!   slowly, because the leader's word may just have been long on its way.
//! - The log has the last word: time goes on from the last stamp if that is later. A leader of the first release
//!   stamps what its wall clock shows.
//! - Lanes have no clock of their own after an outage: commands come to them with the first one's time.

use sunstar_base::{NodeId, Term, Time, WallTime};

/// A follower's clock falls back by at most the elapsed time divided by this: far more than quartz
/// drifts.
const SLEW_PART: u64 = 200;

/// What a replica knows of its group's log time.
#[derive(Debug, Default)]
pub struct LogClock {
    /// The log time at the moment `at`. From then on it advances with this node's clock.
    shown: WallTime,
    at: Time,
    /// Whether the clock includes every outage: a leader said what time it was, and this replica
    /// has counted since.
    pub has_counted: bool,
    /// The clocks that other members reported while no leader was known.
    heard: Vec<(NodeId, Self)>,
    /// The last term that this replica began as leader.
    pub led: Term,
    /// The latest stamp that was seen in the log.
    pub stamp: WallTime,
}

impl LogClock {
    /// The log time at `now`.
    #[inline]
    pub fn read(&self, now: Time) -> WallTime {
        WallTime(self.shown.0.saturating_add(now.since(self.at).0))
    }

    /// The moment at which the clock shows `time`; a past one if it does already.
    pub fn when(&self, time: WallTime) -> Time {
        Time((self.at.0.saturating_add(time.0)).saturating_sub(self.shown.0))
    }

    /// Advances the clock to `time`, unless it is further already.
    #[inline]
    pub fn observe(&mut self, now: Time, time: WallTime) {
        if time > self.read(now) {
            (self.shown, self.at) = (time, now);
        }
    }

    /// Moves the clock towards `time`, which the leader's showed a moment ago or earlier: forwards
    /// at once, backwards slowly.
    #[inline]
    pub fn approach(&mut self, now: Time, time: WallTime) {
        let slew = now.since(self.at).0 / SLEW_PART;
        if slew == 0 {
            return self.observe(now, time);
        }
        (self.shown, self.at) = (time.max(WallTime(self.read(now).0 - slew)), now);
    }

    /// Follows the leader's word that the log time is `time`.
    pub fn follow(&mut self, now: Time, time: WallTime) {
        self.approach(now, time);
        self.has_counted = true;
        self.heard = Vec::new();
    }

    /// Records the log time reported by a member that is not known to lead.
    pub fn hear(&mut self, now: Time, from: NodeId, time: WallTime) {
        self.heard.retain(|(node, _)| *node != from);
        self.heard.push((from, Self { shown: time, at: now, ..Self::default() }));
    }

    /// Sets the clock when this replica begins to lead. `walls`: what the members' wall clocks
    /// show.
    pub fn lead(&mut self, now: Time, term: Term, walls: impl FnOnce() -> Vec<WallTime>) {
        self.led = term;
        let mut counted: Vec<WallTime> =
            self.heard.drain(..).map(|(_, clock)| clock.read(now)).collect();
        let own = self.read(now);
        let time = if self.has_counted {
            counted.push(own);
            lower_middle(counted)
        } else {
            let others = lower_middle(counted).or_else(|| lower_middle(walls()));
            // At least this replica's own count has passed since its log ended.
            others.map(|time| time.max(own))
        };
        (self.shown, self.at) = (time.unwrap_or(own), now);
        self.has_counted = true;
    }
}

/// The median of `times`, or the lower of the two middle ones; `None` if there are none.
pub fn lower_middle(mut times: Vec<WallTime>) -> Option<WallTime> {
    times.sort_unstable();
    let middle = times.len().checked_sub(1)? / 2;
    Some(times[middle])
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    #[test]
    fn a_follower_whose_clock_runs_fast_stays_with_its_leader() {
        let mut clock = LogClock::default();
        // 100 µs a second are nine seconds a day.
        let own = |seconds: u64| Time(seconds * (SECOND + 100));
        for seconds in (0..=86_400).step_by(60) {
            clock.follow(own(seconds), WallTime(seconds * SECOND));
        }
        assert_eq!(clock.read(own(86_400)), WallTime(86_400 * SECOND));
    }

    #[test]
    fn a_word_that_comes_late_sets_the_clock_back_by_little() {
        let mut clock = LogClock::default();
        clock.follow(Time(SECOND), WallTime(50 * SECOND));
        clock.follow(Time(5 * SECOND), WallTime(50 * SECOND));
        assert_eq!(clock.read(Time(5 * SECOND)), WallTime(54 * SECOND - 20_000));
    }
}
