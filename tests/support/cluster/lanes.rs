//! Waits for a group with several leaders.

use std::collections::BTreeSet;

use sunstar::base::GroupId;
use sunstar_testbed::{Cluster, Node, wait_until};

pub(crate) fn await_merging(cluster: &Cluster, group: GroupId, lanes: usize) {
    wait_until("every node merges the lanes, and each has another leader", || {
        let leaders = cluster.await_leader_of_each();
        let of_group = leaders.iter().filter(|(lane, _)| GroupId(**lane).base() == group);
        let leaders: BTreeSet<_> = of_group.map(|(_, leader)| leader).collect();
        let merging = cluster.all().iter().filter_map(Node::status).filter(|status| {
            status.groups().iter().any(|it| it.group == group.0 && it.lanes.len() == lanes)
        });
        leaders.len() == lanes && merging.count() == 3
    });
}
