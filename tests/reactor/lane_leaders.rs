//! Tests which node leads a lane after an administrator's transfer and after link failures.

use sunstar::base::{GroupId, NodeId, Slot};
use sunstar::reactor::{GroupOperation, Input, PlacementOperation};
use sunstar::wire::client::Outcome;

use super::birth::map_told;
use super::client::Client;
use super::cluster::Cluster;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Gives the second of two lanes to the node that leads none, which still leads it much later.
#[test]
fn the_choice_lasts() {
    let (group, lane) = (GroupId(2), GroupId(2).with_lane(1));
    let mut cluster = Cluster::new(3, 1, 1 << 20, 7);
    cluster.await_led(1_000, 1);
    cluster.governed(NODES[0], &PlacementOperation::Join { groups: 1, lanes: 2 });
    cluster.run_rounds(2_000);
    let leaders = [group, lane].map(|it| cluster.leader(it).expect("settled"));
    let node = NODES.into_iter().find(|node| !leaders.contains(node)).expect("one of three");

    let answer = cluster.administer(leaders[1], lane, GroupOperation::Transfer { node });
    answer.expect("answered").expect("accepted");
    cluster.run_rounds(2_000);
    assert_eq!(cluster.leader(group), Some(leaders[0]), "the other lane stays where it is");
    assert_eq!(cluster.leader(lane), Some(node));
}

/// Breaks links among nodes that lead a lane each. Returns the leaders once the group takes writes again, ascending.
fn leaders_without(nodes: u8, links: &[(u64, u64)]) -> Vec<u64> {
    let (group, mut cluster) = (GroupId(2), Cluster::new(nodes.into(), 1, 1 << 20, 7));
    let leaders = |cluster: &Cluster| {
        let leaders = (0..nodes).filter_map(|lane| cluster.leader(group.with_lane(lane.into())));
        let mut leaders: Vec<_> = leaders.map(|it| it.0).collect();
        leaders.sort_unstable();
        leaders
    };
    let (replicas, (replace_after_s, balance, paused, leader_zone)) =
        (Some(nodes), Default::default());
    let policy =
        PlacementOperation::Policy { replicas, replace_after_s, balance, paused, leader_zone };
    cluster.governed(NODES[0], &policy);
    cluster.governed(NODES[0], &PlacementOperation::Join { groups: 1, lanes: nodes.into() });
    cluster.run_rounds(1_000);
    cluster.run_until(5_000, |it| leaders(it).into_iter().eq(1..=nodes.into()) && it.is_settled());
    let map = cluster.map_of(NODES[0]);
    let is_owned = |key: &String| map.group_of(Slot::of_key(key.as_bytes())) == group;
    let key = (0..100).map(|at| format!("k{at}")).find(is_owned).expect("half of all keys");
    let mut client = Client::open(&mut cluster, 1, group);
    for (from, to) in links.iter().flat_map(|&(one, other)| [(one, other), (other, one)]) {
        cluster.cuts.insert((NodeId(from), NodeId(to)));
        cluster.step(NodeId(from), Input::NodeDown { node: NodeId(to) });
    }
    cluster.run_rounds(500);
    let settled = leaders(&cluster);
    let connection = client.send_put(&mut cluster, NodeId(settled[0]), &key, b"value");
    let outcome = Client::answer(&mut cluster, connection, 500).map(|reply| reply.outcome);
    assert_eq!(outcome, Some(Outcome::Ok), "led by {settled:?}");
    for _ in 0..1_000 {
        cluster.round();
        assert_eq!(leaders(&cluster), settled);
    }
    let told = map_told(&mut cluster, NodeId(settled[0]), 1 << 20);
    assert_eq!(told.groups[1].other_leaders, [NodeId(settled[0])], "the group still has lanes");
    settled
}

#[test]
fn lanes_gather_on_one_voter_if_every_voter_has_a_broken_link() {
    assert_eq!(leaders_without(5, &[(1, 2), (3, 4), (5, 1)]), [2; 5]);
}

#[test]
fn lanes_of_three_voters_go_to_the_one_that_reaches_both_others() {
    assert_eq!(leaders_without(3, &[(1, 2)]), [3; 3]);
}

/// The new member hears of the second lane first, and keeps none of its entries while the state is on its way.
#[test]
fn a_member_whose_state_cannot_go_on_does_not_become_the_only_voter() {
    let (group, [first, second, new]) = (GroupId(1), NODES);
    let mut gap_count = 0;
    for delay in 0..6 {
        let mut cluster = Cluster::with_lanes(2, 1 << 20);
        cluster.restart_with_entry_cache(256 << 10);
        cluster.entries_memory_max = 1;
        cluster.restart(new);
        let (mut client, key) = Client::with_key(&mut cluster, group);
        let set_voters = |cluster: &mut Cluster, voters: &[NodeId]| {
            cluster.run_rounds(1_000);
            let (leader, voters) = (cluster.await_leader(1_000, group), voters.to_vec());
            cluster.administer(leader, group, GroupOperation::Set { voters });
        };
        set_voters(&mut cluster, &[first, second]);
        cluster.run_until(5_000, |it| it.holders(group.with_lane(1)).len() == 2);
        client.put_times(&mut cluster, &key, 40, &[0; 10_000]);
        cluster.cut(first, new);
        set_voters(&mut cluster, &[new]);
        cluster.run_until(1_000, |it| it.replica(new, group.with_lane(1)).is_some());
        cluster.run_rounds(50);
        cluster.mend_cuts();
        cluster.run_rounds(delay);
        client.send_put(&mut cluster, second, &key, b"old");
        cluster.run_rounds(10);
        let members = cluster.members(first, group);
        if cluster.replica(new, group).is_some_and(|it| it.quarantined) {
            gap_count += 1;
            assert_eq!(members.expect("it still leads").voters, [first, second], "after {delay}");
        }
        cluster.run_until(5_000, |it| it.holders(group) == [new]);
        client.put(&mut cluster, &key, b"new");
    }
    assert!(gap_count > 0, "it was not tried");
}
