//! The shard master as replicated state: what the entries of group 0 do to it.

use sunstar_base::limits::FIRST_NODES_MAX;
use sunstar_base::{Bytes, ClusterVersion, Index, Term};
use sunstar_kv::Machine;
use sunstar_placement::{Command, META, Master, Refusal};

use crate::convert::map::{
    MapBytesError, decode_command, decode_map, decode_master, encode_master,
};

/// The shard master, in a replica of group 0; empty in any other.
#[derive(Default)]
pub(crate) struct MasterState {
    /// The shard master, of group 0: as of `machine.applied()`, and in its annex.
    pub(super) master: Option<Box<Master>>,
    /// What became of requests to the shard master that were applied this turn.
    pub(super) decisions: Vec<Decision>,
}

impl MasterState {
    /// As the annex of `machine` has it.
    pub(crate) fn of(machine: &Machine) -> Self {
        let mut state = Self::default();
        state.reload(machine);
        state
    }

    /// Another machine takes the place of the replica's. Decisions that are not answered yet remain.
    pub(crate) fn reload(&mut self, machine: &Machine) {
        self.master = master_of(machine).expect("an annex is read where it is taken in");
    }

    /// The newest epoch, once the shard master has begun.
    pub(crate) fn epoch(&self) -> Option<u64> {
        self.master.as_ref().map(|master| master.latest().epoch)
    }

    /// The shard master begins with this map, unless there is one.
    pub(crate) fn found(&mut self, machine: &mut Machine, map: &[u8]) {
        if self.master.is_some() {
            return;
        }
        match decode_map(map) {
            Ok(map) => {
                self.master = Some(Box::new(Master::new(map)));
                self.keep(machine);
            }
            Err(error) => tracing::error!(%error, "a first shard map that is none is passed over"),
        }
    }

    /// The shard master obeys a command, or refuses. An empty one is a question.
    pub(crate) fn obey(&mut self, machine: &mut Machine, command: &[u8]) {
        let Some(master) = self.master.as_mut() else { return };
        let (index, term, at) = machine.applied();
        let result = if command.is_empty() {
            Ok(None)
        } else {
            match decode_command(command) {
                Ok(command) if exceeds_version(master, &command, machine.version()) => {
                    Err(Refusal::TooManyNodes)
                }
                Ok(command) => master.apply(&command, at).map(Some),
                Err(error) => {
                    return tracing::error!(%index, %error, "a command that is none is passed over");
                }
            }
        };
        if result.as_ref().is_ok_and(Option::is_some) {
            self.keep(machine);
        }
        self.decisions.push(Decision { term, index, result });
    }

    fn keep(&self, machine: &mut Machine) {
        let master = self.master.as_ref().expect("there is one");
        let bytes = encode_master(master);
        machine.set_annex(Bytes::copy_of(&bytes));
    }
}

/// Whether a command adds a node that older programs have no room for.
fn exceeds_version(master: &Master, command: &Command, version: ClusterVersion) -> bool {
    let map = master.latest();
    let is_full = version == ClusterVersion::FIRST && map.nodes.len() >= FIRST_NODES_MAX;
    is_full && matches!(command, Command::AddNode(node) if map.node(node.id).is_none())
}

/// What became of an entry that asked something of the shard master.
#[derive(Debug)]
pub(super) struct Decision {
    pub(super) term: Term,
    pub(super) index: Index,
    /// Nothing was to change, or the epoch that began, or why none did.
    pub(super) result: Result<Option<u64>, Refusal>,
}

/// The shard master that the state of group 0 holds; none of any other group, and before it began.
///
/// # Errors
/// If the annex is none of this version's.
pub(crate) fn master_of(machine: &Machine) -> Result<Option<Box<Master>>, MapBytesError> {
    let annex = machine.annex();
    if machine.group() != META || annex.is_empty() {
        return Ok(None);
    }
    Ok(Some(Box::new(decode_master(annex)?)))
}

#[cfg(test)]
mod tests {
    use sunstar_base::NodeId;
    use sunstar_placement::{NodeInfo, ShardMap};

    use super::*;

    #[test]
    fn the_65th_node_waits_for_cluster_version_2() {
        let node = |id| NodeInfo {
            id: NodeId(id),
            client_address: format!("n{id}:1"),
            peer_address: format!("n{id}:2"),
        };
        let refuses = |nodes, id, version| {
            let master =
                Master::new(ShardMap::initial((1..=nodes).map(node).collect(), 1).unwrap());
            exceeds_version(&master, &Command::AddNode(node(id)), ClusterVersion(version))
        };
        assert!(refuses(64, 65, 1));
        assert!(!refuses(64, 65, 2) && !refuses(63, 64, 1) && !refuses(64, 7, 1));
    }
}
