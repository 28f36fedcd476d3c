//! Tests new groups: they start with a majority of their founders, and their future slots stay available meanwhile.

use sunstar::base::{ConnectionId, GroupId, NodeId, SLOT_COUNT, Slot, SlotSet};
use sunstar::placement::META;
use sunstar::reactor::{GroupError, Input, PlacementOperation};
use sunstar::wire::client::encode_map_request;
use sunstar::wire::frame::scan_trusted;
use sunstar::wire::map::{ClusterView, parse_map_reply};
use sunstar_testbed::extent;

use super::cluster::{Cluster, Faults, G1, G2, N1, N2, N3, for_each_frame};
use super::governance::add_node;
use super::replacement::{let_in, replace_in};

const SEGMENT_BYTES: usize = 128 << 10;
const JOIN: PlacementOperation = PlacementOperation::Join { groups: 1, lanes: 1 };

fn started(nodes: u64, seed: u64) -> Cluster {
    Cluster::new(nodes, 1, SEGMENT_BYTES, seed).once_led(1)
}

/// Returns the slots that a group serves, according to its leader.
fn served(cluster: &Cluster, group: GroupId) -> SlotSet {
    let served = cluster.leader(group).and_then(|node| cluster.reactor(node).served_slots(group));
    served.cloned().unwrap_or_default()
}

fn has_half(cluster: &Cluster, group: GroupId) -> bool {
    served(cluster, group).len() == u32::from(SLOT_COUNT) / 2
}

/// Replaces a founder's disk in all `groups`, admits the node, and waits until it votes in each group.
fn replace_everywhere(cluster: &mut Cluster, asked: NodeId, node: NodeId, groups: &[GroupId]) {
    for &group in groups {
        replace_in(cluster, group, asked, node);
    }
    let_in(cluster, node);
    for &group in groups {
        cluster.run_until(5_000, |cluster| {
            let members = cluster.members(asked, group);
            members.is_some_and(|members| members.voters.contains(&node)) && cluster.is_settled()
        });
    }
}

/// Requests the shard map from a node, as a client would.
pub(super) fn map_told(cluster: &mut Cluster, by: NodeId, connection: u64) -> ClusterView {
    let (connection, mut request) = (ConnectionId(connection), Vec::new());
    encode_map_request(1, &mut request);
    cluster.send(by, connection, request);
    cluster.run_until(10, |cluster| cluster.replies.contains_key(&connection));
    let (reply, mut view) = (cluster.replies.remove(&connection).expect("waited for"), None);
    for_each_frame(&reply, |frame| {
        let frame = scan_trusted(frame).expect("a whole frame");
        view = Some(parse_map_reply(&frame).expect("a map").1);
    });
    view.expect("one frame")
}

/// Returns the slots that `view` assigns to `group`.
fn told_of(view: &ClusterView, group: GroupId) -> SlotSet {
    let runs = view.slots.iter().filter(|run| run.group == group);
    runs.flat_map(|run| run.first..=run.last).filter_map(Slot::new).collect()
}

/// The new group's initial configuration must name the founder's current disk.
#[test]
fn a_group_is_born_with_a_founder_that_was_replaced_before() {
    let mut cluster = started(3, 35);
    cluster.restart_wiped(N2);
    replace_everywhere(&mut cluster, N3, N2, &[META, G1]);
    cluster.governed(N1, &JOIN);
    cluster.run_until(5_000, |cluster| has_half(cluster, G2));
    // Without node 1, the quorum depends on the replaced node.
    cluster.crash(N1);
    cluster.run_until(2_000, |cluster| has_half(cluster, G2));
    cluster.start(N1);
    cluster.assert_converges(2_000);
}

/// A founder with a full or slow disk cannot store the shard map that names the new group.
#[test]
fn a_group_is_born_without_a_founder_whose_disk_stands_still() {
    for seed in 40..extent(41, 43) {
        let mut cluster = started(3, seed);
        let asked = cluster.leader(META).expect("settled");
        // The leader of the source group must learn of the destination group, so its disk has to work.
        let busy = [Some(asked), cluster.leader(G1)];
        let mut idle = (1..=3).map(NodeId).filter(|node| !busy.contains(&Some(*node)));
        let away = idle.next().expect("three");
        cluster.held.insert(away);
        cluster.governed(asked, &JOIN);
        cluster.run_until(5_000, |cluster| has_half(cluster, G2));
        assert!(!cluster.holders(G2).contains(&away), "{away} knows nothing of it");
        cluster.held.remove(&away);
        cluster.run_until(5_000, |cluster| cluster.holders(G2).contains(&away));
        cluster.assert_converges(2_000);
    }
}

#[test]
fn a_group_is_born_while_one_node_is_down_and_not_while_two_are() {
    let mut cluster = started(4, 55);
    let leader = cluster.leader(META).expect("settled");
    let away: Vec<NodeId> = (1..=4).map(NodeId).filter(|node| *node != leader).collect();
    cluster.crash(away[0]);
    cluster.governed(leader, &JOIN);
    cluster.run_until(5_000, |cluster| has_half(cluster, G2));
    cluster.crash(away[1]);
    let answer = cluster.govern(leader, &JOIN).expect("answered");
    let refused = answer.expect_err("a group on both has no majority");
    assert!(refused.reason == GroupError::NodeDown, "{refused:?}");
    cluster.start_each([away[0], away[1]]);
    cluster.run_until(5_000, |cluster| {
        let founders = cluster.map_of(leader).group(G2).expect("listed").founders.clone();
        cluster.holders(G2) == founders && cluster.is_settled()
    });
    cluster.assert_replicas_agree();
}

/// A group might never form with a founder whose incarnation it does not know.
#[test]
fn no_group_is_founded_while_the_addition_of_a_node_is_not_applied() {
    let mut cluster = started(3, 57);
    let (leader, node) = (cluster.leader(META).expect("settled"), NodeId(4));
    for operation in [add_node(node.0), JOIN] {
        cluster.step(leader, Input::Placement { ticket: 0, operation });
    }
    cluster.run_rounds(500);
    let map = cluster.map_of(leader);
    assert!(map.node(node).is_some() && map.group(G2).is_none(), "{:?}", map.groups);
}

#[test]
fn a_member_that_is_down_may_be_named_only_if_too_few_are_up() {
    for (nodes, refusal) in [(3, None), (4, Some(GroupError::NodeDown))] {
        let mut cluster = started(nodes, 56);
        let leader = cluster.leader(META).expect("settled");
        cluster.crash(if leader == N1 { N2 } else { N1 });
        let members = Some(vec![N1, N2, N3]);
        let join = PlacementOperation::JoinGroup { group: Some(G2), members, lanes: None };
        let answer = cluster.govern(leader, &join).expect("answered");
        assert_eq!(answer.err().map(|it| it.reason), refusal);
        cluster.run_until(5_000, |cluster| refusal.is_some() || has_half(cluster, G2));
    }
}

#[test]
fn a_group_is_born_without_a_founder_that_lost_its_disk_before_it_heard_of_it() {
    let mut cluster = started(3, 50);
    cluster.held.insert(N3);
    cluster.governed(N1, &JOIN);
    cluster.crash(N3);
    cluster.held.remove(&N3);
    cluster.wipe(N3);
    cluster.start(N3);
    cluster.run_until(5_000, |cluster| has_half(cluster, G2));
    replace_everywhere(&mut cluster, N1, N3, &[META, G1, G2]);
    cluster.crash(N1);
    cluster.run_until(2_000, |cluster| has_half(cluster, G2));
    cluster.start(N1);
    cluster.assert_converges(2_000);
}

/// A new group's startup must resume from whichever steps were durable at the crash.
#[test]
fn a_group_is_born_whenever_all_processes_die() {
    for seed in (60..90).step_by(extent(7, 1)) {
        let mut cluster = started(3, seed);
        cluster.faults = Faults { delay_max: 3, ..Faults::default() };
        cluster.governed(N2, &JOIN);
        for _ in 0..3 {
            (0..seed - 58).for_each(|_| cluster.round());
            cluster.restart_all();
        }
        cluster.run_until(5_000, |cluster| has_half(cluster, G1) && has_half(cluster, G2));
        cluster.assert_converges(2_000);
    }
}

/// Clients route by the shard map, and the previous owner serves the slots until the new group can take over.
#[test]
fn clients_are_told_the_former_owner_until_the_new_group_has_a_leader() {
    let mut cluster = started(5, 70);
    let founders = [NodeId(4), NodeId(5)];
    cluster.held.extend(founders);
    cluster.governed(N1, &JOIN);
    cluster.run_until(1_000, |cluster| cluster.map_of(N1).epoch == 2);
    cluster.run_rounds(500);
    let founded = cluster.map_of(N1).group(G2).expect("listed").founders.clone();
    assert!(founders.iter().all(|node| founded.contains(node)), "{founded:?}");
    for node in [N1, N2, N3] {
        let view = map_told(&mut cluster, node, 100 + node.0);
        assert_eq!((view.epoch, view.groups.len()), (2, 2));
        assert_eq!(told_of(&view, G1), SlotSet::full(), "{node}");
    }
    assert_eq!(served(&cluster, G1), SlotSet::full());
    cluster.held.clear();
    cluster.run_until(5_000, |cluster| has_half(cluster, G2));
    let owned = cluster.map_of(N1).owned_slots(G2);
    for node in cluster.ids() {
        let view = map_told(&mut cluster, node, 200 + node.0);
        assert_eq!(told_of(&view, G2), owned, "{node}");
    }
}
