//! The shard master as replicated state: what the entries of group 0 do to it.

use sunstar_base::limits::{FIRST_NODES_MAX, USER_TABLE_MAX};
use sunstar_base::{Bytes, ClusterVersion, GroupId, Index, Term, UserTable};
use sunstar_kv::Machine;
use sunstar_placement::{Command, Layout, LostSlots, META, Master, PolicyOverrides, Refusal};

use crate::convert::map::{
    MapBytesError, author_of_command, decode_command, decode_map, decode_master, encode_master,
};

/// The shard master's replicated state. Every replica has one, but it is empty except in group 0.
#[derive(Default)]
pub(crate) struct MasterState {
    /// The shard master as of `machine.applied()`. The state machine stores an encoded copy as its metadata.
    pub master: Option<Box<Master>>,
    /// The results of the requests to the shard master that were applied in this event-loop turn.
    pub applied_results: Vec<MasterDecision>,
    /// Whether the new cluster was configured to put all slots in a few groups, and no log entry has attempted that
    /// yet. This is not replicated state: only leaders act on it, and snapshots omit it.
    pub should_gather_slots: bool,
    /// The policy requested at bootstrap, until an entry sets one. Like `should_gather_slots`, it is not replicated state.
    pub initial_policy: Option<PolicyOverrides>,
}

impl MasterState {
    /// Decodes the shard master from the metadata stored in `machine`.
    pub(crate) fn from_machine(machine: &Machine) -> Self {
        let mut state = Self::default();
        state.reload(machine);
        state
    }

    /// Reloads the shard master from the newly installed state `machine`. Results not yet sent to callers are kept.
    pub(crate) fn reload(&mut self, machine: &Machine) {
        (self.should_gather_slots, self.initial_policy) = (false, None);
        self.master = decode_shard_master(machine).expect("an annex is read where it is taken in");
    }

    /// Returns the newest shard map's epoch; `None` until the shard master is bootstrapped.
    pub(crate) fn epoch(&self) -> Option<u64> {
        self.master.as_ref().map(|master| master.map().epoch)
    }

    /// Returns the user table, once the shard master is bootstrapped.
    pub(crate) fn users(&self) -> Option<&UserTable> {
        self.master.as_deref().map(Master::users)
    }

    /// Applies a new user table, which the shard master may refuse.
    pub(crate) fn set_users(&mut self, machine: &mut Machine, version: u64, table: &[u8]) {
        let is_valid = machine.rules().has_users() && table.len() <= USER_TABLE_MAX;
        let Some(master) = self.master.as_mut().filter(|_| is_valid) else { return };
        let result = master.set_users(UserTable { version, bytes: table.to_vec() });
        self.record_decision(machine, result.map(Some));
    }

    /// Creates the shard master with `map`, unless it already exists.
    pub(crate) fn bootstrap(&mut self, machine: &mut Machine, map: &[u8], balances: Option<bool>) {
        if self.master.is_some() {
            return;
        }
        match decode_map(map) {
            Ok(mut map) => {
                self.should_gather_slots = std::mem::take(&mut map.layout) == Layout::New;
                self.initial_policy = balances.map(PolicyOverrides::for_new_cluster);
                self.master = Some(Box::new(Master::new(map)));
                self.save_to_state_machine(machine);
            }
            Err(error) => tracing::error!(%error, "a first shard map that is none is passed over"),
        }
    }

    /// Applies a command, which the shard master may refuse. An empty command is a query, and
    /// changes nothing.
    pub(crate) fn apply_command(&mut self, machine: &mut Machine, command: &[u8]) {
        let Some(master) = self.master.as_mut() else { return };
        let (index, _, at) = machine.applied();
        let author = author_of_command(command).filter(|_| machine.rules().records_authors());
        let result = if command.is_empty() {
            Ok(None)
        } else {
            // Older releases ignore the placement adjustments attached to a command. Until the cluster version supports
            // them, ignore them here too, so that all replicas agree.
            let amends = machine.rules().amends_placements();
            let decoded = decode_command(command);
            match decoded.map(|it| if amends { it } else { it.without_amendment().clone() }) {
                Ok(command) if exceeds_node_limit(master, &command, machine.cluster_version()) => {
                    Err(Refusal::TooManyNodes)
                }
                // Older releases cannot decode this command and skip it, so skip it here too, to keep replicas identical.
                Ok(command) if command.needs_version_5() && !machine.rules().has_policy() => return,
                Ok(command)
                    if matches!(command.without_amendment(), Command::JoinGroup { .. })
                        && !machine.rules().joins_named_groups() =>
                {
                    return;
                }
                Ok(command @ Command::SetLeader { group, .. })
                    if command.chooses_lane_leader() && !machine.rules().keeps_lane_leaders() =>
                {
                    Err(Refusal::UnknownGroup(group))
                }
                Ok(Command::Catalogue(change)) => {
                    master.change_catalogue(&change, at, machine.cluster_version()).map(Some)
                }
                Ok(command) => {
                    let base = command.without_amendment();
                    self.should_gather_slots &= !matches!(base, Command::Arrange(_));
                    self.initial_policy.take_if(|_| matches!(base, Command::SetPolicy(_)));
                    master.apply_with_author(&command, at, author.as_deref()).map(Some)
                }
                Err(error) => {
                    return tracing::error!(%index, %error, "a command that is none is passed over");
                }
            }
        };
        self.record_decision(machine, result);
    }

    /// Whether the shard master was recovered by force, and the groups are not reconciled yet.
    pub(crate) fn awaits_reconciliation(&self) -> bool {
        self.master.as_ref().is_some_and(|master| master.unreconciled_lost_groups().is_some())
    }

    /// Records that the shard master's group was force-recovered from a lost quorum, and so may have lost entries.
    pub(crate) fn apply_forced_recovery(&mut self, machine: &mut Machine, abandoned: Vec<GroupId>) {
        let Some(master) = self.master.as_mut() else { return };
        master.begin_recovery(abandoned);
        self.save_to_state_machine(machine);
    }

    /// Applies the slot owners decided after a forced recovery. The shard master may refuse: see `Master::finish_recovery`.
    pub(crate) fn apply_slot_reconciliation(
        &mut self,
        machine: &mut Machine,
        newest: &[u8],
        epoch: u64,
        abandoned: &[GroupId],
        losses: LostSlots,
    ) {
        let (Some(master), Ok(newest)) = (self.master.as_mut(), decode_map(newest)) else { return };
        let result = master.finish_recovery(newest, epoch, abandoned, losses, machine.applied().2);
        self.record_decision(machine, result.map(Some));
    }

    fn record_decision(&mut self, machine: &mut Machine, result: Result<Option<u64>, Refusal>) {
        let (index, term, _) = machine.applied();
        if result.as_ref().is_ok_and(Option::is_some) {
            self.save_to_state_machine(machine);
        }
        self.applied_results.push(MasterDecision { term, index, result });
    }

    fn save_to_state_machine(&self, machine: &mut Machine) {
        let master = self.master.as_ref().expect("there is one");
        let bytes = encode_master(master);
        machine.set_host_metadata(Bytes::copy_of(&bytes));
    }
}

/// Whether a command adds a node beyond the node limit of older cluster versions.
fn exceeds_node_limit(master: &Master, command: &Command, version: ClusterVersion) -> bool {
    let map = master.map();
    let is_full = !version.replay_rules().allows_many_nodes() && map.nodes.len() >= FIRST_NODES_MAX;
    is_full && matches!(command, Command::AddNode(node) if map.node(node.id).is_none())
}

/// The result of applying a request to the shard master.
#[derive(Debug)]
pub(crate) struct MasterDecision {
    pub(crate) term: Term,
    pub(crate) index: Index,
    /// The new map epoch or user table version; `None` if the request changed nothing.
    pub(crate) result: Result<Option<u64>, Refusal>,
}

/// Decodes the shard master from group 0's state; `None` for any other group, and before bootstrap.
///
/// # Errors
/// If this program cannot decode the stored bytes.
pub(crate) fn decode_shard_master(machine: &Machine) -> Result<Option<Box<Master>>, MapBytesError> {
    let metadata = machine.host_metadata();
    if machine.group() != META || metadata.is_empty() {
        return Ok(None);
    }
    Ok(Some(Box::new(decode_master(metadata)?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::fixtures::{initial_map, node_info};

    #[test]
    fn the_65th_node_waits_for_cluster_version_2() {
        let refuses = |nodes, id, version| {
            let master = Master::new(initial_map(nodes, 1));
            exceeds_node_limit(&master, &Command::AddNode(node_info(id)), ClusterVersion(version))
        };
        assert!(refuses(64, 65, 1));
        assert!(!refuses(64, 65, 2) && !refuses(63, 64, 1) && !refuses(64, 7, 1));
    }
}
