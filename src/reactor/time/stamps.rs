//! Keeps each replica's `log_clock` current from its log and its peers, and tells the peers the time.

use sunstar_base::{GroupId, Index, Micros, Mistake, NodeId, Time, WallTime, makes};
use sunstar_kv::Machine;
use sunstar_raft::{EntryKind, Message, MessageBody, Raft};
use sunstar_wire::movement::Order;
use sunstar_wire::peer::PeerClock;

use super::Alarms;
use super::log_clock::LogClock;
use crate::core::Core;
use crate::host::Host;
use crate::replica::Replica;

/// How long a start waits for a wall clock that was set back. One that is further behind is taken to be right.
const LAG_MAX: Micros = Micros::from_secs(5);

impl Replica {
    /// The group's log time, as far as it is known here: what the next entry is stamped with if this replica leads.
    pub(crate) fn log_time(&mut self, core: &Core, now: Time) -> WallTime {
        self.note_log_time(now);
        let term = self.raft.term();
        if self.is_leader() && self.time.log_clock.led != term {
            let has_state = !self.lanes.is_stateless();
            let configuration = self.raft.configuration();
            let (raft, machine) = (&self.raft, &self.machine);
            let walls = || {
                let ahead = logged_date_ahead(raft, machine);
                let ahead = if makes(Mistake::OutageSetsClock) { 0 } else { ahead };
                let voters = configuration.voters.iter().chain(&configuration.outgoing);
                let walls = voters.filter_map(|&voter| core.wall_of(voter, now));
                let walls = walls.map(|wall| WallTime(wall.0.saturating_sub_signed(ahead)));
                if has_state { walls.collect() } else { Vec::new() }
            };
            self.time.log_clock.lead(now, term, walls);
            if makes(Mistake::StampsWallClock) {
                self.time.log_clock.observe(now, core.config.wall(now));
            }
            // The log may have the last word.
            self.note_log_time(now);
        }
        self.time.log_clock.read(now)
    }

    /// Takes note of what the log says.
    pub(crate) fn note_log_time(&mut self, now: Time) {
        let last = self.raft.last_timestamp().max(self.machine.clock());
        // A busy leader sends no heartbeats: its entries say what time it is.
        let is_new = std::mem::replace(&mut self.time.log_clock.stamp, last) < last;
        if is_new && !self.is_leader() {
            self.time.log_clock.approach(now, last);
        } else {
            self.time.log_clock.observe(now, last);
        }
    }

    /// Another member says what log time it is.
    fn log_time_told(&mut self, now: Time, from: NodeId, time: WallTime) {
        if self.is_leader() {
            if self.time.log_clock.led != self.raft.term() {
                self.time.log_clock.hear(now, from, time);
            }
        } else if self.raft.leader() == Some(from) {
            self.time.log_clock.follow(now, time);
        } else {
            self.time.log_clock.hear(now, from, time);
        }
    }

    /// Sends a message of Raft's, and the time with it where somebody may need that.
    pub(crate) fn send(&mut self, core: &mut Core, now: Time, message: &Message) {
        core.peers.send(self.group, message);
        if tells_time(&message.body) {
            let time = self.log_time(core, now);
            let log_time = self.time.log_clock.has_counted.then_some(time);
            let wall = core.config.wall(now);
            let clock = PeerClock { group: self.group, log_time, wall, clock: now };
            core.peers.tell_clock(message.to, clock);
        }
    }
}

impl Alarms {
    /// Another node says what time it is.
    pub(crate) fn clock_told(
        &mut self,
        host: &mut Host,
        now: Time,
        from: NodeId,
        clock: PeerClock,
    ) {
        let PeerClock { group, log_time, .. } = clock;
        if host.core.peers.note_clock(now, from, &clock) {
            self.dates_at = Some(now);
        }
        if let Some((i, time)) = host.position(group).zip(log_time) {
            host.replicas[i].log_time_told(now, from, time);
        }
    }

    /// This node's wall clock was set, or has moved away from the monotonic one.
    pub(crate) fn wall_clock_set(&mut self, core: &mut Core, now: Time, offset: u64) {
        core.config.wall_offset = offset;
        self.dates_at = Some(now);
        if core.config.core.0 > 0 {
            return;
        }
        let wall = core.config.wall(now);
        for node in core.peers.audience() {
            // Any group of each core: nothing is said of its log time.
            for number in 0..core.peers.smp(node).unwrap_or_default() {
                let group = GroupId(number.into());
                let clock = PeerClock { group, log_time: None, wall, clock: now };
                core.peers.tell_clock(node, clock);
            }
        }
    }
}

/// How long to wait after recovery, until the wall clock shows the dates of the last entries again.
pub(crate) fn wall_clock_lag(host: &Host, now: Time) -> Micros {
    let wall = host.core.config.wall(now);
    let lags = host.replicas.iter().filter(|it| !it.lanes.is_stateless()).map(|replica| {
        let ahead = logged_date_ahead(&replica.raft, &replica.machine);
        let date = replica.time.log_clock.stamp.0.saturating_add_signed(ahead);
        Micros(date.saturating_sub(wall.0))
    });
    lags.filter(|&lag| lag <= LAG_MAX).max().unwrap_or_default()
}

/// Lets log time go on from the last entries at `now`. Only before the first step.
pub(crate) fn restart_log_time(host: &mut Host, now: Time) {
    for replica in &mut host.replicas {
        replica.time.log_clock = LogClock::default();
        replica.note_log_time(now);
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

/// What the log says last is to be added to log time for the date. After a start it is not applied before somebody leads.
fn logged_date_ahead(raft: &Raft, machine: &Machine) -> i64 {
    let log = (raft.first_index().0..=raft.last_index().0).rev();
    let log = log.filter_map(|index| raft.entry(Index(index)));
    let mut log = log.filter(|entry| entry.kind == EntryKind::Command);
    log.find_map(|entry| Order::sets_date(&entry.payload)).unwrap_or(machine.date_ahead())
}
