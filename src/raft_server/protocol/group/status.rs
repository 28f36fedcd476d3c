//! A replica's status and metrics.

use std::collections::BTreeSet;

use sunstar_base::NodeId;

use super::lane::Lane;
use super::replica::Replica;
use crate::api::metrics::{FollowerMetrics, Metrics};
use crate::api::status::{Phase, Status};
use crate::protocol::context::Context;

impl Replica {
    pub(super) fn status(&self, context: &Context) -> Status {
        let members = self.newest_membership().members.clone();
        let configurations = self.lanes.iter().map(|lane| lane.raft.configuration());
        let voters: BTreeSet<NodeId> =
            configurations.flat_map(|it| it.voters.iter().chain(&it.outgoing)).copied().collect();
        let nodes = members.all().map(|(node, _)| node);
        Status {
            node: context.node(),
            group: self.id,
            phase: self.phase(),
            voters: voters.into_iter().collect(),
            is_changing: !self.members_converged(),
            unreachable: nodes.filter(|&node| !self.can_reach(context, node)).collect(),
            members,
            lanes: self.lanes.iter().map(Lane::status).collect(),
            applied: self.applied_count,
            snapshot: self.snapshots.stored_snapshot.header.commands,
        }
    }

    pub(super) fn phase(&self) -> Phase {
        let is_in_doubt = self.lanes.iter().any(|lane| lane.raft.doubt().is_some());
        match (self.steering.is_removed(), is_in_doubt || self.awaits_founders()) {
            (true, _) => Phase::Removed,
            (false, true) => Phase::CatchingUp,
            (false, false) => Phase::Serving,
        }
    }

    pub(super) fn metrics(&self, context: &Context) -> Metrics {
        let mut followers = Vec::new();
        for lane in &self.lanes {
            for node in lane.raft.configuration().members().filter(|&node| node != context.node()) {
                followers.extend(lane.raft.lag(node).map(|lag| FollowerMetrics {
                    lane: lane.number,
                    node,
                    lag,
                    is_reachable: self.can_reach(context, node),
                    is_fetching:
                        self.snapshots.outgoing.get(&node).is_some_and(|it| !it.is_complete()),
                }));
            }
        }
        let counts = &self.snapshots.counts;
        Metrics {
            applied: self.applied_count,
            unapplied_entries: self.merge.waiting() as u64,
            log_bytes: self.lanes.iter().map(|lane| lane.raft.entries_bytes() as u64).sum(),
            leader_changes: self.lanes.iter().map(|lane| lane.leader_changes).sum(),
            snapshots_taken: counts.taken,
            snapshots_sent: counts.sent,
            snapshots_installed: counts.installed,
            snapshots_failed: counts.failed,
            followers,
            ..Metrics::default()
        }
    }
}
