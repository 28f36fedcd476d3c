//! The time with which a leader stamps entries.
//!
//! Stamps never fall, so one stamp from a wrong date would stop a clock that only reads the date. This one counts on from
//! the last stamp. It follows the median of the voters' dates: forwards at once, and backwards by running a little slow.

use sunstar_base::WallTime;
use sunstar_raft::hosting::lower_middle;

use super::lane::Lane;
use super::replica::Replica;
use crate::protocol::context::Context;

impl Replica {
    /// Brings the group's clock up to date, and reads it.
    pub(super) fn time(&mut self, context: &Context) -> WallTime {
        let last =
            self.lanes.iter().map(|lane| lane.raft.last_timestamp()).max().unwrap_or_default();
        self.clock.observe(context.now, last);
        // A follower may not have heard the other dates yet, and would keep its own until it leads.
        if context.now >= self.date_at && self.lanes.iter().any(Lane::is_leader) {
            let voters = &self.lanes[0].raft.configuration().voters;
            let mut others = voters.iter().copied().filter(|&node| node != context.node());
            let dates = others.clone().filter_map(|node| context.peers.date(context.now, node));
            let median = lower_middle(dates.chain([context.wall]).collect());
            let is_heard =
                others.clone().next().is_none() || others.any(|node| context.peers.is_up(node));
            if let Some(date) = median.filter(|_| is_heard) {
                self.clock.approach(context.now, date);
                self.date_at = context.now + context.heartbeat_interval;
            }
        }
        self.clock.read(context.now)
    }

    /// The stamp for the next entry of a lane.
    pub(super) fn stamp(&mut self, context: &Context, at: usize) -> WallTime {
        let time = self.time(context);
        self.merge.stamp(time, self.lanes[at].raft.last_timestamp())
    }
}
