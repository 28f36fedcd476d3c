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
        let members = self.newest_roster().members.clone();
        let configurations = self.lanes.iter().map(|lane| lane.raft.configuration());
        let voters: BTreeSet<NodeId> =
            configurations.flat_map(|it| it.voters.iter().chain(&it.outgoing)).copied().collect();
        let nodes = members.all().map(|(node, _)| node);
        Status {
            node: context.node(),
            group: self.id,
            phase: self.phase(),
            voters: voters.into_iter().collect(),
            is_changing: !self.has_membership_converged(),
            unreachable: nodes.filter(|&node| !self.can_reach(context, node)).collect(),
            members,
            lanes: self.lanes.iter().map(Lane::status).collect(),
            applied: self.applied_count,
            snapshot: self.snapshots.stored_snapshot.header.command_count,
        }
    }

    pub(super) fn phase(&self) -> Phase {
        let is_in_doubt = self.lanes.iter().any(|lane| lane.raft.doubt().is_some());
        match (self.membership_state.is_removed, is_in_doubt || self.awaits_founders()) {
            (true, _) => Phase::Removed,
            (false, true) => Phase::CatchingUp,
            (false, false) => Phase::Serving,
        }
    }

    pub(super) fn metrics(&self, context: &Context) -> Metrics {
        let mut followers = Vec::new();
        for lane in &self.lanes {
            for node in lane.raft.configuration().members().filter(|&node| node != context.node()) {
                let Some(lag) = lane.raft.lag(node) else { continue };
                let is_reachable = self.can_reach(context, node);
                let outgoing = self.snapshots.outgoing.get(&node);
                let is_fetching = outgoing.is_some_and(|it| !it.is_complete());
                let lane = lane.number;
                followers.push(FollowerMetrics { lane, node, lag, is_reachable, is_fetching });
            }
        }
        let counts = &self.snapshots.counts;
        Metrics {
            applied: self.applied_count,
            unapplied_entries: self.merge.waiting() as u64,
            log_bytes: self.lanes.iter().map(Lane::bytes_in_memory).sum(),
            trailing_log_bytes: self.lanes.iter().map(|lane| lane.trail.bytes()).sum(),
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
