//! The time with which a leader stamps entries.
//!
//! Timestamps never decrease, so one from a wrong wall clock would freeze a log time that only read the wall clock.
//! This clock continues from the last timestamp. It follows the median of the voters' wall clocks: forwards at once,
//! and backwards by running a little slow.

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
        // Only leaders adjust the log clock, because a follower may lack the voters' clock readings and keep a wrong time.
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
