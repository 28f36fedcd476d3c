//! Gives the nodes' states to the supervisor, and logs the steps that it wants.

use sunstar_base::{NodeId, Time, WallTime};
use sunstar_placement::{Command, META, NodeState, Outlook, PolicyChange, Step, Supervisor};

use super::Placement;
use super::arranging::maybe_propose;
use super::checks::incarnations;
use super::leader::{Leader, seat_of};
use crate::host::Host;

impl Placement {
    /// Notes at a start that this node is going to report, and whether a cluster that it founds is to balance.
    ///
    /// Otherwise changes of the map would pass unchecked until the first report.
    pub(crate) fn expect_supervision(&mut self, balances: bool) {
        (self.reports, self.balances) = (true, Some(balances));
    }

    /// Takes a node's state on the leader of group 0, and returns what that node is to know.
    pub(super) fn state_reported(
        &mut self,
        host: &mut Host,
        now: Time,
        i: usize,
        node: NodeId,
        state: NodeState,
    ) -> Option<Outlook> {
        let replica = &host.replicas[i];
        let is_ready =
            replica.machine.rules().has_policy() && replica.shard_master.founding.is_none();
        let master = replica.shard_master.master.as_deref().filter(|_| is_ready)?;
        self.leader.supervisor.report(now, master.latest(), node, state);
        self.supervise(host, now);
        Some(self.leader.supervisor.answer(node, host.core.config.node))
    }

    /// Has the supervisor review the reports if that is due, and proposes the step that it wants.
    pub(crate) fn supervise(&mut self, host: &mut Host, now: Time) {
        if self.leader.supervisor.due_at().is_none_or(|at| now < at) {
            return;
        }
        let leads = |&i: &usize| {
            host.replicas[i].governs() && host.replicas[i].shard_master.master.is_some()
        };
        let Some(i) = host.position(META).filter(leads) else {
            self.leader.supervisor = Supervisor::default();
            return;
        };
        let (wall, replica) = (host.replicas[i].log_time(&host.core, now), &host.replicas[i]);
        let master = replica.shard_master.master.as_deref().expect("checked above");
        let settled = &self.leader.settled(master.latest());
        let seat = seat_of(host, i, master, settled);
        let Some(mut command) = self.leader.supervisor.review(now, wall, seat) else { return };
        command.name_founders(&incarnations(master.latest(), &host.core.config, &host.core.peers));
        if maybe_propose(host, now, i, &command)
            && let Command::Take(Step { why, .. }) = command.plain()
        {
            tracing::info!(why, "the cluster takes a step");
        }
    }
}

impl Leader {
    /// The supervisor's present view of the cluster and its next step, for an operator.
    pub(super) fn outlook(
        &self,
        host: &Host,
        now: Time,
        wall: WallTime,
        i: usize,
    ) -> Option<Outlook> {
        let replica = &host.replicas[i];
        let has_policy = replica.machine.rules().has_policy();
        let master = replica.shard_master.master.as_deref().filter(|_| has_policy)?;
        let settled = &self.settled(master.latest());
        Some(self.supervisor.look(now, wall, seat_of(host, i, master, settled)))
    }
}

/// Gives a new cluster the policy that its founder has asked for, as soon as the cluster's version allows it.
pub(crate) fn supervise_new_cluster(host: &mut Host, now: Time) {
    if let Some(i) = host.position(META)
        && let Some(choices) = host.replicas[i].shard_master.founding.clone()
    {
        let change = PolicyChange { choices, ..PolicyChange::default() };
        maybe_propose(host, now, i, &Command::SetPolicy(change));
    }
}
