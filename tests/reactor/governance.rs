//! Tests the shard master: its requests, the distribution of its map, and the membership changes that follow.

use sunstar::base::{GroupId, NodeId, SlotSet};
use sunstar::placement::META;
use sunstar::reactor::{
    AdminOutcome, GroupError, GroupOperation, GroupPlacement, Input, PlacementOperation,
    PlacementView,
};

use super::cluster::{Cluster, Faults, G1};
use super::replacement::{let_in, replace_in};

const SEGMENT_BYTES: usize = 128 << 10;

fn started(nodes: u64, groups: u32, seed: u64) -> Cluster {
    Cluster::new(nodes, groups, SEGMENT_BYTES, seed).once_led(1)
}

pub(super) fn add_node(id: u64) -> PlacementOperation {
    PlacementOperation::AddNode {
        zone: None,
        memory: None,
        node: NodeId(id),
        client_address: format!("127.0.0.1:{}", 7_000 + id),
        peer_address: format!("127.0.0.1:{}", 8_000 + id),
    }
}

pub(super) fn view(cluster: &mut Cluster, at: u64) -> PlacementView {
    for _ in 0..100 {
        match cluster.govern(NodeId(at), &PlacementOperation::Query { epoch: None }) {
            Some(Ok(view)) => return view,
            _ => cluster.run_rounds(20),
        }
    }
    panic!("n{at} is never answered");
}

/// Returns whether all running nodes have the shard map of `epoch`.
fn all_know(cluster: &Cluster, epoch: u64) -> bool {
    cluster.ids().into_iter().all(|id| cluster.map_of(id).epoch == epoch)
}

fn nodes(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

#[test]
fn any_node_can_ask_and_every_node_learns_the_new_map() {
    let mut cluster = started(3, 2, 1);
    for node in 1..=3 {
        let view = view(&mut cluster, node);
        assert_eq!((view.epoch, view.groups.len(), view.nodes.len()), (1, 2, 3));
        assert_eq!(view.meta.members, nodes(&[1, 2, 3]));
    }
    cluster.governed(NodeId(2), &add_node(4));
    cluster.run_until(1_000, |cluster| all_know(cluster, 2));
    let refused = cluster.govern(NodeId(1), &add_node(4)).expect("answered");
    assert_eq!(refused.expect_err("it is so already").reason, GroupError::NoChange);
    let history = PlacementOperation::History { last: 9 };
    let told = cluster.govern(NodeId(3), &history).expect("answered").expect("accepted");
    assert_eq!(told.history.len(), 1, "{told:?}");
    let old = PlacementOperation::Query { epoch: Some(1) };
    let old = cluster.govern(NodeId(3), &old).expect("answered").expect("kept");
    assert_eq!((old.epoch, old.nodes.len()), (1, 3));
    let never = PlacementOperation::Query { epoch: Some(3) };
    let refused = cluster.govern(NodeId(3), &never).expect("answered");
    assert_eq!(refused.expect_err("never was").reason, GroupError::Refused);
}

#[test]
fn the_map_and_the_master_outlive_their_processes() {
    let mut cluster = started(3, 2, 2);
    cluster.governed(NodeId(2), &add_node(4));
    cluster.run_until(1_000, |cluster| all_know(cluster, 2));
    cluster.restart_all();
    assert!(all_know(&cluster, 2), "it was kept");
    cluster.await_led(2_000, 1);
    assert_eq!(view(&mut cluster, 1).epoch, 2);
    cluster.assert_replicas_agree();
}

/// A leader may respond late, without knowing that the requesting node has restarted since.
#[test]
fn an_answer_to_an_earlier_life_is_not_taken_for_another() {
    let mut cluster = started(3, 2, 6);
    let leader = cluster.leader(META).expect("settled");
    let others = cluster.others(leader);
    cluster.held.extend([leader, others[1]]);
    let wrong = PlacementOperation::Move { slots: vec![(0, 0)], to: GroupId(77) };
    assert!(cluster.govern(others[0], &wrong).is_none(), "the log stands still");
    cluster.restart(others[0]);
    cluster.run_rounds(3);
    let query =
        Input::Placement { ticket: 9, operation: PlacementOperation::Query { epoch: None } };
    cluster.admin_answers.clear();
    cluster.step(others[0], query);
    cluster.run_rounds(3);
    cluster.held.clear();
    cluster.run_rounds(100);
    let answer = cluster.admin_answers.pop().expect("answered").answer;
    let AdminOutcome::ShardMaster(answer) = answer else { panic!("{answer:?}") };
    assert!(answer.is_ok(), "{answer:?}");
}

#[test]
fn reads_that_a_lost_leader_was_to_answer_are_refused_at_once_and_changes_are_not() {
    let mut cluster = started(3, 3, 6);
    let leader = cluster.leader(META).expect("settled");
    let group =
        (1..=3).map(GroupId).find(|&it| cluster.leader(it) == Some(leader)).expect("one each");
    let other = cluster.ids().into_iter().find(|id| *id != leader).expect("three");
    for input in [
        Input::Placement { ticket: 1, operation: PlacementOperation::Query { epoch: None } },
        Input::Placement { ticket: 2, operation: add_node(4) },
        Input::AdminGroup { ticket: 3, group, operation: GroupOperation::Members {} },
        Input::AdminGroup { ticket: 4, group, operation: GroupOperation::Transfer { node: other } },
    ] {
        cluster.step(other, input);
    }
    cluster.crash(leader);
    cluster.round();
    let refused = cluster.admin_answers.iter().map(|it| match &it.answer {
        AdminOutcome::Group(Err(refusal)) | AdminOutcome::ShardMaster(Err(refusal)) => {
            (it.ticket, refusal.reason)
        }
        answer => panic!("{answer:?}"),
    });
    assert_eq!(refused.collect::<Vec<_>>(), [1, 3].map(|it| (it, GroupError::NoLeader)));
}

#[test]
fn a_node_that_was_away_or_missed_it_is_told_the_map() {
    let mut cluster = started(3, 1, 3);
    cluster.crash(NodeId(3));
    cluster.governed(NodeId(1), &add_node(4));
    cluster.start(NodeId(3));
    cluster.run_until(1_000, |cluster| all_know(cluster, 2));
    cluster.faults = Faults { lost_percent: 40, ..Faults::default() };
    cluster.governed(NodeId(1), &add_node(5));
    cluster.run_until(3_000, |cluster| all_know(cluster, 3));
}

/// A node with an old shard map may reject the node that leads the meta group.
#[test]
fn a_node_that_is_not_reached_by_the_meta_groups_leader_is_told_the_map_by_others() {
    let mut cluster = started(3, 1, 8);
    let leader = cluster.leader(META).expect("settled");
    let [away, other] = cluster.others(leader)[..] else { panic!("three nodes") };
    cluster.crash(away);
    cluster.governed(other, &add_node(4));
    cluster.cut(leader, away);
    cluster.start(away);
    cluster.run_until(1_000, |cluster| all_know(cluster, 2));
    // The map also spreads without a restart, and when the link to the informed node is down at first.
    cluster.governed(other, &add_node(5));
    cluster.run_until(1_000, |cluster| all_know(cluster, 3));
    cluster.cut(other, away);
    cluster.governed(other, &add_node(6));
    cluster.run_until(1_000, |cluster| cluster.map_of(other).epoch == 4);
    cluster.run_rounds(100);
    assert_eq!(cluster.map_of(away).epoch, 3, "cut off");
    cluster.cuts.retain(|(one, two)| ![*one, *two].contains(&other));
    cluster.reset_link(other, away);
    cluster.run_until(1_000, |cluster| all_know(cluster, 4));
}

#[test]
fn a_drained_node_holds_nothing_and_can_be_removed() {
    let mut cluster = started(4, 4, 4);
    let drain = PlacementOperation::Drain { node: NodeId(1) };
    let remove = PlacementOperation::RemoveNode { node: NodeId(1) };
    let refused = cluster.govern(NodeId(2), &remove).expect("answered");
    assert!(refused.is_err(), "not drained: {refused:?}");
    cluster.governed(NodeId(1), &drain);
    cluster.run_until(20_000, |cluster| cluster.replicas(NodeId(1)).is_empty());
    let map = cluster.map_of(NodeId(2));
    for info in map.all_groups() {
        assert_eq!(cluster.holders(info.id), info.members, "{}", info.id);
    }
    cluster.run_until(2_000, |cluster| cluster.is_settled());
    cluster.governed(NodeId(2), &remove);
    cluster.run_until(1_000, |cluster| all_know(cluster, 3));
    assert_eq!(view(&mut cluster, 3).nodes.len(), 3);
}

/// The meta group's leader may have missed that a group added the node, and that group may be unavailable.
#[test]
fn a_node_stays_until_every_group_has_said_that_it_is_out() {
    let mut cluster = started(7, 2, 12);
    let group = GroupId(2);
    let members = |cluster: &Cluster, at| cluster.mapped_members(at, group);
    // The shard master and the other group are on the first three.
    let set = GroupOperation::Set { voters: nodes(&[4, 5, 6]) };
    while members(&cluster, NodeId(1)) != nodes(&[4, 5, 6]) {
        let _ = cluster.administer(NodeId(4), group, set.clone());
        cluster.run_rounds(50);
    }
    cluster.run_until(5_000, |cluster| cluster.holders(group) == nodes(&[4, 5, 6]));
    let master = cluster.leader(META).expect("settled");
    cluster.cut_off(master, (4..=7).map(NodeId));
    cluster.governed(master, &PlacementOperation::Drain { node: NodeId(4) });
    assert_eq!(members(&cluster, master), nodes(&[5, 6, 7]));
    cluster.run_until(5_000, |cluster| cluster.holders(group) == nodes(&[5, 6, 7]));
    cluster.crash_each(nodes(&[5, 6]));
    cluster.governed(master, &PlacementOperation::Drain { node: NodeId(7) });
    let remove = PlacementOperation::RemoveNode { node: NodeId(7) };
    let refused = cluster.govern(master, &remove).expect("answered").expect_err("it holds one");
    assert_eq!(refused.reason, GroupError::UnderWay, "{refused:?}");
    cluster.cuts.clear();
    cluster.start_each(nodes(&[5, 6]));
    cluster.run_until(20_000, |cluster| cluster.replicas(NodeId(7)).is_empty());
    cluster.governed(master, &remove);
}

/// A change that is already in the log may assign slots or replicas to the group or node being removed.
#[test]
fn nothing_goes_while_another_change_is_on_its_way_through_the_log() {
    let mut cluster = started(4, 2, 8);
    let group = GroupId(2);
    let leader = cluster.leader(META).expect("settled");
    // The test first waits until every group has reported the current epoch.
    let known = |view: &PlacementView| {
        let there = |it: &GroupPlacement| it.progress.is_some_and(|at| at.epoch == view.epoch);
        view.groups.iter().all(there)
    };
    while !known(&view(&mut cluster, 2)) {
        cluster.run_rounds(20);
    }
    let changes = [
        PlacementOperation::Leave { groups: vec![group] },
        PlacementOperation::Forget { group },
        PlacementOperation::Drain { node: NodeId(1) },
        PlacementOperation::RemoveNode { node: NodeId(1) },
    ];
    // All changes arrive at once, so the leader validates each while the earlier ones are only in its log.
    for (ticket, operation) in (100..).zip(&changes) {
        cluster.step(leader, Input::Placement { ticket, operation: operation.clone() });
    }
    cluster.run_until(2_000, |cluster| cluster.admin_answers.len() == changes.len());
    let answers = format!("{:?}", cluster.admin_answers);
    let view = view(&mut cluster, 2);
    assert_eq!((view.groups.len(), view.nodes.len()), (2, 4), "{answers}");
    assert_eq!(view.groups[1].slot_count, 0, "it has left");
    cluster.governed(NodeId(2), &changes[1]);
    cluster.run_until(20_000, |cluster| cluster.replicas(NodeId(1)).is_empty());
    cluster.governed(NodeId(2), &changes[3]);
    let leader = cluster.leader(G1).expect("settled");
    let served = cluster.reactor(leader).served_slots(G1).expect("it leads");
    assert_eq!(*served, SlotSet::full(), "no slot went with the group");
}

/// Removing a node that is not drained must be rejected outright, instead of waiting for its replicas to leave.
#[test]
fn who_may_have_replicas_or_slots_is_told_to_give_them_away_first() {
    let mut cluster = started(4, 2, 9);
    let refusal = |cluster: &mut Cluster, operation| {
        let answer = cluster.govern(NodeId(2), &operation).expect("answered");
        let refusal = answer.expect_err("refused");
        assert_eq!(refusal.reason, GroupError::Refused, "{refusal:?}");
        refusal.message
    };
    let told = refusal(&mut cluster, PlacementOperation::RemoveNode { node: NodeId(1) });
    assert!(told.contains("not drained"), "{told}");
    let told = refusal(&mut cluster, PlacementOperation::Forget { group: G1 });
    assert!(told.contains("not leaving"), "{told}");
}

#[test]
fn a_new_node_takes_its_share_of_the_replicas() {
    let mut cluster = started(3, 4, 5);
    cluster.governed(NodeId(1), &add_node(4));
    cluster.run_until(1_000, |cluster| all_know(cluster, 2));
    cluster.join(NodeId(4), NodeId(2));
    cluster.governed(NodeId(4), &PlacementOperation::Drain { node: NodeId(2) });
    cluster.run_until(20_000, |cluster| cluster.replicas(NodeId(2)).is_empty());
    assert_eq!(cluster.holders(META), nodes(&[1, 3, 4]));
    cluster.assert_converges(2_000);
}

#[test]
fn a_drain_goes_on_under_another_leader_after_every_process_died() {
    let mut cluster = started(4, 2, 6);
    cluster.governed(NodeId(2), &PlacementOperation::Drain { node: NodeId(1) });
    for round in 0..6 {
        cluster.run_rounds(17 * round);
        cluster.restart_all();
    }
    cluster.run_until(20_000, |cluster| cluster.replicas(NodeId(1)).is_empty());
    cluster.assert_converges(2_000);
}

/// The shard map returns to the current voters while a change to other voters is pending.
#[test]
fn a_change_on_its_way_is_undone_when_the_map_goes_back() {
    let mut cluster = started(4, 1, 10);
    let members = cluster.mapped_members(NodeId(1), G1);
    let other = (1..=4).map(NodeId).find(|node| !members.contains(node)).expect("one of four");
    let asked = members[1];
    // The new member cannot catch up, so the change waits for it.
    cluster.held.insert(other);
    cluster.governed(asked, &PlacementOperation::Drain { node: members[0] });
    cluster.run_rounds(200);
    cluster.governed(asked, &PlacementOperation::Undrain { node: members[0] });
    cluster.governed(asked, &PlacementOperation::Drain { node: other });
    cluster.run_rounds(200);
    cluster.held.remove(&other);
    cluster.run_until(5_000, |cluster| cluster.replicas(other).is_empty());
    assert_eq!(cluster.map_of(asked).group(G1).expect("listed").members, members);
    cluster.run_rounds(500);
    assert_eq!((cluster.holders(G1), cluster.holders(META)), (members.clone(), members));
}

/// A membership change waits for all new members, and the shard map may drop one of them meanwhile.
#[test]
fn a_change_that_waits_for_a_node_gives_way_when_the_map_names_another() {
    let mut cluster = started(5, 1, 11);
    let members = cluster.mapped_members(NodeId(1), G1);
    let asked = members[1];
    cluster.governed(asked, &PlacementOperation::Drain { node: members[0] });
    let wanted = |cluster: &Cluster| cluster.mapped_members(asked, G1);
    let first = wanted(&cluster);
    let away = *first.iter().find(|node| !members.contains(node)).expect("one is new");
    cluster.held.insert(away);
    cluster.run_rounds(200);
    cluster.governed(asked, &PlacementOperation::Drain { node: away });
    cluster.run_until(5_000, |cluster| {
        let (holders, wanted) = (cluster.holders(G1), wanted(cluster));
        !wanted.contains(&away) && wanted.iter().all(|node| holders.contains(node))
    });
    cluster.run_until(5_000, |cluster| !cluster.holders(G1).contains(&members[0]));
}

/// Callers that wait for a membership change depend on the progress reported to the shard master.
#[test]
fn the_shard_master_hears_of_new_members_however_late_they_come() {
    let mut cluster = started(5, 3, 12);
    let (group, drained) = (GroupId(3), NodeId(5));
    let members = |cluster: &Cluster| cluster.mapped_members(NodeId(3), group);
    let before = members(&cluster);
    // The drained node hosts no other group and leads none, because a new leader would report everything again.
    let leaders = [META, group].map(|group| cluster.leader(group).expect("settled"));
    assert!(cluster.replicas(drained).len() == 1 && !leaders.contains(&drained), "{before:?}");
    cluster.held.insert(NodeId(1));
    cluster.governed(leaders[0], &PlacementOperation::Drain { node: drained });
    let after = members(&cluster);
    assert!(after.contains(&NodeId(1)) && !before.contains(&NodeId(1)), "{before:?}, {after:?}");
    cluster.run_rounds(3_000);
    assert!(!view(&mut cluster, leaders[0].0).has_converged(), "it has not come yet");
    cluster.held.remove(&NodeId(1));
    cluster.run_until(5_000, |cluster| cluster.replicas(drained).is_empty());
    cluster.run_rounds(1_000);
    assert_eq!([META, group].map(|group| cluster.leader(group)), leaders.map(Some));
    let view = view(&mut cluster, leaders[0].0);
    assert!(view.has_converged(), "{view:?}");
}

#[test]
fn members_that_an_administrator_chose_stay_until_the_map_says_otherwise() {
    let mut cluster = started(4, 1, 7);
    let members = cluster.mapped_members(NodeId(1), G1);
    let other = (1..=4).map(NodeId).find(|node| !members.contains(node)).expect("one of four");
    let voters: Vec<NodeId> = members[1..].iter().copied().chain([other]).collect();
    let set = GroupOperation::Set { voters: voters.clone() };
    let mut accepted = false;
    for _ in 0..100 {
        accepted |= matches!(cluster.administer(other, G1, set.clone()), Some(Ok(_)));
        cluster.run_rounds(50);
    }
    assert!(accepted);
    let mut sorted = voters.clone();
    sorted.sort_unstable();
    assert_eq!(cluster.holders(G1), sorted, "the map has said nothing since");
    let group = view(&mut cluster, 1).groups[0].clone();
    assert_eq!((&group.members, group.members_epoch), (&sorted, 1), "it took note");
    assert!(sorted.contains(&group.preferred_leader), "{group:?}");
    // A drain therefore also removes replicas that an administrator placed.
    cluster.governed(NodeId(1), &add_node(5));
    cluster.join(NodeId(5), NodeId(1));
    cluster.governed(NodeId(1), &PlacementOperation::Drain { node: other });
    cluster.run_until(20_000, |cluster| !cluster.holders(G1).contains(&other));
    let back = cluster.administer(other, G1, GroupOperation::Add { node: other, learner: false });
    let refusal = back.expect("answered").expect_err("it is to hold nothing");
    assert!(refusal.reason == GroupError::Refused, "{refusal:?}");
    let on_one = GroupOperation::Set { voters: vec![members[1]] };
    let refusal = cluster.administer(members[1], META, on_one).expect("answered");
    assert!(refusal.is_err_and(|it| it.message.contains("g0 keeps the shard map")));
}

/// The map names no learners, and yet nothing may be left of a group on a node that is drained.
#[test]
fn a_drained_node_gives_up_what_it_only_learns() {
    let mut cluster = started(4, 1, 14);
    let members = cluster.mapped_members(NodeId(1), G1);
    let other = (1..=4).map(NodeId).find(|node| !members.contains(node)).expect("one of four");
    let learns = GroupOperation::Add { node: other, learner: true };
    cluster.administer(members[0], G1, learns).expect("answered").expect("accepted");
    cluster.run_rounds(1_000);
    assert!(cluster.holders(G1).contains(&other), "it stays");
    cluster.governed(members[0], &PlacementOperation::Drain { node: other });
    cluster.run_until(5_000, |cluster| cluster.replicas(other).is_empty());
}

/// A replaced voter continues as a learner, even while a change that removes it is pending.
#[test]
fn nothing_is_left_on_a_node_that_was_replaced_while_it_was_drained() {
    let mut cluster = started(5, 3, 15);
    let (group, drained, away) = (GroupId(3), NodeId(5), NodeId(1));
    let asked = cluster.leader(group).expect("settled");
    cluster.held.insert(away);
    cluster.governed(asked, &PlacementOperation::Drain { node: drained });
    cluster.run_rounds(200);
    cluster.restart_wiped(drained);
    replace_in(&mut cluster, group, asked, drained);
    let_in(&mut cluster, drained);
    cluster.run_rounds(200);
    assert!(cluster.holders(group).contains(&drained), "the change waits for {away}");
    cluster.held.remove(&away);
    cluster.run_until(5_000, |cluster| cluster.replicas(drained).is_empty());
}

#[test]
fn a_leader_that_an_administrator_chose_stays() {
    let mut cluster = started(3, 2, 13);
    for _ in 0..2 {
        let (leader, node) = cluster.leader_and_follower(G1);
        let members = cluster.administer(leader, G1, GroupOperation::Transfer { node });
        members.expect("answered").expect("accepted");
        // The wait is longer than a leader that is not preferred would keep its leadership.
        cluster.run_rounds(2_000);
        assert_eq!(cluster.leader(G1), Some(node));
        assert_eq!(view(&mut cluster, 2).groups[0].preferred_leader, node);
    }
}

#[test]
fn who_comes_to_lead_the_meta_group_learns_how_far_the_groups_are() {
    let mut cluster = started(3, 2, 6);
    let all_known = |cluster: &mut Cluster| {
        let asked = cluster.leader(META).expect("settled");
        view(cluster, asked.0).groups.iter().all(|group| group.progress.is_some())
    };
    for _ in 0..3 {
        let leader = cluster.crash_leader(META);
        cluster.await_leader(1_000, META);
        cluster.start(leader);
        cluster.run_until(1_000, |cluster| cluster.is_settled() && cluster.leader(META).is_some());
        cluster.run_until(1_000, all_known);
    }
}

#[test]
fn a_node_corrects_its_addresses_in_the_map_once_after_its_start() {
    for nodes in [1, 3] {
        let (mut cluster, id) = (Cluster::new(nodes, 1, 1 << 20, 1).once_led(1), NodeId(nodes));
        cluster.run_rounds(1_000);
        let mut moved = cluster.map_of(id).node(id).expect("a founder").clone();
        (moved.peer_address, moved.client_address) = ("new:1".to_owned(), "new:2".to_owned());
        cluster.restart(id);
        cluster.step(id, Input::Advertise(&moved));
        cluster.run_until(4_000, |it| it.map_of(NodeId(1)).node(id) == Some(&moved));
        cluster.run_rounds(1_000);
        assert_eq!(cluster.admin_answers, []);

        cluster.governed(id, &add_node(nodes));
        cluster.run_rounds(1_000);
        assert_ne!(cluster.map_of(id).node(id), Some(&moved), "an operator's change stays");
    }
}
