//! An administrator chooses the leader of a lane.

use sunstar::base::{ClusterVersion, GroupId, NodeId};
use sunstar::reactor::{GroupOperation, Input, PlacementOperation};

use super::cluster::Cluster;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Gives the second of two lanes to the node that leads none. Returns whether it leads it much later.
fn stays_in(newest: ClusterVersion) -> bool {
    let (group, lane) = (GroupId(2), GroupId(2).with_lane(1));
    let mut cluster = Cluster::new(3, 1, 1 << 20, 7);
    for node in NODES {
        cluster.step(node, Input::HoldVersion { newest });
    }
    cluster
        .run_until(1_000, |cluster| cluster.leader(GroupId(1)).is_some() && cluster.is_settled());
    cluster.governed(NODES[0], &PlacementOperation::Join { groups: 1, lanes: 2 });
    (0..2_000).for_each(|_| cluster.round());
    let leaders = [group, lane].map(|it| cluster.leader(it).expect("settled"));
    let node = NODES.into_iter().find(|node| !leaders.contains(node)).expect("one of three");

    let answer = cluster.administer(leaders[1], lane, GroupOperation::Transfer { node });
    answer.expect("answered").expect("accepted");
    (0..2_000).for_each(|_| cluster.round());
    assert_eq!(cluster.leader(group), Some(leaders[0]), "the other lane stays where it is");
    cluster.leader(lane).expect("settled") == node
}

#[test]
fn the_choice_lasts_from_cluster_version_6_on() {
    assert!(stays_in(ClusterVersion::SIXTH));
    assert!(!stays_in(ClusterVersion::FIFTH), "older programs would refuse the change of the map");
}
