//! Handles nodes that return with a new disk (a new incarnation): whose responses count, and how members are replaced.
//!
//! `raft::replacement` has the safety argument. This module enforces that the sender of a vote or acknowledgement is
//! the incarnation that the group's members name, or, where they name none, the only one that was ever known of its
//! node.
//!
//! An administrator or the shard master begins a replacement while the node is refused. Whatever becomes of them, and
//! whichever disk the node has in the end, a leader that reaches a member as another incarnation than its group expects
//! admits that incarnation ([`member_with_new_incarnation`]). That undoes a replacement whose old disk has returned, and finishes
//! one that has missed a group.

use sunstar_base::{Incarnation, NodeId, Time, is_majority};
use sunstar_raft::{Configuration, Message};

use crate::core::CoreState;
use crate::host::Host;
use crate::messages::admin::{GroupError, GroupRefusal, new_refusal, reconfigure_refusal};
use crate::state::ReplicaIndex;

/// Whether to deliver a Raft message to the replica at `i`. Votes and acknowledgements are accepted only if the sender
/// has the expected incarnation (data directory ID).
pub(crate) fn accepts_sender(host: &Host, i: ReplicaIndex, message: &Message) -> bool {
    let configuration = host.replicas[i].raft.configuration();
    !message.body.is_counted() || host.core.peers.trusts_incarnation(configuration, message.from)
}

/// Finds a member whose disk ID (incarnation) differs from the one in `members`, and should replace that one.
///
/// For a voter, the new disk must have been admitted as a replacement. It is not enough that this node accepts it: a
/// new node trusts the first disk that it sees of a peer, even a blank one that all other nodes refuse.
pub(super) fn member_with_new_incarnation(
    core: &CoreState,
    members: &Configuration,
) -> Option<(NodeId, Incarnation)> {
    members.voters.iter().chain(&members.learners).find_map(|&node| {
        let incarnation = core.peers.unexpected_incarnation(members, node)?;
        let was_let_in = core.peers.last_incarnation(node).is_some_and(|(_, first)| !first);
        (was_let_in || !members.is_voter(node)).then_some((node, incarnation))
    })
}

pub(super) fn replace_incarnation(
    host: &mut Host,
    now: Time,
    i: ReplicaIndex,
    node: NodeId,
    incarnation: Incarnation,
) -> Result<(), GroupRefusal> {
    check_replaceable(host, i, node, incarnation)?;
    let wall = host.log_time(i, now);
    let replica = host.schedule_replica(i);
    let output = &mut replica.raft_output;
    let replaced = replica.raft.replace_member(now, wall, (node, incarnation), output);
    replaced.map(|_| ()).map_err(|error| reconfigure_refusal(&error))
}

fn check_replaceable(
    host: &Host,
    i: ReplicaIndex,
    node: NodeId,
    incarnation: Incarnation,
) -> Result<(), GroupRefusal> {
    let group = host.replicas[i].group;
    if host.core.map.node(node).is_none() {
        return Err(new_refusal(GroupError::UnknownNode, format!("there is no {node}")));
    }
    if node == host.core.config.node {
        let message = format!("{node} leads {group}, with the disk it has");
        return Err(new_refusal(GroupError::NodeUp, message));
    }
    if !host.replicas[i].raft.configuration().is_member(node) {
        let message = format!("{node} does not belong to {group}");
        return Err(new_refusal(GroupError::NotAMember, message));
    }
    let known = host.core.peers.last_incarnation(node).filter(|_| host.core.peers.is_up(node));
    match known {
        Some((old, _)) if old != incarnation => {
            Err(new_refusal(GroupError::NodeUp, format!("{node} is up as incarnation {old}")))
        }
        _ => check_majority_without(&host.core, host.replicas[i].raft.configuration(), node),
    }
}

/// Checks that the voters that are up have a majority without `node`. Once the change is in the
/// log, the old disk counts no longer even if it returns. So a change that cannot be committed
/// would stop a group that the old disk could have kept going.
fn check_majority_without(
    core: &CoreState,
    members: &Configuration,
    node: NodeId,
) -> Result<(), GroupRefusal> {
    let is_trusted = |it| core.peers.is_up(it) && core.peers.trusts_incarnation(members, it);
    let answers = |it| it == core.config.node || it != node && is_trusted(it);
    if !members.voters.contains(&node) || is_majority(&members.voters, answers) {
        return Ok(());
    }
    let message = format!("the voters that are up have no majority without {node}");
    let remedy = format!("start the other voters, or start {node} on its old data directory");
    Err(new_refusal(GroupError::NodeDown, message).with_remedy(remedy))
}

/// Records each new member's current incarnation in `target`, so that only that incarnation is admitted.
pub(super) fn record_incarnations(host: &Host, i: ReplicaIndex, target: &mut Configuration) {
    let (current, core) = (host.replicas[i].raft.configuration(), &host.core);
    let incarnation_of = |it| {
        if current.is_member(it) { current.incarnation_of(it) } else { core.incarnation_of(it) }
    };
    let incarnations = target.members().filter_map(|node| Some((node, incarnation_of(node)?)));
    target.incarnations = incarnations.collect();
}
