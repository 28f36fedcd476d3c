//! The clock behind log time, which measures elapsed time and ignores changes to the wall clock.
//!
//! TTLs, sessions and locks expire by the timestamps in their group's log, so each new leader must continue its
//! predecessor's clock. Every replica therefore advances log time with its own monotonic clock, and synchronises it
//! with the log and with the leader's messages.
//!
//! ```text
//!   leader    ──stamp s──────────────┬─────────────────▶ fails
//!   follower           s seen at t ──┴── s + (now − t) ─▶ leads, and stamps that
//! ```
//!
//! - A restarted replica knows its last timestamp, but not how old that is. The leader's first message *synchronises* it.
//! - Votes carry the voters' log times. A new leader takes the lower median, so that one faulty clock is outvoted.
//! - A reading arrives late, by at most the duration of the election. Within that margin a voter's clock counts as equal
//!   to the new leader's. Otherwise a slow election would set log time back, and shift every key's date of expiry.
//! - If all members have restarted, none knows the length of the outage. The leader then uses the lower median of their
//!   wall clocks once, less the known offset between wall time and log time. Expiring keys late is safer than early.
//! - A follower that is behind its leader catches up at once. One that is ahead slews back slowly, because the
//!   leader's message may only have been delayed.
//! - Log time continues from the last entry's timestamp if that is later. In a log of the first release, that is
//!   its leader's wall clock.
//! - After an outage, the other lanes take their time from the first lane, with each command.

use sunstar_base::{Micros, NodeId, Term, Time, WallTime};

/// A follower corrects its log clock backwards by at most the elapsed time over this, far more than hardware drifts.
const BACKWARD_CORRECTION_DIVISOR: u64 = 200;

/// The most that one reading sets a clock back. After a pause, the first message is as stale as the pause was long.
const BACKWARD_STEP_MAX: Micros = Micros::from_millis(10);

/// A replica's estimate of its group's log time.
#[derive(Debug, Default)]
pub struct LogClock {
    /// This clock's reading at `base_local_time`. Later readings add the monotonic time elapsed since then.
    base_log_time: WallTime,
    base_local_time: Time,
    /// Whether this clock was synchronised since the replica started. If not, it may lag by the replica's downtime.
    pub has_counted: bool,
    /// The other members' clocks for timestamping log entries, as they reported them while no leader was known.
    peer_clocks: Vec<(NodeId, Self)>,
    /// The latest term in which this replica asked for votes, and when it first did.
    campaign: (Term, Time),
    /// How long the election of the term `led` took. Its votes, and their clock readings, were in transit no longer.
    election_time: Micros,
    /// The latest term in which this replica became leader.
    pub led: Term,
    /// The latest timestamp seen in the log.
    pub stamp: WallTime,
}

impl LogClock {
    /// Returns the log time that corresponds to the local time `now`.
    #[inline]
    pub fn read(&self, now: Time) -> WallTime {
        WallTime(self.base_log_time.0.saturating_add(now.since(self.base_local_time).0))
    }

    /// Returns the local time at which log time reaches `time`, which may be in the past.
    pub fn when(&self, time: WallTime) -> Time {
        Time((self.base_local_time.0.saturating_add(time.0)).saturating_sub(self.base_log_time.0))
    }

    /// Advances the clock to `time`, unless it is already ahead of that.
    #[inline]
    pub fn observe(&mut self, now: Time, time: WallTime) {
        if time > self.read(now) {
            (self.base_log_time, self.base_local_time) = (time, now);
        }
    }

    /// Moves the clock towards a `time` that the leader reported: forwards at once, backwards slowly.
    #[inline]
    pub fn approach(&mut self, now: Time, time: WallTime) {
        let elapsed = now.since(self.base_local_time);
        let slew = (elapsed.0 / BACKWARD_CORRECTION_DIVISOR).min(BACKWARD_STEP_MAX.0);
        if slew == 0 {
            return self.observe(now, time);
        }
        (self.base_log_time, self.base_local_time) =
            (time.max(WallTime(self.read(now).0 - slew)), now);
    }

    /// Synchronises the clock with the log time that the leader reported.
    pub fn follow(&mut self, now: Time, time: WallTime) {
        self.approach(now, time);
        self.has_counted = true;
        self.peer_clocks = Vec::new();
    }

    /// Records the log clock reading of a member not known to be leader, for use if this replica is elected.
    pub fn hear(&mut self, now: Time, from: NodeId, time: WallTime) {
        self.peer_clocks.retain(|(node, _)| *node != from);
        self.peer_clocks
            .push((from, Self { base_log_time: time, base_local_time: now, ..Self::default() }));
    }

    /// Records that this replica asks for votes in `term`.
    pub fn campaign(&mut self, now: Time, term: Term) {
        if self.campaign.0 != term {
            self.campaign = (term, now);
        }
    }

    /// Sets the clock when this replica becomes leader. `walls` returns its own wall-clock time and all voters', both
    /// as log time.
    pub fn lead(
        &mut self,
        now: Time,
        term: Term,
        walls: impl FnOnce() -> Option<(WallTime, Vec<WallTime>)>,
    ) {
        let (asked_in, asked_at) = self.campaign;
        self.election_time = if asked_in == term { now.since(asked_at) } else { Micros(0) };
        self.led = term;
        let mut times: Vec<WallTime> =
            self.peer_clocks.drain(..).map(|(_, clock)| clock.read(now)).collect();
        let own = self.read(now);
        let median = |times: Vec<WallTime>, own| {
            lower_middle(times.into_iter().map(|time| self.allow_for_transit(time, own)).collect())
        };
        let time = if self.has_counted {
            times.push(own);
            median(times, own)
        } else {
            let (wall, walls) = walls().unwrap_or((own, Vec::new()));
            // This replica's log clock did not advance while its process was down, so it is only a lower bound.
            median(times, wall).or_else(|| median(walls, wall)).map(|time| time.max(own))
        };
        (self.base_log_time, self.base_local_time) = (time.unwrap_or(own), now);
        self.has_counted = true;
    }

    /// Returns the time nearest to this leader's `own` that a voter's clock can show, given its late `reading`.
    pub fn allow_for_transit(&self, reading: WallTime, own: WallTime) -> WallTime {
        own.clamp(reading, WallTime(reading.0.saturating_add(self.election_time.0)))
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
        // This follower's clock gains 100 µs per second, which adds up to about nine seconds per day.
        let own = |seconds: u64| Time(seconds * (SECOND + 100));
        for seconds in (0..=86_400).step_by(60) {
            clock.follow(own(seconds), WallTime(seconds * SECOND));
        }
        assert_eq!(clock.read(own(86_400)), WallTime(86_400 * SECOND));
    }

    #[test]
    fn a_delayed_time_from_the_leader_moves_the_clock_back_only_slightly() {
        let mut clock = LogClock::default();
        clock.follow(Time(SECOND), WallTime(50 * SECOND));
        clock.follow(Time(2 * SECOND), WallTime(50 * SECOND));
        assert_eq!(clock.read(Time(2 * SECOND)), WallTime(51 * SECOND - 5_000));
        // The replica was paused for an hour, and now reads what was sent before.
        clock.follow(Time(3_602 * SECOND), WallTime(51 * SECOND));
        assert_eq!(clock.read(Time(3_602 * SECOND)), WallTime(3_651 * SECOND - 15_000));
    }
}
