//! The preconditions that group 0's leader checks before it proposes a command, beyond those visible in the map.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, Incarnation, NodeId, WallTime};
use sunstar_placement::{CatalogueChange, Command, GroupInfo, META, Master, Refusal, ShardMap};

use crate::core::Core;
use crate::messages::admin::{GroupError, GroupRefusal, refusal};
use crate::messages::master::{GroupProgress, PlacementOperation, refused_by_master, to_command};
use crate::replica::Replica;
use crate::state::directory::GroupDirectory;

/// The state needed to check the preconditions of a placement operation.
pub(super) struct PlacementChecks<'a> {
    /// The replica that leads group 0.
    pub replica: &'a Replica,
    pub core: &'a Core,
    /// Each group's progress, as its leader last reported it.
    pub group_progress: &'a BTreeMap<GroupId, GroupProgress>,
    /// The groups that have neither slots nor a majority.
    pub lost_empty_groups: BTreeSet<GroupId>,
}

impl PlacementChecks<'_> {
    /// Checks an operation and returns the command to propose for it; `None` for a query.
    pub(super) fn checked_command(
        &self,
        operation: &PlacementOperation,
    ) -> Result<Option<Command>, GroupRefusal> {
        self.check_operation(operation)?;
        let master = self.replica.shard_master.master.as_ref().expect("checked above");
        let mut command = to_command(operation, &known_incarnations(master.latest(), self.core))?;
        if !self.replica.machine.rules().has_policy() {
            command = command.map(adapt_to_old_version).transpose()?;
        }
        command.iter().try_for_each(|command| self.check_map_history_kept(command))?;
        Ok(command)
    }

    /// Checks the conditions of an operation that the map alone does not show.
    fn check_operation(&self, operation: &PlacementOperation) -> Result<(), GroupRefusal> {
        let Some(master) = &self.replica.shard_master.master else {
            return Err(refusal(GroupError::NotReady, "the shard master is not there yet"));
        };
        let map = master.latest();
        match operation {
            PlacementOperation::Join { .. } => self.check_new_group_quorum(master),
            PlacementOperation::Policy { replicas: Some(replicas), .. }
                if *replicas != master.policy().replicas =>
            {
                self.check_all_up(master)
            }
            PlacementOperation::Gather { .. } | PlacementOperation::Spread {} => {
                self.check_layouts_supported()
            }
            PlacementOperation::RemoveNode { node } => {
                self.check_log_applied()?;
                self.check_node_drained(map, *node)
            }
            PlacementOperation::Forget { group } => {
                self.check_log_applied()?;
                self.check_group_emptied(map, *group)
            }
            PlacementOperation::Backups { change: Some(change) } => {
                self.check_backup(master, change)
            }
            _ => Ok(()),
        }
    }

    /// Checks a change to the backup catalogue. Before cluster version 6 replicas accept any backup record, so the
    /// leader checks it against the fully applied catalogue.
    fn check_backup(&self, master: &Master, change: &CatalogueChange) -> Result<(), GroupRefusal> {
        let (catalogue, is_guarded) =
            (master.catalogue(), self.replica.machine.rules().guards_backups());
        match change {
            CatalogueChange::Schedule(Some(schedule)) => catalogue
                .check_not_nested(schedule)
                .map_err(|cause| refusal(GroupError::Invalid, cause)),
            CatalogueChange::Note(note) if note.node.is_some() && !is_guarded => {
                self.check_log_applied()?;
                let is_accepted = catalogue.accepts_change(change);
                if is_accepted { Ok(()) } else { Err(refused_by_master(&Refusal::NoChange)) }
            }
            _ => Ok(()),
        }
    }

    fn check_layouts_supported(&self) -> Result<(), GroupRefusal> {
        if self.replica.machine.rules().has_layouts() {
            return Ok(());
        }
        let message = "gathering and spreading need version 5 of the cluster";
        let remedy = "finish the upgrade, or use `sunstar ctl move`";
        Err(refusal(GroupError::Refused, message).with_remedy(remedy))
    }

    /// Checks that all nodes are up. The map does not record liveness, and would place replicas on nodes that are down.
    fn check_all_up(&self, master: &Master) -> Result<(), GroupRefusal> {
        let mut hosts = master.policy().eligible_nodes(master.latest()).into_iter();
        let down = hosts.find(|&node| !self.core.is_reachable(node));
        let Some(node) = down else { return Ok(()) };
        let message = format!(
            "the number of replicas changes only while all nodes are up, and {node} is not"
        );
        let remedy = "start it, or drain it";
        Err(refusal(GroupError::Refused, message).with_remedy(remedy))
    }

    /// Checks that group 0 has applied its whole log. An unapplied command might give slots or
    /// replicas to the group or node that is to be removed.
    fn check_log_applied(&self) -> Result<(), GroupRefusal> {
        let is_applied = self.replica.applied_index() == self.replica.raft.last_index();
        if is_applied { Ok(()) } else { Err(busy_refusal()) }
    }

    /// Checks that a new group will have a majority up, whichever nodes it is placed on. Each node's incarnation must
    /// also be known, since the group records it.
    fn check_new_group_quorum(&self, master: &Master) -> Result<(), GroupRefusal> {
        let hosts = master.policy().eligible_nodes(master.latest()).into_iter();
        let others: Vec<NodeId> = hosts.filter(|node| *node != self.core.config.node).collect();
        let mut tolerated =
            usize::from(master.policy().replicas).min(others.len() + 1).saturating_sub(1) / 2;
        for node in others.into_iter().filter(|node| !self.core.peers.is_up(*node)) {
            if tolerated == 0 || self.core.peers.identity(node).is_none() {
                return Err(refusal(GroupError::NodeDown, format!("{node} cannot be reached")));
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
        // Older cluster versions cannot replace a slotless group that lost its majority. Ignore such a group, or it
        // would block the upgrade.
        let skips_stranded = !self.replica.machine.rules().amends_placements();
        let blocks_removal = |info: &&GroupInfo| {
            if info.id == META {
                return self.replica.raft.configuration().is_member(node);
            }
            !(skips_stranded && self.lost_empty_groups.contains(&info.id.base()))
                && may_be_member(&self.core.directory, self.group_progress, info, node)
        };
        match map.all_groups().find(blocks_removal) {
            Some(info) if map.draining.contains(&node) => {
                let message = format!("{node} still belongs to {}, or may do so", info.id);
                let remedy = "wait until others hold it: `sunstar ctl decommission` does";
                Err(refusal(GroupError::UnderWay, message).with_remedy(remedy))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a command evicts no epoch from the history that a group still needs. Only in cluster version 1 do
    /// groups fetch every epoch.
    fn check_map_history_kept(&self, command: &Command) -> Result<(), GroupRefusal> {
        let replica = self.replica;
        let is_first = !replica.machine.rules().skips_epochs();
        let master = replica.shard_master.master.as_deref();
        let Some(master) = master.filter(|_| is_first) else { return Ok(()) };
        let oldest = |master: &Master| master.latest().epoch - master.history().len() as u64;
        let mut after = master.clone();
        if after.apply(command, WallTime(0)).is_err() || oldest(&after) == oldest(master) {
            return Ok(());
        }
        let needs_epoch = |info: &&GroupInfo| {
            let epoch = self.group_progress.get(&info.id).map_or(0, |at| at.epoch);
            epoch.max(info.born.saturating_sub(1)) < oldest(&after)
        };
        let Some(info) = master.latest().groups.iter().find(needs_epoch) else { return Ok(()) };
        let message = format!(
            "{} may need the oldest epoch, which this change would push out of the history",
            info.id
        );
        let remedy = "wait until it catches up, or finish the upgrade to version 2 of the cluster";
        Err(refusal(GroupError::UnderWay, message).with_remedy(remedy))
    }

    /// Checks that a leaving group has moved out all its slots, and that no other group must query it about a frozen slot.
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
            return Err(refusal(GroupError::UnderWay, message).with_remedy(remedy));
        }
        Ok(())
    }
}

/// Whether `node` is a member of a data group, or may still be one according to the group's last report.
pub(super) fn may_be_member(
    directory: &GroupDirectory,
    progress: &BTreeMap<GroupId, GroupProgress>,
    info: &GroupInfo,
    node: NodeId,
) -> bool {
    let holds = directory.find(info.id).is_some_and(|known| known.configuration.is_member(node));
    let follows = progress.get(&info.id).is_some_and(|at| at.members_epoch >= info.members_epoch);
    // A secondary lane reports no progress of its own, because its group's report includes it.
    holds || info.id.lane() == 0 && !follows
}

pub(super) fn busy_refusal() -> GroupRefusal {
    refusal(GroupError::NotReady, "what was asked of the shard master before is not done yet")
}

/// Adapts a command to a cluster before version 5, or refuses it. A new node's zone is left out:
/// the node reports it once the upgrade is finished.
fn adapt_to_old_version(command: Command) -> Result<Command, GroupRefusal> {
    match command {
        Command::AddNodeIn(node, _) => Ok(Command::AddNode(node)),
        command if command.needs_version_5() => {
            let message = "this needs version 5 of the cluster";
            let remedy = "finish the upgrade of all nodes";
            Err(refusal(GroupError::Refused, message).with_remedy(remedy))
        }
        command => Ok(command),
    }
}

/// Returns the known incarnations of a map's nodes, in node order. A new group records those of its founding members,
/// so that a node with a replaced disk can vote in it.
pub(super) fn known_incarnations(map: &ShardMap, core: &Core) -> Vec<(NodeId, Incarnation)> {
    map.nodes.iter().filter_map(|node| Some((node.id, core.incarnation_of(node.id)?))).collect()
}
