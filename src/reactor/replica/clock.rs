//! Keeps a replica's `log_clock` current from its log, and sends its clock readings to peers.

use sunstar_base::{Index, Time, WallTime};
use sunstar_kv::Machine;
use sunstar_raft::{EntryKind, Message, MessageBody, Raft};
use sunstar_wire::movement::Order;
use sunstar_wire::peer::PeerClock;

use super::Replica;
use crate::core::Core;
use crate::planted::{PlantedBug, is_planted};

impl Replica {
    /// Returns the group's current log time as known here, which a leader uses as the next entry's timestamp.
    pub(crate) fn log_time(&mut self, core: &Core, now: Time) -> WallTime {
        self.update_log_clock(now);
        let term = self.raft.term();
        if self.is_leader() && self.time.log_clock.led != term {
            let has_state = !self.lanes.is_stateless();
            let configuration = self.raft.configuration();
            let (raft, machine) = (&self.raft, &self.machine);
            let walls = || {
                let ahead = logged_wall_clock_offset(raft, machine);
                let ahead = if is_planted(PlantedBug::OutageSetsClock) { 0 } else { ahead };
                let voters = configuration.voters.iter().chain(&configuration.outgoing);
                let walls = voters.filter_map(|&voter| core.wall_clock_of(voter, now));
                let walls = walls.map(|wall| WallTime(wall.0.saturating_sub_signed(ahead)));
                if has_state { walls.collect() } else { Vec::new() }
            };
            self.time.log_clock.lead(now, term, walls);
            if is_planted(PlantedBug::StampsWallClock) {
                self.time.log_clock.observe(now, core.config.clock(now));
            }
            // The log's last timestamp may be later than the time that the new leader has just chosen.
            self.update_log_clock(now);
        }
        self.time.log_clock.read(now)
    }

    /// Updates the log clock from the last timestamp in the log.
    pub(crate) fn update_log_clock(&mut self, now: Time) {
        let last = self.raft.last_timestamp().max(self.machine.clock());
        // A busy leader sends no heartbeats, so followers take the time from its entries.
        let is_new = std::mem::replace(&mut self.time.log_clock.stamp, last) < last;
        if is_new && !self.is_leader() {
            self.time.log_clock.approach(now, last);
        } else {
            self.time.log_clock.observe(now, last);
        }
    }

    /// Sends a Raft message, with this replica's log and wall clock readings if the receiver may need them.
    pub(crate) fn send(&mut self, core: &mut Core, now: Time, message: &Message) {
        // Send no heartbeat to an unexpected incarnation: it would commit entries that only the old disk acknowledged.
        if matches!(message.body, MessageBody::Heartbeat { .. })
            && core.peers.unexpected_incarnation(self.raft.configuration(), message.to).is_some()
        {
            return;
        }
        core.peers.send(self.group, message);
        if carries_clock(&message.body) {
            let time = self.log_time(core, now);
            let log_time = self.time.log_clock.has_counted.then_some(time);
            let wall_time = core.config.clock(now);
            let clock = PeerClock { group: self.group, log_time, wall_time, clock: now };
            core.peers.send_clock(message.to, clock);
        }
    }
}

/// Whether a message carries the sender's clocks. Heartbeats, elections and a leader's first
/// appends do; the frequent messages of a busy group do not.
fn carries_clock(body: &MessageBody) -> bool {
    match body {
        MessageBody::Append { entries, .. } => {
            // A new leader's first append is recognised by ending in an entry that is not a command.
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

/// Returns the latest logged offset of wall-clock time from the entries' timestamps. The state may not have it yet,
/// because after a restart nothing is applied until there is a leader.
pub(crate) fn logged_wall_clock_offset(raft: &Raft, machine: &Machine) -> i64 {
    let log = (raft.first_index().0..=raft.last_index().0).rev();
    let log = log.filter_map(|index| raft.entry(Index(index)));
    let mut log = log.filter(|entry| entry.kind == EntryKind::Command);
    log.find_map(|entry| Order::wall_time_offset(&entry.payload))
        .unwrap_or(machine.wall_clock_offset())
}
