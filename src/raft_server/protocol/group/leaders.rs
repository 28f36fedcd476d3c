//! Decides when a lane's leader transfers leadership, and to which node.
//!
//! The reasons, by priority: the server is stopping, its disk or state machine lags, it has a broken link, or it is not
//! the preferred leader.

use sunstar_base::{NodeId, Time};
use sunstar_merge::Connectivity;

use super::lane::Lane;
use super::replica::Replica;
use crate::protocol::context::Context;

/// The most entries by which the preferred leader may lag and still take over. Proposals wait while it catches up.
const TRANSFER_LAG_ENTRIES_MAX: u64 = 64;

impl Replica {
    pub(super) fn move_leader(&mut self, context: &Context, at: usize) {
        let Some(successor) = self.transfer_target(context, &self.lanes[at]) else { return };
        let lane = &mut self.lanes[at];
        if lane.is_stopping {
            lane.began_handover |=
                lane.raft.transfer(context.now, successor, &mut lane.output).is_ok();
        } else if context.now >= lane.leader_transfer_at {
            let is_ready =
                lane.raft.lag(successor).is_some_and(|lag| lag <= TRANSFER_LAG_ENTRIES_MAX);
            let has_begun =
                is_ready && lane.raft.transfer(context.now, successor, &mut lane.output).is_ok();
            // Back off for a long time, because a failed transfer blocks proposals for an election timeout.
            lane.leader_transfer_at = if has_begun {
                context.after_election_timeouts(10)
            } else {
                context.now + context.heartbeat_interval
            };
        }
    }

    pub(super) fn leader_transfer_deadlines(
        &self,
        context: &Context,
    ) -> impl Iterator<Item = Time> {
        let is_due =
            move |lane: &&Lane| !lane.is_stopping && self.transfer_target(context, lane).is_some();
        self.lanes.iter().filter(is_due).map(|lane| lane.leader_transfer_at)
    }

    /// Returns the node to which this server should transfer its leadership of `lane`, one of the group's Raft logs.
    fn transfer_target(&self, context: &Context, lane: &Lane) -> Option<NodeId> {
        if !lane.takes_proposals() {
            return None;
        }
        let (own, peers) = (context.node(), &context.peers);
        let is_eligible = |node| {
            self.can_reach(context, node)
                && peers.health(node).is_none_or(|it| !it.is_disk_full && !it.is_disk_slow)
        };
        if lane.is_stopping {
            let any_reachable = || lane.raft.successor(|node| self.can_reach(context, node));
            return lane.raft.successor(is_eligible).or_else(any_reachable);
        }
        // The preferred leader may be shutting down, so do not hand leadership straight back. Wait for this term's
        // first commit, which starts the delay in `leader_transfer_at`.
        if lane.committed_term != lane.raft.term() {
            return None;
        }
        let may_lead = |node| {
            node != own
                && is_eligible(node)
                && self.lanes.iter().all(|lane| lane.raft.configuration().is_incoming(node))
        };
        if context.write_queue.is_disk_full()
            || context.write_queue.is_disk_slow()
            || self.is_sync_overdue(context)
        {
            // With its disk stalled, this server cannot vote for a successor. If the others cannot elect one without
            // it, keep leading, so that at least reads still work.
            let can_elect = lane.raft.configuration().is_quorum(may_lead);
            let successor = lane.raft.successor(may_lead);
            return successor.filter(|_| can_elect || !context.write_queue.is_disk_slow());
        }
        let preferred = lane.raft.config().preferred_leader.filter(|&node| may_lead(node));
        if self.lanes.len() == 1 {
            return preferred;
        }
        let missed_by = |node| {
            if node == own {
                Some(peers.long_down_nodes())
            } else {
                peers.health(node).map(|it| &it.unreachable_peers[..])
            }
        };
        let links = Connectivity { voters: &lane.raft.configuration().voters, missed_by };
        let preferred = preferred.filter(|&node| links.broken_links(node).unwrap_or(0) == 0);
        preferred.or_else(|| links.better_leader(own, may_lead))
    }

    /// Starts a graceful stop: in each of the group's Raft logs, this server gives up leadership and stops campaigning.
    pub(super) fn begin_stop(&mut self) {
        for lane in &mut self.lanes {
            lane.is_stopping = true;
            lane.update_may_campaign();
        }
    }

    /// Whether each Raft log that this member handed over has a new leader. Until then, its vote may be needed.
    pub(super) fn is_handover_complete(&self) -> bool {
        let has_successor = |lane: &Lane| lane.raft.leader().is_some() && !lane.is_leader();
        self.lanes.iter().filter(|lane| lane.began_handover).all(has_successor)
    }
}
