//! What the leader checks before it proposes a command: conditions that the map alone does not show.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, Incarnation, NodeId, WallTime};
use sunstar_placement::{CatalogueChange, Command, GroupInfo, META, Master, Refusal, ShardMap};

use crate::config::ReactorConfig;
use crate::messages::admin::{GroupReason, GroupRefusal, refusal};
use crate::messages::master::{GroupProgress, PlacementOperation, command_of, refused_by_master};
use crate::peers::Peers;
use crate::replica::Replica;
use crate::state::directory::Directory;

/// The state that the checks of an operation read.
pub(super) struct Checks<'a> {
    /// The replica that leads group 0.
    pub replica: &'a Replica,
    pub config: &'a ReactorConfig,
    pub peers: &'a Peers,
    pub directory: &'a Directory,
    /// Each group's progress, as its leader last reported it.
    pub progress: &'a BTreeMap<GroupId, GroupProgress>,
    /// The groups that have neither slots nor a majority.
    pub written_off: BTreeSet<GroupId>,
}

impl Checks<'_> {
    /// The command to propose for an operation, unless it is refused; `None` for a query.
    pub(super) fn command(
        &self,
        operation: &PlacementOperation,
    ) -> Result<Option<Command>, GroupRefusal> {
        self.check_operation(operation)?;
        let master = self.replica.shard_master.master.as_ref().expect("checked above");
        let mut command =
            command_of(operation, &incarnations(master.latest(), self.config, self.peers))?;
        if !self.replica.machine.rules().has_policy() {
            command = command.map(for_older_version).transpose()?;
        }
        command.iter().try_for_each(|command| self.check_remembered(command))?;
        Ok(command)
    }

    /// Checks the conditions of an operation that the map alone does not show.
    fn check_operation(&self, operation: &PlacementOperation) -> Result<(), GroupRefusal> {
        let Some(master) = &self.replica.shard_master.master else {
            let message = "the shard master is not there yet".to_owned();
            return Err(refusal(GroupReason::NotReady, message));
        };
        let map = master.latest();
        match operation {
            PlacementOperation::Join { .. } => self.check_founders(master),
            PlacementOperation::Policy { replicas: Some(replicas), .. }
                if *replicas != master.policy().replicas =>
            {
                self.check_all_up(master)
            }
            PlacementOperation::Gather { .. } | PlacementOperation::Spread {} => {
                self.check_has_layouts()
            }
            PlacementOperation::RemoveNode { node } => {
                self.check_nothing_pends()?;
                self.check_gone(map, *node)
            }
            PlacementOperation::Forget { group } => {
                self.check_nothing_pends()?;
                self.check_left(map, *group)
            }
            PlacementOperation::Backups { change: Some(change) } => {
                self.check_listed(master, change)
            }
            _ => Ok(()),
        }
    }

    /// Checks a change of the list of backups. Before version 6 replicas accept any note, so the
    /// leader checks for them, against the list that the note will meet.
    fn check_listed(&self, master: &Master, change: &CatalogueChange) -> Result<(), GroupRefusal> {
        let (catalogue, is_guarded) =
            (master.catalogue(), self.replica.machine.rules().guards_backups());
        match change {
            CatalogueChange::Schedule(Some(schedule)) => catalogue
                .check_apart(schedule)
                .map_err(|cause| refusal(GroupReason::Invalid, cause)),
            CatalogueChange::Note(note) if note.node.is_some() && !is_guarded => {
                self.check_nothing_pends()?;
                catalogue
                    .admits(change)
                    .then_some(())
                    .ok_or_else(|| refused_by_master(&Refusal::NoChange))
            }
            _ => Ok(()),
        }
    }

    fn check_has_layouts(&self) -> Result<(), GroupRefusal> {
        if self.replica.machine.rules().has_layouts() {
            return Ok(());
        }
        let message = "gathering and spreading need version 5 of the cluster".to_owned();
        let remedy = "finish the upgrade, or use `sunstar ctl move`".to_owned();
        Err(GroupRefusal { remedy, ..refusal(GroupReason::Refused, message) })
    }

    /// Checks that all nodes are up. The map cannot tell which are down, and would leave replicas
    /// there or put some there.
    fn check_all_up(&self, master: &Master) -> Result<(), GroupRefusal> {
        let mut hosts = master.policy().hosts(master.latest()).into_iter();
        hosts.find(|&node| node != self.config.node && !self.peers.is_up(node)).map_or(
            Ok(()),
            |node| {
                let message = format!(
                    "the number of replicas changes only while all nodes are up, and {node} is not"
                );
                let remedy = "start it, or drain it".to_owned();
                Err(GroupRefusal { remedy, ..refusal(GroupReason::Refused, message) })
            },
        )
    }

    /// Checks that group 0 has applied its whole log. An unapplied command might give slots or
    /// replicas to the group or node that is to be removed.
    fn check_nothing_pends(&self) -> Result<(), GroupRefusal> {
        let replica = self.replica;
        if replica.applied_index() == replica.raft.last_index() {
            return Ok(());
        }
        let message = "what was asked of the shard master before is not done yet".to_owned();
        Err(refusal(GroupReason::NotReady, message))
    }

    /// Checks that a new group will have a majority up, whichever nodes it is placed on. Each of
    /// them must also have a known incarnation, since the group names it.
    fn check_founders(&self, master: &Master) -> Result<(), GroupRefusal> {
        let hosts = master.policy().hosts(master.latest()).into_iter();
        let others: Vec<NodeId> = hosts.filter(|node| *node != self.config.node).collect();
        let mut spared =
            usize::from(master.policy().replicas).min(others.len() + 1).saturating_sub(1) / 2;
        for node in others.into_iter().filter(|node| !self.peers.is_up(*node)) {
            if spared == 0 || self.peers.identity(node).is_none() {
                return Err(refusal(GroupReason::NodeDown, format!("{node} cannot be reached")));
            }
            spared -= 1;
        }
        Ok(())
    }

    /// Checks that a drained node holds no replica any more.
    ///
    /// What is known of a group's members may be old. So each group must have reported that it has
    /// the members which the map gives it, and the node must not be among them.
    fn check_gone(&self, map: &ShardMap, node: NodeId) -> Result<(), GroupRefusal> {
        // Older versions cannot replace a stranded group, and its lost members hold the upgrade back.
        let skips_stranded = !self.replica.machine.rules().amends_placements();
        let holds_up = |info: &&GroupInfo| {
            if info.id == META {
                return self.replica.raft.configuration().is_member(node);
            }
            !(skips_stranded && self.written_off.contains(&info.id.base()))
                && may_hold(self.directory, self.progress, info, node)
        };
        match map.all_groups().find(holds_up) {
            Some(info) if map.draining.contains(&node) => {
                let message = format!("{node} still belongs to {}, or may do so", info.id);
                let remedy = "wait until others hold it: `sunstar ctl decommission` does";
                Err(GroupRefusal {
                    remedy: remedy.to_owned(),
                    ..refusal(GroupReason::UnderWay, message)
                })
            }
            _ => Ok(()),
        }
    }

    /// Checks that a command pushes no epoch out of the history that a group still has to ask for,
    /// as groups do in version 1.
    fn check_remembered(&self, command: &Command) -> Result<(), GroupRefusal> {
        let replica = self.replica;
        let is_first = !replica.machine.rules().skips_epochs();
        let Some(master) = replica.shard_master.master.as_deref().filter(|_| is_first) else {
            return Ok(());
        };
        let oldest = |master: &Master| master.latest().epoch - master.history().len() as u64;
        let mut after = master.clone();
        if after.apply(command, WallTime(0)).is_err() || oldest(&after) == oldest(master) {
            return Ok(());
        }
        let needs_it = |info: &&GroupInfo| {
            let epoch = self.progress.get(&info.id).map_or(0, |at| at.epoch);
            epoch.max(info.born.saturating_sub(1)) < oldest(&after)
        };
        let Some(info) = master.latest().groups.iter().find(needs_it) else { return Ok(()) };
        let message = format!(
            "{} may need the oldest epoch, which this change would push out of the history",
            info.id
        );
        let remedy = "wait until it catches up, or finish the upgrade to version 2 of the cluster";
        Err(GroupRefusal { remedy: remedy.to_owned(), ..refusal(GroupReason::UnderWay, message) })
    }

    /// Checks that a leaving group has given all its slots away, and that no other group has to ask
    /// it about a frozen one.
    fn check_left(&self, map: &ShardMap, group: GroupId) -> Result<(), GroupRefusal> {
        let rests = |at: &GroupProgress| at.epoch == map.epoch && at.arriving + at.leaving == 0;
        let mut groups = std::iter::once(group).chain(map.groups.iter().map(|info| info.id));
        let busy = groups
            .find(|it| !self.written_off.contains(it) && !self.progress.get(it).is_some_and(rests));
        if let Some(busy) = busy.filter(|_| map.leaving.contains(&group)) {
            let message = if busy == group {
                format!("{group} has not given all its slots away, as far as is known")
            } else {
                format!("{busy} has slots on their way and may have to ask {group} about them")
            };
            let remedy =
                "wait until its slots are elsewhere: `sunstar ctl groups --watch` shows it";
            return Err(GroupRefusal {
                remedy: remedy.to_owned(),
                ..refusal(GroupReason::UnderWay, message)
            });
        }
        Ok(())
    }
}

/// Whether `node` is a member of a group other than group 0, or may be for all that was reported.
pub(super) fn may_hold(
    directory: &Directory,
    progress: &BTreeMap<GroupId, GroupProgress>,
    info: &GroupInfo,
    node: NodeId,
) -> bool {
    let holds = directory.find(info.id).is_some_and(|known| known.configuration.is_member(node));
    let follows = progress.get(&info.id).is_some_and(|at| at.members_epoch >= info.members_epoch);
    // A further lane reports no progress: its group reports for it.
    holds || info.id.lane() == 0 && !follows
}

/// Adapts a command to a cluster before version 5, or refuses it. A new node's zone is left out:
/// the node reports it once the upgrade is finished.
fn for_older_version(command: Command) -> Result<Command, GroupRefusal> {
    match command {
        Command::AddNodeIn(node, _) => Ok(Command::AddNode(node)),
        command if command.needs_version_5() => {
            let message = "this needs version 5 of the cluster".to_owned();
            let remedy = "finish the upgrade of all nodes".to_owned();
            Err(GroupRefusal { remedy, ..refusal(GroupReason::Refused, message) })
        }
        command => Ok(command),
    }
}

/// The known incarnations of a map's nodes, ascending. A new group names those of its founders, so
/// that a disk which has replaced a lost one counts there.
pub(super) fn incarnations(
    map: &ShardMap,
    config: &ReactorConfig,
    peers: &Peers,
) -> Vec<(NodeId, Incarnation)> {
    let of = |node| {
        let reached = peers.identity(node).map(|identity| identity.0);
        if node == config.node { Some(config.incarnation) } else { reached }
    };
    map.nodes.iter().filter_map(|node| Some((node.id, of(node.id)?))).collect()
}
