//! How many Raft logs (lanes) each group has when a cluster is created.
//!
//! Each initial node computes the initial shard map by itself, so all must use the same number. The number is therefore
//! encoded in the cluster's identity, like the number of groups, and a node without the setting reads it from there.
//! Format: `schema/superblock.md`.

use sunstar_base::{ClusterId, NodeId};
use sunstar_placement::DEFAULT_REPLICAS;

use crate::identity::FoundingConfigHash;

/// The possible numbers of Raft logs (lanes) per group in a cluster's initial shard map.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct PossibleLaneCounts {
    /// The number of lanes that the operator has asked for, if any.
    pub requested_lanes: Option<u16>,
    /// A hash of the cluster's name and initial nodes for each possible number of Raft logs (lanes) per group, from one
    /// up to the number of replicas.
    config_hashes: Vec<FoundingConfigHash>,
}

impl PossibleLaneCounts {
    /// Hashes the cluster's name and initial nodes ([`FoundingConfigHash::new`]) for each possible number of Raft logs per group.
    pub fn new(name: &str, nodes: &[(NodeId, &str)], requested_lanes: Option<u16>) -> Self {
        // The number of Raft logs per group enters the cluster ID's hash as a fake node with the unused ID 0. It is
        // left out if it is 1, so that older clusters keep their IDs.
        let founders_for = |lanes: usize| {
            let count = lanes.to_string();
            let entry = (lanes > 1).then_some((NodeId(0), count.as_str()));
            FoundingConfigHash::new(name, &nodes.iter().copied().chain(entry).collect::<Vec<_>>())
        };
        let config_hashes = (1..=nodes.len().min(DEFAULT_REPLICAS)).map(founders_for).collect();
        Self { requested_lanes, config_hashes }
    }

    /// Returns the hash of the bootstrap settings with `lanes` leaders per group; `None` if groups are too small.
    pub fn config_hash_for(&self, lanes: u16) -> Option<FoundingConfigHash> {
        self.config_hashes.get(usize::from(lanes).checked_sub(1)?).copied()
    }

    /// Derives from a cluster's ID how many Raft logs (lanes) each group started with. Returns `None` if the ID was not
    /// made from the configured cluster name and initial nodes.
    pub fn lanes_of(&self, cluster: ClusterId) -> Option<u16> {
        let fits = |founders: &FoundingConfigHash| {
            cluster != ClusterId(0) && founders.initial_group_count(cluster).is_some()
        };
        (1..).zip(&self.config_hashes).find(|(_, founders)| fits(founders)).map(|(lanes, _)| lanes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [(NodeId, &str); 2] = [(NodeId(1), "a:1"), (NodeId(2), "b:1")];

    /// Existing data directories store these IDs, so they must never change.
    #[test]
    fn a_cluster_id_encodes_its_lanes_and_is_unchanged_for_one() {
        let lanes = PossibleLaneCounts::new("sunstar", &NODES, None);
        assert_eq!(lanes.config_hash_for(1), Some(FoundingConfigHash::new("sunstar", &NODES)));
        let two_lanes = lanes.config_hash_for(2).unwrap();
        assert_eq!(two_lanes.random_id(2, 0xc0ff_ee00), ClusterId(0xc0ff_ee00_9616_8eca));
        assert_eq!([lanes.config_hash_for(0), lanes.config_hash_for(3)], [None; 2]);
        for count in [1, 2] {
            assert_eq!(
                lanes.lanes_of(lanes.config_hash_for(count).unwrap().random_id(6, 7)),
                Some(count)
            );
        }
        assert_eq!(lanes.lanes_of(FoundingConfigHash::new("other", &NODES).random_id(6, 7)), None);
    }
}
