//! The preconditions that group 0's leader checks before it proposes a command, beyond those visible in the map.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, Incarnation, NodeId, is_majority, majority_size};
use sunstar_placement::{CatalogueChange, Command, GroupInfo, META, Master, Refusal, ShardMap};

use crate::core::CoreState;
use crate::messages::admin::{GroupError, GroupRefusal, new_refusal};
use crate::messages::master::{
    GroupProgress, PlacementOperation, convert_master_refusal, to_shard_master_command,
};
use crate::replica::Replica;
use crate::state::directory::GroupDirectory;

/// The state needed to check the preconditions of a placement operation.
pub(super) struct PlacementChecks<'a> {
    /// The replica that leads group 0.
    pub meta_leader: &'a Replica,
    pub core: &'a CoreState,
    /// Each group's progress, as its leader last reported it.
    pub group_progress: &'a BTreeMap<GroupId, GroupProgress>,
    /// The groups that have neither slots nor a majority.
    pub lost_empty_groups: BTreeSet<GroupId>,
}

impl PlacementChecks<'_> {
    /// Checks an operation and returns the command to propose for it; `None` for a query.
    pub(super) fn validate_and_build_command(
        &self,
        operation: &PlacementOperation,
    ) -> Result<Option<Command>, GroupRefusal> {
        self.check_preconditions(operation)?;
        let master = self.meta_leader.shard_master.master.as_ref().expect("checked above");
        let incarnations = known_incarnations(master.map(), self.core);
        to_shard_master_command(operation, master.next_group(), &incarnations)
    }

    /// Checks the conditions of an operation that the map alone does not show.
    fn check_preconditions(&self, operation: &PlacementOperation) -> Result<(), GroupRefusal> {
        use PlacementOperation as O;
        let Some(master) = &self.meta_leader.shard_master.master else {
            return Err(new_refusal(GroupError::NotReady, "the shard master is not there yet"));
        };
        let map = master.map();
        match operation {
            O::Join { .. } => {
                self.check_log_applied()?;
                self.check_new_group_quorum(master)
            }
            O::JoinGroup { group, members, lanes } => {
                self.check_log_applied()?;
                let group = group.unwrap_or(master.next_group());
                self.check_named_join(master, group, members.as_deref(), *lanes)
            }
            O::Policy { replicas: Some(replicas), .. } if *replicas != master.policy().replicas => {
                self.check_log_applied()?;
                self.check_all_nodes_up(master)
            }
            O::RemoveNode { node } => {
                self.check_log_applied()?;
                self.check_node_drained(map, *node)
            }
            O::Forget { group } => {
                self.check_log_applied()?;
                self.check_group_emptied(map, *group)
            }
            O::Backups { change: Some(CatalogueChange::Schedule(Some(schedule))) } => master
                .catalogue()
                .check_not_inside_backup(schedule)
                .map_err(|cause| new_refusal(GroupError::Invalid, cause)),
            _ => Ok(()),
        }
    }

    /// Checks that `group` is the next new group or can return, and that it can have these members and lanes.
    fn check_named_join(
        &self,
        master: &Master,
        group: GroupId,
        members: Option<&[NodeId]>,
        lanes: Option<u16>,
    ) -> Result<(), GroupRefusal> {
        let (map, next) = (master.map(), master.next_group());
        let refuse = |reason, message: String| {
            let remedy = format!("the next new group is {next}: `sunstar ctl join {next}` adds it");
            Err(GroupRefusal { reason, message, remedy })
        };
        let lane_count = || map.lanes_of(group).count();
        match map.group(group) {
            _ if group == META || group.lane() > 0 => {
                refuse(GroupError::Invalid, format!("{group} is not a group that can own slots"))
            }
            None if group < next => {
                let message = format!("{group} was forgotten, and no ID is used twice");
                refuse(GroupError::UnknownGroup, message)
            }
            None if group > next => {
                refuse(GroupError::UnknownGroup, format!("there is no {group}"))
            }
            None if members.is_none() => self.check_new_group_quorum(master),
            Some(_) if lanes.is_some_and(|lanes| usize::from(lanes) != lane_count()) => {
                let message =
                    format!("{group} was created with --lanes {}, which is fixed", lane_count());
                refuse(GroupError::Refused, message)
            }
            Some(info) if !map.leaving.contains(&group) => {
                let are_its_own = |named: &[NodeId]| {
                    named.len() == info.members.len()
                        && info.members.iter().all(|it| named.contains(it))
                };
                if members.is_none_or(are_its_own) {
                    return Err(convert_master_refusal(&Refusal::NoChange));
                }
                let message = format!("{group} has joined already, with other members");
                let remedy = "`sunstar ctl group set` changes them";
                Err(new_refusal(GroupError::Refused, message).with_remedy(remedy))
            }
            Some(info)
                if self.lost_empty_groups.contains(&group)
                    || lacks_majority(self.core, map, info) =>
            {
                refuse(
                    GroupError::NodeDown,
                    format!("{group} cannot return while it has no majority"),
                )
            }
            _ => members.map_or(Ok(()), |members| self.check_named_members(master, members)),
        }
    }

    /// Checks the members that an operator has named. Too few would make the keys that move to them less durable.
    fn check_named_members(&self, master: &Master, members: &[NodeId]) -> Result<(), GroupRefusal> {
        let hosts = master.policy().eligible_nodes(master.map());
        let replicas = hosts.len().min(master.policy().replicas.into());
        let refuse = |reason, message: String| {
            let remedy = format!(
                "name {replicas} of the nodes that `sunstar ctl nodes` shows as serving, those that are up first"
            );
            Err(GroupRefusal { reason, message, remedy })
        };
        // Without enough nodes that are up, a group starts with a majority, as it does if no members are named.
        let is_up = |node| self.core.is_reachable(node);
        let allows_down =
            hosts.iter().filter(|&&it| is_up(it)).count() < replicas && is_majority(members, is_up);
        for (at, node) in members.iter().enumerate() {
            let (reason, trouble) = if master.map().node(*node).is_none() {
                (GroupError::UnknownNode, "is not in the cluster")
            } else if members[..at].contains(node) {
                (GroupError::Invalid, "is named twice")
            } else if !hosts.contains(node) {
                (GroupError::Refused, "is drained or replaced")
            } else if !is_up(*node) && !allows_down {
                (GroupError::NodeDown, "cannot be reached")
            } else {
                continue;
            };
            return refuse(reason, format!("{node} {trouble}"));
        }
        if members.len() != replicas {
            let message =
                format!("the number of members must be {replicas}, not {}", members.len());
            return refuse(GroupError::Invalid, message);
        }
        Ok(())
    }

    /// Checks that all nodes are up. The map does not record liveness, and would place replicas on nodes that are down.
    fn check_all_nodes_up(&self, master: &Master) -> Result<(), GroupRefusal> {
        let mut hosts = master.policy().eligible_nodes(master.map()).into_iter();
        let down = hosts.find(|&node| !self.core.is_reachable(node));
        let Some(node) = down else { return Ok(()) };
        let message = format!(
            "the number of replicas changes only while all nodes are up, and {node} is not"
        );
        let remedy = "start it, or drain it";
        Err(new_refusal(GroupError::Refused, message).with_remedy(remedy))
    }

    /// Checks that group 0 has applied its whole log. An unapplied command might add a node that no check
    /// has seen, or give slots or replicas to the group or node that is to be removed.
    fn check_log_applied(&self) -> Result<(), GroupRefusal> {
        let is_applied = self.meta_leader.applied_index() == self.meta_leader.raft.last_index();
        if is_applied { Ok(()) } else { Err(master_busy_refusal()) }
    }

    /// Checks that a new group will have a majority up, whichever nodes it is placed on. Each node's data directory ID
    /// (incarnation) must also be known, since the group records it.
    fn check_new_group_quorum(&self, master: &Master) -> Result<(), GroupRefusal> {
        let hosts = master.policy().eligible_nodes(master.map()).into_iter();
        let others: Vec<NodeId> = hosts.filter(|node| *node != self.core.config.node).collect();
        let replicas = usize::from(master.policy().replicas).min(others.len() + 1);
        let mut tolerated = replicas.saturating_sub(majority_size(replicas));
        for node in others.into_iter().filter(|node| !self.core.peers.is_up(*node)) {
            if tolerated == 0 || self.core.peers.last_incarnation(node).is_none() {
                return Err(new_refusal(GroupError::NodeDown, format!("{node} cannot be reached")));
            }
            tolerated -= 1;
        }
        Ok(())
    }

    /// Checks that a drained node holds no replica any more.
    ///
    /// What is known of a group's members may be old. So each group must have reported that it has
    /// the members which the map gives it, and the node must not be among them.
    fn check_node_drained(&self, map: &ShardMap, node: NodeId) -> Result<(), GroupRefusal> {
        let blocks_removal = |info: &&GroupInfo| {
            if info.id == META {
                return self.meta_leader.raft.configuration().is_member(node);
            }
            may_be_group_member(&self.core.group_directory, self.group_progress, info, node)
        };
        match map.all_groups().find(blocks_removal) {
            Some(info) if map.draining.contains(&node) => {
                let message = format!("{node} still belongs to {}, or may do so", info.id);
                let remedy = "wait until others hold it: `sunstar ctl decommission` does";
                Err(new_refusal(GroupError::UnderWay, message).with_remedy(remedy))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a group being removed has handed over all its slots. No other group may be migrating slots either,
    /// since it might still need to ask this one whether a handover completed.
    fn check_group_emptied(&self, map: &ShardMap, group: GroupId) -> Result<(), GroupRefusal> {
        let is_settled =
            |at: &GroupProgress| at.epoch == map.epoch && at.arriving + at.leaving == 0;
        let mut groups = std::iter::once(group).chain(map.groups.iter().map(|info| info.id));
        let busy = groups.find(|it| {
            !self.lost_empty_groups.contains(it)
                && !self.group_progress.get(it).is_some_and(is_settled)
        });
        if let Some(busy) = busy.filter(|_| map.leaving.contains(&group)) {
            let message = if busy == group {
                format!("{group} has not given all its slots away, as far as is known")
            } else {
                format!("{busy} has slots on their way and may have to ask {group} about them")
            };
            let remedy =
                "wait until its slots are elsewhere: `sunstar ctl groups --watch` shows it";
            return Err(new_refusal(GroupError::UnderWay, message).with_remedy(remedy));
        }
        Ok(())
    }
}

/// Whether `node` is a member of a data group, or may still be one according to the group's last report.
pub(super) fn may_be_group_member(
    directory: &GroupDirectory,
    progress: &BTreeMap<GroupId, GroupProgress>,
    info: &GroupInfo,
    node: NodeId,
) -> bool {
    let holds = directory.find(info.id).is_some_and(|known| known.configuration.is_member(node));
    let follows = progress.get(&info.id).is_some_and(|at| at.members_epoch >= info.members_epoch);
    // Check progress only for a group's first Raft log (lane 0), whose report covers its other logs too.
    holds || info.id.lane() == 0 && !follows
}

/// Whether a group or one of its lanes lacks a reachable majority of its current or planned voters.
pub(super) fn lacks_majority(core: &CoreState, map: &ShardMap, info: &GroupInfo) -> bool {
    let lacks_quorum =
        |voters: &[NodeId]| !voters.is_empty() && !is_majority(voters, |it| core.is_reachable(it));
    let known = map.lanes_of(info.id).filter_map(|lane| core.group_directory.find_announced(lane));
    let announced = known.map(|it| &it.configuration);
    let mut voter_sets = announced.flat_map(|it| [&it.voters, &it.outgoing, &it.voters_next]);
    lacks_quorum(&info.members) || voter_sets.any(|voters| lacks_quorum(voters))
}

pub(super) fn master_busy_refusal() -> GroupRefusal {
    new_refusal(GroupError::NotReady, "what was asked of the shard master before is not done yet")
}

/// Returns the known data directory IDs (incarnations) of the map's nodes, in node order. A new group stores them for
/// its first members, so that a node whose disk was replaced earlier may still vote in it.
pub(super) fn known_incarnations(map: &ShardMap, core: &CoreState) -> Vec<(NodeId, Incarnation)> {
    map.nodes.iter().filter_map(|node| Some((node.id, core.incarnation_of(node.id)?))).collect()
}
