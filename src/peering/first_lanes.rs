//! How many lanes the groups of a cluster's first map have.
//!
//! Every first node computes that map by itself, so all must agree. The number is therefore part of the cluster's
//! identity, like the number of groups, and a node that was not told it reads it from there. Format:
//! `schema/superblock.md`.

use sunstar_base::{ClusterId, NodeId};
use sunstar_placement::REPLICAS;

use crate::identity::Founders;

/// The lanes with which a cluster may have begun.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct FirstLanes {
    /// The number of lanes that the operator has asked for, if any.
    pub asked: Option<u16>,
    /// The cluster's founders with one lane, with two, and so on up to the members of a first group.
    founders: Vec<Founders>,
}

impl FirstLanes {
    /// The choices for a cluster of this name and these first nodes, given as [`Founders::new`]
    /// takes them.
    pub fn new(name: &str, nodes: &[(NodeId, &str)], asked: Option<u16>) -> Self {
        // No node has the ID 0. One lane adds nothing, so that such clusters have the identity of every release.
        let with = |lanes: usize| {
            let count = lanes.to_string();
            let entry = (lanes > 1).then_some((NodeId(0), count.as_str()));
            Founders::new(name, &nodes.iter().copied().chain(entry).collect::<Vec<_>>())
        };
        Self { asked, founders: (1..=nodes.len().min(REPLICAS)).map(with).collect() }
    }

    /// The cluster's founders if its groups begin with `lanes` lanes; `None` if they have too few
    /// members.
    pub fn founders(&self, lanes: u16) -> Option<Founders> {
        self.founders.get(usize::from(lanes).checked_sub(1)?).copied()
    }

    /// The lanes with which `cluster` began, if it has this name and these first nodes.
    pub fn of(&self, cluster: ClusterId) -> Option<u16> {
        let fits =
            |founders: &Founders| cluster != ClusterId(0) && founders.groups_of(cluster).is_some();
        (1..).zip(&self.founders).find_map(|(lanes, founders)| fits(founders).then_some(lanes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [(NodeId, &str); 2] = [(NodeId(1), "a:1"), (NodeId(2), "b:1")];

    /// Data directories carry these numbers.
    #[test]
    fn an_identity_names_its_lanes_and_one_lane_leaves_it_as_it_was() {
        let lanes = FirstLanes::new("sunstar", &NODES, None);
        assert_eq!(lanes.founders(1), Some(Founders::new("sunstar", &NODES)));
        assert_eq!(
            lanes.founders(2).unwrap().drawn(2, 0xc0ff_ee00),
            ClusterId(0xc0ff_ee00_9616_8eca)
        );
        assert_eq!([lanes.founders(0), lanes.founders(3)], [None; 2]);
        for count in [1, 2] {
            assert_eq!(lanes.of(lanes.founders(count).unwrap().drawn(6, 7)), Some(count));
        }
        assert_eq!(lanes.of(Founders::new("other", &NODES).drawn(6, 7)), None);
    }
}
