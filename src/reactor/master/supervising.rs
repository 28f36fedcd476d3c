//! Gives the nodes' states to the supervisor, and logs the steps that it wants.

use std::collections::BTreeSet;

use sunstar_base::{GroupId, NodeId, Time, WallTime};
use sunstar_placement::{Action, Command, META, Master, NodeState, Outlook, PolicyChange, Step};

use super::Placement;
use super::arranging::maybe_propose;
use super::checks::incarnations;
use super::leader::Leader;
use crate::host::Host;

impl Placement {
    /// Takes a node's state on the leader of group 0, and returns what that node is to know.
    pub(super) fn state_reported(
        &mut self,
        host: &mut Host,
        now: Time,
        i: usize,
        (node, state): (NodeId, NodeState),
    ) -> Option<Outlook> {
        let time = (now, host.replicas[i].log_time(&host.core, now));
        let (own, replica) = (host.core.config.node, &host.replicas[i]);
        let is_ready =
            replica.machine.version().has_policy() && replica.shard_master.founding.is_none();
        let master = replica.shard_master.master.as_deref().filter(|_| is_ready)?;
        self.leader.supervisor.report(now, node, state);
        if self.leader.supervisor.is_due(now) {
            let settled = self.leader.settled(master);
            let mut command = self.leader.supervisor.review(time, (master, own), &settled);
            if let Some(Command::Take(Step {
                action: Action::AddGroup { incarnations: named, .. },
                ..
            })) = &mut command
            {
                *named = incarnations(master.latest(), &host.core.config, &host.core.peers);
            }
            if let Some(command) = command
                && maybe_propose(host, now, i, &command)
                && let Command::Take(Step { why, .. }) = command
            {
                tracing::info!(why, "the cluster takes a step");
            }
        }
        Some(self.leader.supervisor.answer(node, own))
    }
}

impl Leader {
    /// What the supervisor makes of things now, for an operator.
    pub(super) fn outlook(&self, host: &Host, time: (Time, WallTime), i: usize) -> Option<Outlook> {
        let replica = &host.replicas[i];
        let has_policy = replica.machine.version().has_policy();
        let master = replica.shard_master.master.as_deref().filter(|_| has_policy)?;
        Some(self.supervisor.look(time, (master, host.core.config.node), &self.settled(master)))
    }

    /// Group 0 reports no progress. It is small, and soon has its members.
    fn settled(&self, master: &Master) -> BTreeSet<GroupId> {
        let groups = master.latest().groups.iter().filter(|info| {
            self.progress.get(&info.id).is_some_and(|at| at.members_epoch >= info.members_epoch)
        });
        groups.map(|info| info.id).chain([META]).collect()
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
