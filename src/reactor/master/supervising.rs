//! Passes the nodes' status reports to the supervisor, and proposes its repair and balancing steps.

use sunstar_base::{NodeId, Time, WallTime};
use sunstar_placement::{
    Command, META, NodeState, PlacementStep, PlanStatus, PolicyChange, Supervisor,
};

use super::ShardMasterService;
use super::arranging::try_propose_command;
use super::checks::known_incarnations;
use super::leader::{MasterLeader, build_supervisor_view};
use crate::host::Host;
use crate::state::ReplicaIndex;

impl ShardMasterService {
    /// Records at startup that this node will send status reports. `balances`: a cluster that it creates auto-balances.
    ///
    /// Without this notice, shard map changes would skip their safety checks until the first report arrives.
    pub(crate) fn enable_supervision(&mut self, balances: bool) {
        (self.sends_reports, self.auto_balance_at_bootstrap) = (true, Some(balances));
    }

    /// On group 0's leader: records a node's status report, and returns the supervisor's response.
    pub(super) fn handle_state_report(
        &mut self,
        host: &mut Host,
        now: Time,
        i: ReplicaIndex,
        node: NodeId,
        state: NodeState,
    ) -> Option<PlanStatus> {
        let replica = &host.replicas[i];
        let is_ready = !replica.awaits_upgrade() && replica.shard_master.initial_policy.is_none();
        let master = replica.shard_master.master.as_deref().filter(|_| is_ready)?;
        self.leader.supervisor.record_report(now, master.map(), node, state);
        self.plan_repair_or_rebalance(host, now);
        Some(self.leader.supervisor.respond(node, host.core.config.node))
    }

    /// Runs the supervisor's review of node status reports if due, and proposes its repair or balancing step.
    pub(crate) fn plan_repair_or_rebalance(&mut self, host: &mut Host, now: Time) {
        if self.leader.supervisor.replan_due_at().is_none_or(|at| now < at) {
            return;
        }
        let leads = |&i: &ReplicaIndex| {
            host.replicas[i].is_trusted_leader() && host.replicas[i].shard_master.master.is_some()
        };
        let Some(i) = host.index_of(META).filter(leads) else {
            self.leader.supervisor = Supervisor::default();
            return;
        };
        let (wall, replica) = (host.replicas[i].log_time(&host.core, now), &host.replicas[i]);
        let master = replica.shard_master.master.as_deref().expect("checked above");
        let settled = &self.leader.groups_matching_map(master.map());
        let view = build_supervisor_view(host, master, settled);
        let Some(mut command) = self.leader.supervisor.replan(now, wall, view) else { return };
        command.set_node_incarnations(&known_incarnations(master.map(), &host.core));
        if try_propose_command(host, now, i, &command)
            && let Command::Take(PlacementStep { reason: why, .. }) = command.without_amendment()
        {
            tracing::info!(why, "the cluster takes a step");
        }
    }
}

impl MasterLeader {
    /// The supervisor's present view of the cluster and its next step, for an operator.
    pub(super) fn plan_status(
        &self,
        host: &Host,
        now: Time,
        wall: WallTime,
        i: ReplicaIndex,
    ) -> Option<PlanStatus> {
        let replica = &host.replicas[i];
        let master =
            replica.shard_master.master.as_deref().filter(|_| !replica.awaits_upgrade())?;
        let settled = &self.groups_matching_map(master.map());
        Some(self.supervisor.status(now, wall, build_supervisor_view(host, master, settled)))
    }
}

/// Whether this core hosts a shard master that lacks its first map, its first layout or its first settings.
#[inline]
pub(crate) fn is_founding(host: &Host) -> bool {
    host.index_of(META).is_some_and(|i| {
        let state = &host.replicas[i].shard_master;
        state.master.is_none() || state.should_gather_slots || state.initial_policy.is_some()
    })
}

/// Proposes a new cluster's initial repair and balancing settings, once its cluster version supports them.
pub(crate) fn supervise_new_cluster(host: &mut Host, now: Time) {
    if let Some(i) = host.index_of(META)
        && let Some(settings) = host.replicas[i].shard_master.initial_policy.clone()
    {
        let change = PolicyChange { settings, ..PolicyChange::default() };
        try_propose_command(host, now, i, &Command::SetPolicy(change));
    }
}
