//! How a group's leader carries out an administrator's operation.

use sunstar_base::{GroupId, NodeId, Time};
use sunstar_placement::{Command, META};
use sunstar_raft::{Configuration, TransferError};

use super::replacement::{record_incarnations, replace_incarnation};
use crate::core::CoreState;
use crate::host::Host;
use crate::messages::admin::{
    GroupAnswer, GroupError, GroupMembers, GroupOperation, GroupRefusal, MemberProgress,
    new_refusal, reconfigure_refusal,
};
use crate::movement::SlotMover;
use crate::state::ReplicaIndex;

/// Carries out an administrator's operation on a group, if its leader is here.
pub(crate) fn execute_operation(
    host: &mut Host,
    movement: &mut SlotMover,
    now: Time,
    group: GroupId,
    operation: &GroupOperation,
) -> GroupAnswer {
    let leads = |&i: &ReplicaIndex| host.replicas[i].is_leader();
    let Some(i) = host.index_of(group).filter(leads) else {
        let message = format!("{} does not lead {group}", host.core.config.node);
        return Err(new_refusal(GroupError::NoLeader, message));
    };
    match operation {
        GroupOperation::Members {} => {}
        GroupOperation::Transfer { node } => {
            hand_over(host, now, i, *node)?;
            // Make the new leader the map's preferred leader. Otherwise leadership would soon be transferred back.
            let command = Command::SetLeader { group, leader: *node };
            movement.report_manual_group_change(host, now, group, &command);
        }
        GroupOperation::Replace { node, incarnation } => {
            replace_incarnation(host, now, i, *node, *incarnation)?;
        }
        change => {
            let current = host.replicas[i].raft.configuration();
            let mut target = target_configuration(group, current, change)?;
            record_incarnations(host, i, &mut target);
            check_manual_member_change(group, current, &target)?;
            change_members(host, now, i, &target)?;
        }
    }
    Ok(describe_members(host, i))
}

fn hand_over(host: &mut Host, now: Time, i: ReplicaIndex, to: NodeId) -> Result<(), GroupRefusal> {
    if to == host.core.config.node {
        return Ok(());
    }
    check_reachable(&host.core, to, false)?;
    let replica = host.schedule_replica(i);
    replica.raft.transfer(now, to, &mut replica.raft_output).map_err(|error| {
        let reason = match error {
            TransferError::NotLeader { .. } => GroupError::NoLeader,
            TransferError::NotAnotherVoter => GroupError::NotAVoter,
            TransferError::UnderWay { .. } => GroupError::UnderWay,
        };
        new_refusal(reason, format!("{to} cannot lead: {error}"))
    })
}

pub(super) fn change_members(
    host: &mut Host,
    now: Time,
    i: ReplicaIndex,
    target: &Configuration,
) -> Result<(), GroupRefusal> {
    let current = host.replicas[i].raft.configuration();
    let new: Vec<NodeId> = target.members().filter(|&node| !current.is_member(node)).collect();
    // A multi-leader group can drop a draining node only once all of its Raft logs have the same members. So its extra
    // logs must be allowed to add that node first.
    let is_lane = host.replicas[i].group.lane() > 0;
    new.into_iter().try_for_each(|node| check_reachable(&host.core, node, is_lane))?;
    let wall = host.log_time(i, now);
    let replica = host.schedule_replica(i);
    let changed = replica.raft.change_members(now, wall, target, &mut replica.raft_output);
    changed.map(|_| ()).map_err(|error| reconfigure_refusal(&error))
}

fn check_reachable(
    core: &CoreState,
    node: NodeId,
    may_be_draining: bool,
) -> Result<(), GroupRefusal> {
    if core.map.node(node).is_none() {
        return Err(new_refusal(GroupError::UnknownNode, format!("there is no {node}")));
    }
    if !may_be_draining && core.map.draining.contains(&node) {
        let message = format!("{node} is to hold nothing");
        let remedy = "`sunstar ctl undrain` lets it hold and lead groups again";
        return Err(new_refusal(GroupError::Refused, message).with_remedy(remedy));
    }
    if !core.is_reachable(node) {
        return Err(new_refusal(GroupError::NodeDown, format!("{node} cannot be reached")));
    }
    Ok(())
}

pub(crate) fn describe_members(host: &Host, i: ReplicaIndex) -> GroupMembers {
    let replica = &host.replicas[i];
    let (raft, own) = (&replica.raft, host.core.config.node);
    let (configuration, last_index) = (raft.configuration().clone(), raft.last_index());
    let progress = |node| {
        let match_index =
            if node == own { last_index } else { raft.match_index(node).unwrap_or_default() };
        let lag = last_index.0.saturating_sub(match_index.0);
        MemberProgress { node, up: host.core.is_reachable(node), match_index, lag }
    };
    GroupMembers {
        group: replica.group,
        leader: own,
        term: raft.term(),
        last_index,
        commit_index: raft.commit_index(),
        committed: raft.is_configuration_committed(),
        incarnations: configuration.incarnations.iter().copied().collect(),
        replicas: configuration.members().map(progress).collect(),
        voters: configuration.voters,
        outgoing: configuration.outgoing,
        learners: configuration.learners,
        voters_next: configuration.voters_next,
        restore_marker_database: replica.machine.restore_marker_database(),
    }
}

/// The configuration that an operation leads to from the one in force.
fn target_configuration(
    group: GroupId,
    current: &Configuration,
    operation: &GroupOperation,
) -> Result<Configuration, GroupRefusal> {
    let mut target = current.without_staging();
    match *operation {
        GroupOperation::Members {}
        | GroupOperation::Transfer { .. }
        | GroupOperation::Replace { .. } => {}
        GroupOperation::Add { node, .. } if target.voters.contains(&node) => {
            let message = format!("{node} votes in {group} already");
            return Err(new_refusal(GroupError::NoChange, message));
        }
        GroupOperation::Add { node, learner: true } => insert_sorted(&mut target.learners, node),
        GroupOperation::Promote { node } if !target.learners.contains(&node) => {
            let message = format!("{node} is no learner of {group}");
            return Err(new_refusal(GroupError::NotALearner, message));
        }
        GroupOperation::Add { node, .. } | GroupOperation::Promote { node } => {
            target.learners.retain(|&learner| learner != node);
            insert_sorted(&mut target.voters, node);
        }
        GroupOperation::Remove { node } if !current.is_member(node) => {
            let message = format!("{node} does not belong to {group}");
            return Err(new_refusal(GroupError::NotAMember, message));
        }
        GroupOperation::Remove { node } => {
            target.learners.retain(|&learner| learner != node);
            target.voters.retain(|&voter| voter != node);
        }
        GroupOperation::Set { ref voters } => target = with_voters(current, voters),
    }
    if target.voters.is_empty() {
        return Err(new_refusal(GroupError::LastVoter, format!("nobody would vote in {group}")));
    }
    Ok(target)
}

pub(super) fn with_voters(current: &Configuration, voters: &[NodeId]) -> Configuration {
    let mut target = current.without_staging();
    target.voters.clear();
    for &voter in voters {
        insert_sorted(&mut target.voters, voter);
    }
    // Remove learners that become voters, and those that were added only for a promotion that is now cancelled.
    let staged = &current.voters_next;
    target.learners.retain(|it| !voters.contains(it) && !staged.contains(it));
    target
}

/// Checks that an administrator may make this membership change. The voters of the meta group (0) are set only by the
/// shard map, and a multi-leader group's extra Raft logs always have the same members as the group.
fn check_manual_member_change(
    group: GroupId,
    current: &Configuration,
    target: &Configuration,
) -> Result<(), GroupRefusal> {
    let base = group.base();
    if group != base {
        let message = format!("{group} is a lane of {base}, and is where {base} is");
        let remedy = format!("change the members of {base}");
        return Err(new_refusal(GroupError::Refused, message).with_remedy(remedy));
    }
    if group != META || current.voters == target.voters {
        return Ok(());
    }
    let message = format!("{META} keeps the shard map, which itself says who holds {META}");
    let remedy = "to have it leave a node: `sunstar ctl drain`";
    Err(new_refusal(GroupError::Refused, message).with_remedy(remedy))
}

fn insert_sorted(list: &mut Vec<NodeId>, node: NodeId) {
    if let Err(at) = list.binary_search(&node) {
        list.insert(at, node);
    }
}
