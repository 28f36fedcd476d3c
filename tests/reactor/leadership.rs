//! Tests deliberate leadership transfers: away from nodes that stop, and back to preferred leaders.

use sunstar::base::{GroupId, NodeId, Term};
use sunstar::reactor::{GroupOperation, Input};
use sunstar::wire::client::{OperationKind, Outcome};

use super::client::Client;
use super::cluster::{Cluster, G1};
use super::drains::Writer;

const GROUPS: u32 = 3;
const SEGMENT_BYTES: usize = 4 << 20;
/// A number of rounds that is shorter than the election timeout.
const SOON: usize = 50;
/// The number of rounds within which an undisturbed group returns to its preferred leader.
const STEADY: usize = 1_500;

fn started(seed: u64) -> Cluster {
    Cluster::new(3, GROUPS, SEGMENT_BYTES, seed).once_led(GROUPS)
}

fn preferred(cluster: &Cluster, group: GroupId) -> NodeId {
    cluster.map().group(group).expect("of the map").preferred_leader
}

fn term(cluster: &Cluster, group: GroupId) -> Term {
    let groups = cluster.groups().into_iter().map(|(_, status)| status);
    groups.filter(|status| status.group == group).map(|status| status.term).max().expect("runs")
}

#[test]
fn a_node_that_stops_hands_over_without_an_election_timeout() {
    let mut cluster = started(51);
    let leaving = cluster.leader(G1).expect("started");
    let before = term(&cluster, G1);
    let mut load = Writer::new(&mut cluster, G1);
    (0..SOON).for_each(|_| load.round(&mut cluster));
    let done = load.client.sequence;
    cluster.hand_over(leaving);
    (0..SOON).for_each(|_| load.round(&mut cluster));
    assert!(cluster.has_handed_over(leaving));
    let leader = cluster.leader(G1).expect("somebody else");
    assert_ne!(leader, leaving);
    assert_eq!(term(&cluster, G1), Term(before.0 + 1), "one election, and that won");
    assert!(load.client.sequence > done + 5, "writes went on: {done} {}", load.client.sequence);
    assert!(load.redirects <= 1, "sent in circles: {}", load.redirects);
    // Stopping the former leader must not interrupt writes.
    cluster.crash(leaving);
    let done = load.client.sequence;
    (0..SOON).for_each(|_| load.round(&mut cluster));
    assert!(load.client.sequence > done + 5, "{done} {}", load.client.sequence);
    assert_eq!(term(&cluster, G1), Term(before.0 + 1));
}

#[test]
fn reads_wait_for_the_successor() {
    let (mut cluster, mut client, key) = started(52).with_client();
    client.put(&mut cluster, &key, b"v");
    let leaving = cluster.leader(G1).expect("started");
    cluster.hand_over(leaving);
    // Every node must serve reads during the transfer.
    for _ in 0..8 {
        client.assert_reads(&mut cluster, &key, b"v");
    }
    assert!(cluster.has_handed_over(leaving));
}

#[test]
fn who_has_nobody_to_hand_over_to_may_go_at_once() {
    let mut cluster = started(53);
    let last = cluster.leader(G1).expect("started");
    cluster.crash_each(cluster.others(last));
    cluster.hand_over(last);
    // For groups that others led, requests wait a moment for a leader that does not come.
    cluster.run_until(SOON, |cluster| cluster.has_handed_over(last));
}

#[test]
fn a_successor_that_does_not_answer_is_not_waited_for_for_ever() {
    let mut cluster = started(54);
    let leaving = cluster.leader(G1).expect("started");
    // The followers appear to be up, but receive nothing from the leader.
    cluster.cuts.extend(cluster.ids().into_iter().map(|other| (leaving, other)));
    cluster.hand_over(leaving);
    assert!(!cluster.has_handed_over(leaving));
    cluster.run_until(2_000, |cluster| cluster.has_handed_over(leaving));
}

#[test]
fn nodes_that_all_stop_do_not_pass_it_on_for_ever() {
    let mut cluster = started(57);
    let before = term(&cluster, G1);
    cluster.ids().into_iter().for_each(|id| cluster.hand_over(id));
    cluster.settle_when(2_000, |it| it.ids().into_iter().all(|id| it.has_handed_over(id)));
    cluster.run_rounds(STEADY);
    // Each of the three nodes transfers the leadership at most twice.
    assert!(term(&cluster, G1).0 <= before.0 + 6, "{before:?} {:?}", term(&cluster, G1));
}

#[test]
fn leadership_goes_back_to_the_preferred_node_once_that_is_steady() {
    let mut cluster = started(55);
    let away = preferred(&cluster, G1);
    cluster.crash(away);
    cluster.await_leader(5_000, G1);
    let mut load = Writer::new(&mut cluster, G1);
    (0..STEADY).for_each(|_| load.round(&mut cluster));
    cluster.start(away);
    let held = cluster.leader(G1);
    for _ in 0..300 {
        load.round(&mut cluster);
        assert_eq!(cluster.leader(G1), held, "too soon");
    }
    let before = term(&cluster, G1);
    (0..STEADY).for_each(|_| load.round(&mut cluster));
    for group in (1..=GROUPS).map(GroupId) {
        assert_eq!(cluster.leader(group), Some(preferred(&cluster, group)), "{group}");
    }
    assert_eq!(term(&cluster, G1), Term(before.0 + 1), "by one transfer");
    assert!(load.redirects <= 1, "{}", load.redirects);
}

#[test]
fn a_preferred_node_that_cannot_lead_is_asked_ever_more_rarely() {
    let mut cluster = started(56);
    let away = preferred(&cluster, G1);
    cluster.crash(away);
    cluster.await_leader(5_000, G1);
    cluster.start(away);
    cluster.run_until(2_000, |cluster| cluster.is_settled());
    let leader = cluster.leader(G1).expect("waited for");
    // The preferred node can receive but not send, so it campaigns when asked and cannot win.
    cluster.cuts.extend(cluster.others(away).into_iter().map(|other| (away, other)));
    let mut asked = 0;
    let mut waiting = false;
    for _ in 0..20_000 {
        cluster.round();
        let waits = !cluster.has_handed_over(leader);
        asked += usize::from(waits && !waiting);
        waiting = waits;
    }
    assert!((2..=8).contains(&asked), "asked {asked} times in twenty seconds");
    assert_eq!(cluster.leader(G1), Some(leader));
}

/// A leader loses its log tail and is elected again. Its new proposals reuse earlier indexes, and must be answered.
#[test]
fn who_leads_again_tells_what_became_of_the_new_entries() {
    let (mut cluster, mut client, key) = super::expiry::started(5);
    client.write(&mut cluster, OperationKind::Append, &key, b"x");
    let mut strangers: Vec<_> = (10..30).map(|it| Client::open(&mut cluster, it, G1)).collect();
    let leader = cluster.leader(G1).expect("undisturbed");
    cluster.cut_off(leader, cluster.others(leader));
    // Nobody else will ever have these entries.
    for stranger in &mut strangers {
        stranger.send_write(&mut cluster, leader, OperationKind::Append, &key, b"lost");
        cluster.round();
    }
    let leads = |cluster: &Cluster, wanted: bool| {
        cluster.leader(G1).is_some_and(|found| (found == leader) == wanted)
    };
    cluster.run_until(5_000, |cluster| leads(cluster, false));
    cluster.cuts.clear();
    cluster.run_until(5_000, |cluster| cluster.is_settled() && leads(cluster, false));
    let other = cluster.leader(G1).expect("just seen");
    _ = cluster.administer(other, G1, GroupOperation::Transfer { node: leader });
    cluster.run_until(5_000, |cluster| cluster.is_settled() && leads(cluster, true));
    let connection = client.send_write(&mut cluster, leader, OperationKind::Append, &key, b"y");
    let reply = Client::answer(&mut cluster, connection, 50).expect("nothing more is needed");
    assert_eq!((reply.outcome, reply.answers[0].0.number), (Outcome::Ok, 2));
}

/// Either of the two others may be the one that shares the zone, so whoever wins is outside it in one of the runs.
#[test]
fn a_group_whose_preferred_leader_is_gone_is_led_in_the_leaders_zone() {
    for (position, stops) in [(0, false), (1, false), (0, true), (1, true)] {
        let mut cluster = started(58);
        let first = preferred(&cluster, G1);
        cluster.run_until(STEADY, |cluster| cluster.leader(G1) == Some(first));
        let second = cluster.ids().into_iter().filter(|&it| it != first).nth(position);
        let nodes = [first, second.expect("there are three")];
        for node in cluster.ids() {
            cluster.step(node, Input::LeaderZone { nodes: &nodes });
        }
        if stops {
            cluster.hand_over(first);
            cluster.run_until(SOON, |cluster| cluster.leader(G1) == second);
        }
        cluster.crash(first);
        cluster.run_until(STEADY, |cluster| cluster.leader(G1) == second);
        let before = term(&cluster, G1);
        cluster.run_rounds(STEADY);
        assert_eq!(term(&cluster, G1), before, "it stays there");
        cluster.start(first);
        cluster.run_until(STEADY, |cluster| cluster.leader(G1) == Some(first));
    }
}
