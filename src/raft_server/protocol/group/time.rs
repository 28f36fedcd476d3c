//! The clock from which a leader takes the timestamps of log entries.
//!
//! Timestamps never decrease, so with a plain wall clock one timestamp far in the future would stop time until then.
//! This clock instead keeps running from the last timestamp. It follows the median of the voters' wall clocks: it jumps
//! forwards if it is behind, and runs a little slow if it is ahead.

use sunstar_base::WallTime;
use sunstar_raft::hosting::lower_middle;

use super::lane::Lane;
use super::replica::Replica;
use crate::protocol::context::Context;

impl Replica {
    /// Updates the clock that timestamps the group's log entries, and returns its time.
    pub(super) fn log_time(&mut self, context: &Context) -> WallTime {
        let last =
            self.lanes.iter().map(|lane| lane.raft.last_timestamp()).max().unwrap_or_default();
        self.clock.observe(context.now, last);
        // Only a leader syncs the clock for entry timestamps with the voters' wall clocks. A follower may lack their
        // readings, and would then adopt a wrong time and keep it.
        if context.now >= self.clock_sync_at && self.lanes.iter().any(Lane::is_leader) {
            let voters = &self.lanes[0].raft.configuration().voters;
            let mut others = voters.iter().copied().filter(|&node| node != context.node());
            let dates =
                others.clone().filter_map(|node| context.peers.wall_time(context.now, node));
            let median = lower_middle(dates.chain([context.wall_time]).collect());
            let has_contact =
                others.clone().next().is_none() || others.any(|node| context.peers.is_up(node));
            if let Some(date) = median.filter(|_| has_contact) {
                self.clock.approach(context.now, date);
                self.clock_sync_at = context.now + context.heartbeat_interval;
            }
        }
        self.clock.read(context.now)
    }

    pub(super) fn next_timestamp(&mut self, context: &Context, at: usize) -> WallTime {
        let time = self.log_time(context);
        self.merge.stamp(time, self.lanes[at].raft.last_timestamp())
    }
}
