//! Which of a node's replicas decide whether it is ready.
//!
//! If all nodes are ready, any one of them may stop. So a node is not ready while a group lacks its vote
//! ([`groups_lacking_vote`]), or while one of its replicas has no leader.
//!
//! No client needs a group without slots, so such a group may lack a leader. Otherwise the loss of
//! two empty spares would take every node out of service. Nor does a replica count that only awaits its deletion: leaders
//! no longer contact it.
//!
//! A running node that is given a further replica stays ready, as long as that group has three voters without it. A node
//! without replicas must reach a member of `g0`.

use std::cell::LazyCell;

use sunstar_base::{GroupId, NodeId, SLOT_COUNT, is_majority};
use sunstar_placement::{GroupInfo, META, ShardMap};

use super::GroupStatus;
use crate::host::Host;
use crate::replica::Replica;

/// The fewest voters with which a group survives the loss of one.
const TOLERANT_VOTERS_MIN: usize = 3;

/// Returns the groups of this core that rely on this node, although it does not count in their quorums.
pub(crate) fn groups_lacking_vote(host: &Host) -> Vec<GroupId> {
    let core = &host.core;
    let owners = LazyCell::new(|| core.map.owning_groups());
    // A group without slots may have lost its majority, and would then never take this node in.
    let is_awaited = |info: &GroupInfo| {
        let is_led = match host.index_of(info.id) {
            Some(i) => host.replicas[i].raft.leader().is_some(),
            None => info.members.iter().all(|&node| core.is_reachable(node)),
        };
        is_led || info.id == META || owners.binary_search(&info.id.base()).is_ok()
    };
    let own = core.map.all_groups().filter(|it| core.config.is_home_of(it.id));
    own.filter(|it| lacks_vote(host, it) && is_awaited(it)).map(|it| it.id).collect()
}

/// Whether a group relies on this node, which does not count in its quorum.
///
/// A running node that is given a further replica stays ready while the former voters suffice. Otherwise a rebalance
/// would take all nodes out of service at once.
fn lacks_vote(host: &Host, info: &GroupInfo) -> bool {
    let config = &host.core.config;
    let is_assigned = |info: &GroupInfo| info.members.contains(&config.node);
    let Some(known) = host.core.group_directory.find(info.id).filter(|_| is_assigned(info)) else {
        return false;
    };
    let members = &known.configuration;
    // Until a joint configuration ends, the outgoing voters need a majority of their own.
    let voters = if members.is_joint() { &members.outgoing } else { &members.voters };
    let is_whole = host.index_of(info.id).is_some_and(|i| host.replicas[i].is_whole());
    let has_started_with_it = config.shard_map.group(info.id).is_some_and(is_assigned);
    if voters.contains(&config.node) {
        !is_whole && (has_started_with_it || known.has_had_leader())
    } else if has_started_with_it {
        !is_whole || voters.len() < info.members.len()
    } else {
        voters.len() < info.members.len().min(TOLERANT_VOTERS_MIN)
    }
}

impl Replica {
    /// Whether the replica has lost nothing, and can follow its leader's log.
    fn is_whole(&self) -> bool {
        self.raft.doubt().is_none()
            && !self.incoming_snapshot.is_active()
            && (self.is_leader() || self.catching_up.knows_target_index())
    }
}

/// Filters the `replicas` of `node` down to those that affect readiness, dropping leaderless ones that no client needs.
///
/// `is_up` returns whether a node is reachable or is this node.
pub fn readiness_replicas<'a>(
    map: &ShardMap,
    node: NodeId,
    mut replicas: Vec<&'a GroupStatus>,
    is_up: &dyn Fn(NodeId) -> bool,
) -> Vec<&'a GroupStatus> {
    replicas.retain(|it| it.is_assigned_to(node, map));
    if replicas.iter().all(|it| it.leader.is_some()) {
        return replicas;
    }
    let owners = map.owning_groups();
    let is_owner = |group: GroupId| owners.binary_search(&group).is_ok();
    let reaches_keys =
        owners.iter().filter_map(|&it| map.group(it)).any(|it| is_majority(&it.members, is_up));
    // If no slot-owning group has a reachable majority, let all replicas decide readiness. A spare node hosts only
    // groups without slots, so ignoring those would hide that it is partitioned.
    if !reaches_keys {
        return replicas;
    }
    let is_settled =
        |it: &&&GroupStatus| is_owner(it.group) && it.epoch >= map.epoch && it.leaving == 0;
    let arrived: u32 = replicas.iter().filter(is_settled).map(|it| it.slots).sum();
    // A restarted replica without a leader is stuck at its snapshot, and may list slots that moved away long ago.
    let is_source = |it: &&&GroupStatus| {
        arrived < SLOT_COUNT.into() && it.catching_up == 0 && (it.slots > 0 || it.leaving > 0)
    };
    let sources: Vec<GroupId> = replicas.iter().filter(is_source).map(|it| it.group).collect();
    replicas.retain(|it| {
        let group = it.group.base();
        it.leader.is_some() || group == META || is_owner(group) || sources.contains(&group)
    });
    replicas
}
