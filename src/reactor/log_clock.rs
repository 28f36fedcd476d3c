//! Log time: it counts what passed, and is never set.
//!
//! Keys with a time to live, sessions and locks go by the stamps of their group's log. A leader stamps what log time
//! it is, so somebody has to know that who can go on counting: every replica does, on its own monotonic clock, from
//! what it sees of the log and hears from its leader.
//!
//! ```text
//!   leader    ──stamp s──────────────┬─────────────────▶ fails
//!   follower           s seen at t ──┴── s + (now − t) ─▶ leads, and stamps that
//! ```
//!
//! - A replica that has just started knows where its log ends, not how long ago that was. Its leader tells it, with the
//!   first message; until then it has not *counted*.
//! - Who is elected compares what it counted with what its voters did, which comes with their votes. Of clocks that
//!   disagree the middle one counts, and of two the one that shows less: one that runs wild is outvoted.
//! - If none of them has counted, nobody knows how long the group was out of service: all members were started anew.
//!   Then, once, their wall clocks say what time it is, chosen in the same way, less what the date was ahead of log
//!   time. Keys that live too long are a lesser harm than keys that are gone.
//! - No two clocks run alike. A follower that is behind its leader catches up at once. One that is ahead falls back
//!   slowly, because the leader's word may just have been long on its way.
//! - The log has the last word: time goes on from the last stamp if that is later. A leader of the first release
//!   stamps what its wall clock shows.
//! - Lanes have no clock of their own after an outage: commands come to them with the first one's time (`merging`).

use sunstar_base::{GroupId, Index, Mistake, NodeId, Term, Time, WallTime, makes};
use sunstar_raft::{EntryKind, Message, MessageBody};
use sunstar_wire::movement::Order;
use sunstar_wire::peer::PeerClock;

use super::Reactor;
use super::core::Core;
use super::replica::Replica;

/// A follower falls back by this part of the time that passes, at most: far more than quartz drifts.
const SLEW_PART: u64 = 200;

/// What a replica knows of its group's log time.
#[derive(Debug, Default)]
pub(super) struct LogClock {
    /// Log time at the moment `at`: later than that it is as much more as this node's clock has advanced.
    shown: WallTime,
    at: Time,
    /// Whether nothing is missing in it: a leader said what time it was, and this replica has counted since.
    has_counted: bool,
    /// What others had counted when they were heard, by whom, while it was not known who leads.
    heard: Vec<(NodeId, Self)>,
    /// The last term that this replica began as leader.
    led: Term,
    /// The latest stamp that was seen in the log.
    stamp: WallTime,
}

impl LogClock {
    /// What it shows.
    pub(super) fn read(&self, now: Time) -> WallTime {
        WallTime(self.shown.0.saturating_add(now.since(self.at).0))
    }

    /// Whether no outage is missing in that.
    pub(super) const fn has_counted(&self) -> bool {
        self.has_counted
    }

    /// When it shows `time`; a moment that is past if it does already.
    pub(super) fn when(&self, time: WallTime) -> Time {
        Time((self.at.0.saturating_add(time.0)).saturating_sub(self.shown.0))
    }

    /// It is at least `time`.
    pub(super) fn observe(&mut self, now: Time, time: WallTime) {
        if time > self.read(now) {
            (self.shown, self.at) = (time, now);
        }
    }

    /// It was `time` for the leader a moment ago, or longer.
    fn approach(&mut self, now: Time, time: WallTime) {
        let slew = now.since(self.at).0 / SLEW_PART;
        if slew == 0 {
            return self.observe(now, time);
        }
        (self.shown, self.at) = (time.max(WallTime(self.read(now).0 - slew)), now);
    }

    /// The leader says that it is `time`.
    fn follow(&mut self, now: Time, time: WallTime) {
        self.approach(now, time);
        self.has_counted = true;
        self.heard = Vec::new();
    }

    /// Another member, of which it is not known that it leads, says that it is `time`.
    fn hear(&mut self, now: Time, from: NodeId, time: WallTime) {
        self.heard.retain(|(node, _)| *node != from);
        self.heard.push((from, Self { shown: time, at: now, ..Self::default() }));
    }

    /// This replica leads from now on. `walls`: what the members' wall clocks show.
    fn lead(&mut self, now: Time, term: Term, walls: impl FnOnce() -> Vec<WallTime>) {
        self.led = term;
        let mut counted: Vec<WallTime> =
            self.heard.drain(..).map(|(_, clock)| clock.read(now)).collect();
        let own = self.read(now);
        let time = if self.has_counted {
            counted.push(own);
            lower_middle(counted)
        } else {
            let others = lower_middle(counted).or_else(|| lower_middle(walls()));
            // So much has passed at least since its log ended.
            others.map(|time| time.max(own))
        };
        (self.shown, self.at) = (time.unwrap_or(own), now);
        self.has_counted = true;
    }
}

/// The one in the middle, or the lower one of the two there. Nothing if there is none.
fn lower_middle(mut times: Vec<WallTime>) -> Option<WallTime> {
    times.sort_unstable();
    let middle = times.len().checked_sub(1)? / 2;
    Some(times[middle])
}

impl Replica {
    /// The group's log time, as far as it is known here: what the next entry is stamped with if this replica leads.
    pub(super) fn log_time(&mut self, core: &Core, now: Time) -> WallTime {
        self.note_log_time(now);
        let term = self.raft.term();
        if self.is_leader() && self.log_clock.led != term {
            let has_state = self.outlet.is_none();
            let configuration = self.raft.configuration();
            let (raft, machine) = (&self.raft, &self.machine);
            let walls = || {
                // After a start the log is not applied before somebody leads.
                let log = (raft.first_index().0..=raft.last_index().0).rev();
                let log = log.filter_map(|index| raft.entry(Index(index)));
                let mut log = log.filter(|entry| entry.kind == EntryKind::Command);
                let ahead = log.find_map(|entry| Order::sets_date(&entry.payload));
                let ahead = ahead.unwrap_or(machine.date_ahead());
                let ahead = if makes(Mistake::OutageSetsClock) { 0 } else { ahead };
                let voters = configuration.voters.iter().chain(&configuration.outgoing);
                let walls = voters.filter_map(|&voter| core.wall_of(voter, now));
                let walls = walls.map(|wall| WallTime(wall.0.saturating_sub_signed(ahead)));
                if has_state { walls.collect() } else { Vec::new() }
            };
            self.log_clock.lead(now, term, walls);
            if makes(Mistake::StampsWallClock) {
                self.log_clock.observe(now, core.config.wall(now));
            }
            // The log may have the last word.
            self.note_log_time(now);
        }
        self.log_clock.read(now)
    }

    /// Takes note of what the log says.
    pub(super) fn note_log_time(&mut self, now: Time) {
        let last = self.raft.last_timestamp().max(self.machine.clock());
        // A busy leader sends no heartbeats: its entries say what time it is.
        let is_new = std::mem::replace(&mut self.log_clock.stamp, last) < last;
        if is_new && !self.is_leader() {
            self.log_clock.approach(now, last);
        } else {
            self.log_clock.observe(now, last);
        }
    }

    /// Another member says what log time it is.
    fn log_time_told(&mut self, now: Time, from: NodeId, time: WallTime) {
        if self.is_leader() {
            if self.log_clock.led != self.raft.term() {
                self.log_clock.hear(now, from, time);
            }
        } else if self.raft.leader() == Some(from) {
            self.log_clock.follow(now, time);
        } else {
            self.log_clock.hear(now, from, time);
        }
    }

    /// Sends a message of Raft's, and the time with it where somebody may need that.
    pub(super) fn send(&mut self, core: &mut Core, now: Time, message: &Message) {
        core.peers.send(self.group, message);
        if tells_time(&message.body) {
            let time = self.log_time(core, now);
            let log_time = self.log_clock.has_counted.then_some(time);
            let wall = core.config.wall(now);
            let clock = PeerClock { group: self.group, log_time, wall, clock: now };
            core.peers.tell_clock(message.to, clock);
        }
    }
}

/// Whether the time goes with it. Not with what replicas say all the time; what begins a conversation, or decides who
/// leads, is not that.
fn tells_time(body: &MessageBody) -> bool {
    match body {
        MessageBody::Append { entries, .. } => {
            // A new leader's first entry is no command.
            entries.last().is_none_or(|entry| entry.kind != EntryKind::Command)
        }
        MessageBody::Heartbeat { .. }
        | MessageBody::HeartbeatResponse { .. }
        | MessageBody::PreVote { .. }
        | MessageBody::PreVoteResponse { .. }
        | MessageBody::Vote { .. }
        | MessageBody::VoteResponse { .. }
        | MessageBody::Survey { .. }
        | MessageBody::SurveyResponse { .. } => true,
        _ => false,
    }
}

impl Reactor {
    /// See [`Replica::log_time`].
    pub(super) fn log_time(&mut self, i: usize, now: Time) -> WallTime {
        self.replicas[i].log_time(&self.core, now)
    }

    /// Another node says what time it is.
    pub(super) fn clock_told(&mut self, now: Time, from: NodeId, clock: PeerClock) {
        let PeerClock { group, log_time, .. } = clock;
        if self.core.peers.note_clock(now, from, &clock) {
            self.dates_at = Some(now);
        }
        if let Some((i, time)) = self.position(group).zip(log_time) {
            self.replicas[i].log_time_told(now, from, time);
        }
    }

    /// This node's wall clock was set, or has moved away from the monotonic one.
    pub(super) fn wall_clock_set(&mut self, now: Time, offset: u64) {
        self.core.config.wall_offset = offset;
        self.dates_at = Some(now);
        if self.core.config.core.0 > 0 {
            return;
        }
        let wall = self.core.config.wall(now);
        for node in self.core.peers.nodes() {
            // Any group of each core: nothing is said of its log time.
            for core in 0..self.core.peers.smp(node).unwrap_or_default() {
                let group = GroupId(core.into());
                let clock = PeerClock { group, log_time: None, wall, clock: now };
                self.core.peers.tell_clock(node, clock);
            }
        }
    }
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
