//! Tests that slots move off full nodes, and that writes wait for the move instead of being rejected.

use sunstar::base::Micros;

use super::*;
use crate::governance::add_node;

const MEMORY: u64 = 8 * MIB;

/// Writes 100 KiB values until one is rejected, and returns how long that write was deferred.
fn time_until_refused(cluster: &mut Cluster, writer: &mut Writer) -> Micros {
    let mut began = cluster.now;
    loop {
        match writer.try_make(cluster, 100 * KIB) {
            Some(true) => began = cluster.now,
            Some(false) => return cluster.now.since(began),
            None => assert!(cluster.now.since(began) < Micros::from_secs(4), "it waits for ever"),
        }
    }
}

#[test]
fn slots_leave_a_group_whose_nodes_are_full() {
    let (mut cluster, mut writer) = with_writer(4, 4, MEMORY);
    let count = writer.fill(&mut cluster, 400);
    let [from, to] = [G1, G2].map(|group| cluster.mapped_members(N1, group));
    let shared_nodes = from.iter().filter(|node| to.contains(node)).count();
    assert_eq!(shared_nodes, 2, "they hold each slot twice");
    cluster.governed(N1, &PlacementOperation::Move { slots: vec![(0, 4_095)], to: G2 });
    cluster.run_until(5 * ROUNDS, |cluster| {
        let mut nodes = cluster.ids().into_iter();
        assert!(nodes.all(|node| state(cluster, node) <= MEMORY + MEMORY / 16 + SESSIONS_BYTES));
        cluster.groups().iter().all(|(_, it)| it.group != G2 || it.keys == count as u64)
    });
}

#[test]
fn a_write_waits_for_gathered_slots_to_spread_but_only_once_and_only_if_there_are_other_nodes() {
    let mut cluster = started(3, 1, MEMORY);
    cluster.governed(N1, &PlacementOperation::Gather { auto: true });
    let mut writer = Writer::new(&mut cluster, G1);
    let soon = Micros::from_secs(2);
    assert!(time_until_refused(&mut cluster, &mut writer) < soon);

    cluster.governed(N1, &add_node(4));
    cluster.run_until(ROUNDS, |cluster| cluster.map_of(N1).nodes.len() == 4);
    cluster.run_rounds(100);
    cluster.join(NodeId(4), N1);
    cluster.run_rounds(500);
    assert!(time_until_refused(&mut cluster, &mut writer) > Micros::from_secs(3));
    assert!(time_until_refused(&mut cluster, &mut writer) < soon, "nothing has come of it");
}
