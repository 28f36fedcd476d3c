//! How many lanes the groups of a cluster's first map have.
//!
//! Every first node computes that map by itself, so all must agree. The number is therefore part of the cluster's
//! identity, like the number of groups, and a node that was not told it reads it from there. Format:
//! `schema/superblock.md`.

use sunstar_base::{ClusterId, NodeId};
use sunstar_placement::DEFAULT_REPLICAS;

use crate::identity::Founders;

/// The possible numbers of Raft logs (lanes) per group in a cluster's initial shard map.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct InitialLaneCounts {
    /// The number of lanes that the operator has asked for, if any.
    pub requested_lanes: Option<u16>,
    /// The hash of the founding settings for each possible lane count, from one up to the number of replicas.
    founder_hashes: Vec<Founders>,
}

impl InitialLaneCounts {
    /// Hashes the cluster's name and initial nodes with [`Founders::new`], once for each possible number of lanes.
    pub fn new(name: &str, nodes: &[(NodeId, &str)], requested_lanes: Option<u16>) -> Self {
        // The lane count is hashed as a node with the unused ID 0. One lane adds nothing, so older cluster IDs stay valid.
        let founders_for = |lanes: usize| {
            let count = lanes.to_string();
            let entry = (lanes > 1).then_some((NodeId(0), count.as_str()));
            Founders::new(name, &nodes.iter().copied().chain(entry).collect::<Vec<_>>())
        };
        let founder_hashes = (1..=nodes.len().min(DEFAULT_REPLICAS)).map(founders_for).collect();
        Self { requested_lanes, founder_hashes }
    }

    /// Returns the hash of the founding settings for `lanes` lanes; `None` if groups have too few members for that.
    pub fn founders(&self, lanes: u16) -> Option<Founders> {
        self.founder_hashes.get(usize::from(lanes).checked_sub(1)?).copied()
    }

    /// Returns the initial lanes (Raft logs) per group of `cluster`, if its ID matches this name and these initial nodes.
    pub fn lanes_of(&self, cluster: ClusterId) -> Option<u16> {
        let fits = |founders: &Founders| {
            cluster != ClusterId(0) && founders.initial_group_count(cluster).is_some()
        };
        (1..).zip(&self.founder_hashes).find(|(_, founders)| fits(founders)).map(|(lanes, _)| lanes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [(NodeId, &str); 2] = [(NodeId(1), "a:1"), (NodeId(2), "b:1")];

    /// Existing data directories store these IDs, so they must never change.
    #[test]
    fn a_cluster_id_encodes_its_lanes_and_is_unchanged_for_one() {
        let lanes = InitialLaneCounts::new("sunstar", &NODES, None);
        assert_eq!(lanes.founders(1), Some(Founders::new("sunstar", &NODES)));
        let two_lanes = lanes.founders(2).unwrap();
        assert_eq!(two_lanes.random_id(2, 0xc0ff_ee00), ClusterId(0xc0ff_ee00_9616_8eca));
        assert_eq!([lanes.founders(0), lanes.founders(3)], [None; 2]);
        for count in [1, 2] {
            assert_eq!(lanes.lanes_of(lanes.founders(count).unwrap().random_id(6, 7)), Some(count));
        }
        assert_eq!(lanes.lanes_of(Founders::new("other", &NODES).random_id(6, 7)), None);
    }
}
