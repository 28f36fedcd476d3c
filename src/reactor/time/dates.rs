//! Keeps a group's calendar time, which its log stores as an offset from log time.
//!
//! Durations use log time, which never jumps (`log_clock`). Dates do not: people mean the time that their clocks show,
//! and set those when they are wrong. So the log holds the offset from log time to the time of day (`Order::SetDate`).
//! The leader proposes it from all members' wall clocks: the median counts, so a wrong clock is outvoted. Where the two
//! middle clocks disagree, the last offset stays if it lies between them.
//!
//! In cluster version 1, dates equal log time.

use sunstar_base::{Micros, NodeId, Time, WallTime};
use sunstar_wire::movement::Order;

use super::ClockTimers;
use crate::core::CoreState;
use crate::host::Host;
use crate::replica::Replica;
use crate::state::ReplicaIndex;

/// The error in a group's calendar time above which a correction is logged. Clocks that NTP sets are never this far
/// apart.
const WALL_CLOCK_ERROR_MAX: Micros = Micros::from_millis(50);

/// The delay before rechecking groups' wall-clock offsets after a correction, or while a member's clock is unknown.
const CLOCK_OFFSET_RECHECK_DELAY: Micros = Micros::from_millis(500);

impl ClockTimers {
    /// Schedules a check of the offset between the group's entry timestamps and wall-clock time. It is due when a
    /// replica becomes leader, upgrades to a version with such an offset, or applies a correction: clocks may have
    /// changed while that was in flight.
    pub(crate) fn schedule_wall_clock_check(
        &mut self,
        host: &mut Host,
        now: Time,
        i: ReplicaIndex,
    ) {
        let replica = &mut host.replicas[i];
        if replica.is_leader() && !replica.awaits_upgrade() {
            let leads = Some((replica.raft.term(), replica.machine.wall_clock_offset()));
            if std::mem::replace(&mut replica.clock_state.last_wall_clock_check, leads) != leads {
                self.next_wall_clock_check_at = Some(now);
            }
        }
    }

    /// If a clock has changed, realigns the calendar time of each group led here with its members' wall clocks.
    pub(crate) fn correct_wall_clock_offsets(&mut self, host: &mut Host, now: Time) {
        if self.next_wall_clock_check_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        for i in host.indexes() {
            let replica = &host.replicas[i];
            let leads = replica.is_trusted_leader() && replica.is_hosted();
            if replica.awaits_upgrade() || !leads || replica.lanes.has_no_state_machine() {
                continue;
            }
            let log_time = host.log_time(i, now);
            let replica = &host.replicas[i];
            let current = replica.machine.wall_clock_offset();
            let Some(ahead) = wall_clock_offset(&host.core, replica, log_time, current, now) else {
                self.next_wall_clock_check_at = Some(now + CLOCK_OFFSET_RECHECK_DELAY);
                continue;
            };
            if ahead.abs_diff(current) > WALL_CLOCK_ERROR_MAX.0 {
                tracing::info!(group = %replica.group, ahead_us = ahead, "the date is set anew");
                // Ignore a failed proposal, because the next check retries it.
                self.next_wall_clock_check_at = Some(now + CLOCK_OFFSET_RECHECK_DELAY);
                let _ = host.propose_control(now, i, &Order::SetDate { offset_micros: ahead });
            }
        }
    }
}

/// Returns how far the voters' median wall clock is ahead of `log_time`. With two middle clocks, the offset between
/// them that is nearest to the `logged` one. `None` while a voter that is up has not reported its clock.
fn wall_clock_offset(
    core: &CoreState,
    leader: &Replica,
    log_time: WallTime,
    logged: i64,
    now: Time,
) -> Option<i64> {
    let is_reachable = |node: &&NodeId| core.is_reachable(**node);
    let (clock, own) = (&leader.clock_state.log_clock, core.config.clock(now));
    let voters = leader.raft.configuration().voters.iter().filter(is_reachable);
    let walls = voters.map(|&it| Some(clock.allow_for_transit(core.wall_clock_of(it, now)?, own)));
    let offsets = walls.map(|wall| Some(wall?.0.wrapping_sub(log_time.0).cast_signed()));
    let mut ahead = offsets.collect::<Option<Vec<i64>>>()?;
    ahead.sort_unstable();
    let last = ahead.len().checked_sub(1)?;
    Some(logged.clamp(ahead[last / 2], ahead[last.div_ceil(2)]))
}
