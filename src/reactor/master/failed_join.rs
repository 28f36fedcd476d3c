//! Undoes the join of a node that never came to vote, as after a mistyped address.
//!
//! The map makes the second or third node a member of every group at once, and a drain may not reduce a group's
//! members. But a node without a vote adds no fault tolerance, so the leader takes it out of the groups first.

use sunstar_base::{NodeId, Time};
use sunstar_placement::{Action, Command, GroupInfo, Master, PlacementStep, Refusal};

use super::arranging::try_propose_command;
use crate::core::CoreState;
use crate::host::Host;
use crate::state::ReplicaIndex;

/// Prepares the drain of `node`, if it is down, votes nowhere, and no other node can take its place.
pub(super) fn withdraw_if_voteless(host: &mut Host, now: Time, i: ReplicaIndex, node: NodeId) {
    let Some(master) = host.replicas[i].shard_master.master.as_deref() else { return };
    let core = &host.core;
    if core.is_reachable(node) || master.map().all_groups().any(|it| may_vote(core, it, node)) {
        return;
    }
    let (withdrawal, drain) = (withdrawal(master, node), Command::Drain(node));
    let mut trial = master.clone();
    let mut apply = |command| trial.apply(command, core.config.clock(now));
    let is_needed = matches!(apply(&drain), Err(Refusal::TooFewNodes { .. }));
    if is_needed && apply(&withdrawal).is_ok() && apply(&drain).is_ok() {
        try_propose_command(host, now, i, &withdrawal);
    }
}

fn may_vote(core: &CoreState, group: &GroupInfo, node: NodeId) -> bool {
    let announced = core.group_directory.find_announced(group.id);
    announced.is_none_or(|it| it.configuration.is_voter(node))
}

fn withdrawal(master: &Master, node: NodeId) -> Command {
    let map = master.map();
    let groups = map.all_groups().filter(|it| it.id.lane() == 0 && it.members.contains(&node));
    let others =
        |group: &GroupInfo| group.members.iter().copied().filter(|&it| it != node).collect();
    let groups = groups.map(|it| (it.id, others(it))).collect();
    Command::Take(PlacementStep {
        epoch: map.epoch,
        reason: format!("{node} is to be drained, and has no vote: take it out of its groups"),
        action: Action::Place { groups, lost_nodes: Vec::new() },
    })
}
