//! Tests large clusters, in which most pairs of nodes share no group.

use sunstar::sim::{ClusterSpec, NodeCosts, measure_costs};

fn ordinary_node(nodes: u16, full_mesh_nodes_max: usize) -> NodeCosts {
    let core_counts = vec![2; nodes.into()];
    let spec =
        ClusterSpec { core_counts, full_mesh_nodes_max, ..ClusterSpec::small(1, nodes.into()) };
    measure_costs(1, spec, &|| 0)[0]
}

#[test]
fn strangers_cost_an_idle_node_no_messages_or_sockets() {
    let (small, large) = (ordinary_node(12, 11), ordinary_node(24, 11));
    // Four neighbours and three hubs get five pings and five pongs a second.
    assert_eq!((small.idle_messages, large.idle_messages), (70, 70));
    // Each direction has one socket for the failure detector, and at most one for each of the two cores.
    assert!(large.sockets_when_idle <= 7 * 2 * 3, "{large:?}");
}

#[test]
fn up_to_the_limit_every_node_watches_every_other() {
    assert_eq!(ordinary_node(12, 12).idle_messages, 110);
}
