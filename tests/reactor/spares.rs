//! Tests the loss of two spare nodes that were the majority of an idle group, while three other nodes hold all keys.

use sunstar::base::{Freshness, GroupId, NodeId};
use sunstar::reactor::{
    GroupError, GroupOperation, GroupStatus, Input, PlacementOperation, readiness_replicas,
};

use super::cluster::{Cluster, G1, G2, N1};
use super::governance::{add_node, view};
use super::users::{answers, change};

const HOLDERS: [NodeId; 3] = [N1, NodeId(2), NodeId(3)];
const SPARES: [NodeId; 2] = [NodeId(4), NodeId(5)];

/// More rounds than a group takes to count as stranded.
const LONG: usize = 4_000;

/// A cluster in which g1 is on the holders, and g2 on n1 and the spares. Slot 0 belongs to `owner`, and
/// all others to g1.
fn cluster(owner: GroupId) -> Cluster {
    let mut cluster = Cluster::new(3, 2, 1 << 20, 1);
    cluster.run_until(LONG, |it| it.reactor(N1).cluster_version().is_some());
    cluster.governed(N1, &PlacementOperation::Move { slots: vec![(1, 16_383)], to: G1 });
    cluster.governed(N1, &PlacementOperation::Move { slots: vec![(0, 0)], to: owner });
    for node in SPARES {
        cluster.governed(N1, &add_node(node.0));
        cluster.run_until(LONG, |it| it.map_of(N1).node(node).is_some());
        cluster.join(node, N1);
    }
    for (group, voters) in [(G1, HOLDERS), (G2, [N1, SPARES[0], SPARES[1]])] {
        settle(&mut cluster);
        cluster.run_until(LONG, |it| {
            it.administer(N1, group, GroupOperation::Set { voters: voters.to_vec() });
            it.map_of(N1).group(group).is_some_and(|info| info.members == voters)
        });
    }
    settle(&mut cluster);
    cluster
}

fn settle(cluster: &mut Cluster) {
    cluster.run_until(LONG, |it| view(it, 1).has_converged());
}

fn lose_spares(cluster: &mut Cluster) {
    cluster.crash_each(SPARES);
    cluster.run_rounds(LONG);
}

/// Asks for both drains first: without the nodes' reports, the map would give replicas to the other spare.
fn drain_spares(cluster: &mut Cluster) {
    for node in SPARES {
        cluster.governed(N1, &PlacementOperation::Drain { node });
    }
}

fn unready(cluster: &Cluster) -> Vec<String> {
    let reactor = cluster.reactor(N1);
    let (replicas, is_up) = (reactor.status(false).groups, |it| reactor.up_since(it).is_some());
    let is_reached = |node| node == N1 || is_up(node);
    let needed =
        readiness_replicas(&cluster.map_of(N1), N1, replicas.iter().collect(), &is_reached);
    needed.into_iter().filter_map(GroupStatus::unready_reason).collect()
}

fn groups(cluster: &Cluster) -> Vec<u32> {
    cluster.map_of(N1).groups.iter().map(|info| info.id.0).collect()
}

#[test]
fn lost_spares_hold_up_nothing_and_delete_their_replicas_if_they_return() {
    let mut cluster = cluster(G1);
    lose_spares(&mut cluster);
    assert_eq!((cluster.leader(G2), unready(&cluster)), (None, vec![]));
    change(&mut cluster, N1, 7);
    cluster.run_until(LONG, |it| answers(it) == [(7, Ok(()))]);
    assert_eq!(groups(&cluster), [1, 2], "repair is off");

    cluster.crash_each(HOLDERS);
    cluster.start_each(SPARES);
    cluster.run_rounds(1_000);
    assert_eq!(cluster.users[&SPARES[0]].1, Freshness::Unconfirmed, "they have missed a change");
    cluster.crash_each(SPARES);
    cluster.start_each(HOLDERS);
    cluster.run_until(LONG, |it| {
        unready(it).is_empty() && it.reactor(N1).replay_progress().unapplied == 0
    });

    drain_spares(&mut cluster);
    cluster.governed(N1, &PlacementOperation::RemoveNode { node: SPARES[1] });
    cluster.start_each(SPARES);
    cluster.run_until(LONG, |it| it.holders(G2).is_empty());
    settle(&mut cluster);
    assert_eq!((groups(&cluster), cluster.map_of(N1).owning_groups()), (vec![1, 3], vec![G1]));
}

#[test]
fn a_group_that_has_yet_to_give_a_slot_away_is_waited_for() {
    let mut cluster = cluster(G2);
    lose_spares(&mut cluster);
    cluster.governed(N1, &PlacementOperation::Move { slots: vec![(0, 0)], to: G1 });
    drain_spares(&mut cluster);
    change(&mut cluster, N1, 7);
    cluster.run_rounds(2 * LONG);
    assert_eq!((answers(&mut cluster), groups(&cluster)), (vec![], vec![1, 2]));
    assert_eq!(unready(&cluster), ["group g2 has no leader"]);
    let removal = cluster.govern(N1, &PlacementOperation::RemoveNode { node: SPARES[0] });
    assert_eq!(removal.expect("answered").unwrap_err().reason, GroupError::UnderWay);
}

#[test]
fn a_change_just_after_a_restart_gives_a_stranded_group_no_slots() {
    let mut cluster = cluster(G1);
    cluster.crash_each(SPARES.into_iter().chain(HOLDERS));
    for node in HOLDERS {
        cluster.start(node);
        cluster.step(node, Input::SuperviseAtBootstrap { auto_balance: false });
    }
    cluster.run_until(LONG, |it| unready(it).is_empty());
    let operation = PlacementOperation::Move { slots: vec![(0, 0)], to: G2 };
    cluster.step(N1, Input::Placement { ticket: 7, operation });
    let is_refused =
        |it: &Cluster| format!("{:?}", it.admin_answers).contains("g2 would get slots");
    cluster.run_until(2 * LONG, |it| is_refused(it));
}

#[test]
fn repair_replaces_a_stranded_group_unless_it_is_paused() {
    let policy = |paused| PlacementOperation::Policy {
        replicas: None,
        replace_after_s: Some(1),
        balance: None,
        paused: Some(paused),
        leader_zone: None,
    };
    let mut cluster = cluster(G1);
    cluster.governed(N1, &policy(true));
    lose_spares(&mut cluster);
    assert!(view(&mut cluster, 1).groups[1].stranded);
    cluster.governed(N1, &policy(false));
    cluster.run_until(LONG, |it| groups(it) == [1, 3] && it.leader(GroupId(3)).is_some());
}

#[test]
fn a_group_whose_voters_are_lost_gets_no_slots_although_the_map_names_live_members() {
    let mut cluster = cluster(G2);
    lose_spares(&mut cluster);
    drain_spares(&mut cluster);
    let leader = cluster.await_leader(LONG, GroupId(0));
    cluster.step(leader, Input::SuperviseAtBootstrap { auto_balance: false });
    let operation = PlacementOperation::Leave { groups: vec![G1] };
    cluster.step(leader, Input::Placement { ticket: 7, operation });
    cluster.run_until(10 * LONG, |it| !it.admin_answers.is_empty());
    let answer = format!("{:?}", cluster.admin_answers);
    assert!(answer.contains("g2 would get slots, and has no majority"), "{answer}");
}
