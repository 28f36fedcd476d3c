//! Updates the clock that timestamps a replica's entries (`log_clock`) from its log, and sends readings to peers.

use sunstar_base::{Index, Time, WallTime};
use sunstar_kv::Machine;
use sunstar_raft::{EntryKind, Message, MessageBody, Raft};
use sunstar_wire::movement::Order;
use sunstar_wire::peer::PeerClock;

use super::Replica;
use crate::core::CoreState;

impl Replica {
    /// Returns this replica's reading of the group's clock (log time), with which a leader timestamps the next entry.
    pub(crate) fn log_time(&mut self, core: &CoreState, now: Time) -> WallTime {
        self.update_log_clock(now);
        let term = self.raft.term();
        if self.is_leader() && self.clock_state.log_clock.led != term {
            let has_state = !self.lanes.has_no_state_machine();
            let configuration = self.raft.configuration();
            let (raft, machine) = (&self.raft, &self.machine);
            let walls = || {
                let ahead = logged_wall_clock_offset(raft, machine);
                let to_log_time = |wall: WallTime| WallTime(wall.0.saturating_sub_signed(ahead));
                let voters = configuration.voters.iter().chain(&configuration.outgoing);
                let walls = voters.filter_map(|&voter| core.wall_clock_of(voter, now));
                let own = to_log_time(core.config.clock(now));
                has_state.then(|| (own, walls.map(to_log_time).collect()))
            };
            self.clock_state.log_clock.lead(now, term, walls);
            // Advance the new leader's clock to at least the last entry's timestamp, so that time never goes backwards.
            self.update_log_clock(now);
        }
        self.clock_state.log_clock.read(now)
    }

    /// Updates the log clock from the last timestamp in the log.
    pub(crate) fn update_log_clock(&mut self, now: Time) {
        let last = self.raft.last_timestamp().max(self.machine.expiry_clock());
        // A leader that is sending entries sends no heartbeats, so followers also set their clocks by entry timestamps.
        let is_new = std::mem::replace(&mut self.clock_state.log_clock.stamp, last) < last;
        if is_new && !self.is_leader() {
            self.clock_state.log_clock.approach(now, last);
        } else {
            self.clock_state.log_clock.observe(now, last);
        }
    }

    /// Sends a Raft message, with this replica's log and wall clock readings if the receiver may need them.
    pub(crate) fn send(&mut self, core: &mut CoreState, now: Time, message: &Message) {
        // Send no heartbeat to a peer with a new disk: its commit index covers entries that only the old disk had.
        if matches!(message.body, MessageBody::Heartbeat { .. })
            && core.peers.unexpected_incarnation(self.raft.configuration(), message.to).is_some()
        {
            return;
        }
        core.peers.send(self.group, message);
        if matches!(message.body, MessageBody::Vote { .. }) {
            self.clock_state.log_clock.campaign(now, message.term);
        }
        if message_has_sender_clocks(&message.body) {
            let time = self.log_time(core, now);
            let log_time = self.clock_state.log_clock.has_counted.then_some(time);
            let wall_time = core.config.clock(now);
            let clock = PeerClock { group: self.group, log_time, wall_time, monotonic_time: now };
            core.peers.send_clock_reading(message.to, clock);
        }
    }
}

/// Whether a message carries the sender's clocks. Heartbeats, elections and a leader's first
/// appends do; the frequent messages of a busy group do not.
fn message_has_sender_clocks(body: &MessageBody) -> bool {
    match body {
        MessageBody::Append { entries, .. } => {
            // Send the clock with a new leader's first append, which ends in an entry that is not a command, such as a
            // no-op.
            entries.last().is_none_or(|entry| entry.kind != EntryKind::Command)
        }
        MessageBody::Heartbeat { .. }
        | MessageBody::HeartbeatResponse { .. }
        | MessageBody::PreVote { .. }
        | MessageBody::PreVoteResponse { .. }
        | MessageBody::Vote { .. }
        | MessageBody::VoteResponse { .. }
        | MessageBody::TimeoutNow
        | MessageBody::Survey { .. }
        | MessageBody::SurveyResponse { .. } => true,
        _ => false,
    }
}

/// Returns the latest offset that converts entry timestamps to wall-clock time. Searches the log first, because after a
/// restart the state machine applies nothing until there is a leader.
pub(crate) fn logged_wall_clock_offset(raft: &Raft, machine: &Machine) -> i64 {
    let log = (raft.first_index().0..=raft.last_index().0).rev();
    let log = log.filter_map(|index| raft.entry(Index(index)));
    let mut log = log.filter(|entry| entry.kind == EntryKind::Command);
    log.find_map(|entry| Order::wall_time_offset(&entry.payload))
        .unwrap_or(machine.wall_clock_offset())
}
