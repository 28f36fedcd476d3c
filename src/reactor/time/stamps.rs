//! What peers and the wall clock say of the time, and how long a start waits for that clock.

use sunstar_base::{GroupId, Micros, NodeId, Time, WallTime};
use sunstar_raft::hosting::LogClock;
use sunstar_wire::peer::PeerClock;

use super::Alarms;
use crate::core::Core;
use crate::host::Host;
use crate::replica::Replica;
use crate::replica::clock::logged_date_ahead;

/// The longest that a start waits for a wall clock that was set back. A clock that is further
/// behind is taken to be right.
const LAG_MAX: Micros = Micros::from_secs(5);

impl Replica {
    /// Takes the log time that another member reports.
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
}

impl Alarms {
    /// Takes another node's report of its clocks, and of one group's log time.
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

    /// Takes a new offset of this node's wall clock, which was set or has drifted. Core 0 tells the
    /// other nodes.
    pub(crate) fn wall_clock_set(&mut self, core: &mut Core, now: Time, offset: u64) {
        core.config.wall_offset = offset;
        self.dates_at = Some(now);
        if core.config.core.0 > 0 {
            return;
        }
        let wall = core.config.wall(now);
        for node in core.peers.audience() {
            // The group only selects the receiving core, so no log time goes with it.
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
