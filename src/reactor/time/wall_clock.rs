//! Handles clock reports from peers and changes of the wall clock, and the startup wait for a clock that was set back.

use sunstar_base::{GroupId, Micros, NodeId, Time, WallTime};
use sunstar_raft::hosting::LogClock;
use sunstar_wire::peer::PeerClock;

use super::ClockTimers;
use crate::core::CoreState;
use crate::host::Host;
use crate::replica::Replica;
use crate::replica::clock::logged_wall_clock_offset;

/// The longest that a start waits for a wall clock that was set back. A clock that is further
/// behind is taken to be right.
const CLOCK_LAG_WAIT_MAX: Micros = Micros::from_secs(5);

impl Replica {
    fn handle_peer_log_time(&mut self, now: Time, from: NodeId, time: WallTime) {
        let (is_leader, term) = (self.is_leader(), self.raft.term());
        let state = &mut self.clock_state;
        if self.raft.leader() == Some(from) {
            state.log_clock.follow(now, time);
            state.followed = Some((from, term));
        } else if !is_leader || state.log_clock.led != term {
            // An idle group has few readings, which may all have been late. A leader that hands over gives one more.
            if state.followed.is_some_and(|(leader, led)| leader == from && led.next() == term) {
                state.log_clock.observe(now, time);
            }
            state.log_clock.hear(now, from, time);
        }
    }
}

impl ClockTimers {
    /// Takes another node's report of its clocks, and of one group's log time.
    pub(crate) fn handle_peer_clock(
        &mut self,
        host: &mut Host,
        now: Time,
        from: NodeId,
        clock: PeerClock,
    ) {
        let PeerClock { group, log_time, .. } = clock;
        if host.core.peers.record_peer_clock(now, from, &clock) {
            self.next_wall_clock_check_at = Some(now);
        }
        if let Some((i, time)) = host.index_of(group).zip(log_time) {
            host.replicas[i].handle_peer_log_time(now, from, time);
        }
    }

    /// Records the new `offset` after this node's wall clock was set or has drifted. Core 0 notifies the other nodes.
    pub(crate) fn set_wall_clock_offset(&mut self, core: &mut CoreState, now: Time, offset: u64) {
        core.config.wall_clock_offset_us = offset;
        self.next_wall_clock_check_at = Some(now);
        if core.config.core.0 > 0 {
            return;
        }
        let wall_time = core.config.clock(now);
        for node in core.peers.broadcast_targets() {
            // Reach each of the peer's cores through a dummy group ID. No real group is meant, so send no log timestamp.
            for number in 0..core.peers.core_count(node).unwrap_or_default() {
                let group = GroupId(number.into());
                let clock = PeerClock { group, log_time: None, wall_time, monotonic_time: now };
                core.peers.send_clock_reading(node, clock);
            }
        }
    }
}

/// Returns how long to wait at startup for a wall clock that was set back to reach the time of the last entries.
pub(crate) fn wall_clock_catch_up_delay(host: &Host, now: Time) -> Micros {
    let wall = host.core.config.clock(now);
    let lags = host.replicas.iter().filter(|it| !it.lanes.has_no_state_machine()).map(|replica| {
        let ahead = logged_wall_clock_offset(&replica.raft, &replica.machine);
        let date = replica.clock_state.log_clock.stamp.0.saturating_add_signed(ahead);
        Micros(date.saturating_sub(wall.0))
    });
    lags.filter(|&lag| lag <= CLOCK_LAG_WAIT_MAX).max().unwrap_or_default()
}

/// Resets each group's clock to its last entry's timestamp as of `now`. Only valid before the first input.
pub(crate) fn reset_clocks_to_last_entry(host: &mut Host, now: Time) {
    for replica in &mut host.replicas {
        replica.clock_state.log_clock = LogClock::default();
        replica.update_log_clock(now);
    }
}
