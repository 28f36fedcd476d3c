//! Tests a group with several lanes: each lane's leader accepts writes, and the lanes merge into one order.

use sunstar::base::{CoreId, GroupId, Index, Micros, NodeId, Slot, Term};
use sunstar::raft::Configuration;
use sunstar::reactor::{CoreMessage, GroupLocation, GroupOperation, Input, PlacementOperation};
use sunstar::wire::client::{Answer, OperationKind, Outcome, Status};
use sunstar_testbed::extent;

use super::birth::map_told;
use super::client::Client;
use super::cluster::{Cluster, Faults, G1};
use super::gateways::Gateways;
use super::governance::add_node;

/// The group with three lanes.
const G2: GroupId = GroupId(2);
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// The number of rounds within which a group must converge.
const ROUNDS: usize = 5_000;

/// The election timeout of the simulated nodes.
const ELECTION_TIMEOUT: Micros = Micros::from_millis(100);

/// Three nodes, each of which leads one lane of a group.
fn started(segment_bytes: usize, seed: u64) -> Cluster {
    let mut cluster = Cluster::new(3, 1, segment_bytes, seed).once_led(1);
    cluster.governed(NODES[0], &PlacementOperation::Join { groups: 1, lanes: 3 });
    cluster.run_until(ROUNDS, is_whole);
    cluster
}

/// Whether all nodes merge all lanes, and each leads one; and half of the slots have come.
fn is_whole(cluster: &mut Cluster) -> bool {
    let lanes = [G2, G2.with_lane(1), G2.with_lane(2)];
    let leaders = lanes.map(|lane| cluster.leader(lane));
    let merged = |node: &NodeId| {
        cluster.is_up(*node)
            && cluster.replica(*node, G2).is_some_and(|it| it.lanes.len() == 3 && it.slots > 0)
    };
    NODES.iter().all(|node| leaders.contains(&Some(*node)) && merged(node))
        && cluster.replica(NODES[0], G2).is_some_and(|it| it.arriving == 0)
        && cluster.is_settled()
}

/// Returns a key that the group with lanes currently owns.
fn key(cluster: &Cluster, prefix: &str) -> String {
    let map = cluster.map_of(NODES[0]);
    let keys = (0..1_000).map(|i| format!("{prefix}-{i}"));
    let mut keys = keys.filter(|key| map.group_of(Slot::of_key(key.as_bytes())) == G2);
    keys.next().expect("half of all keys are the group's")
}

/// Starts a cluster, and returns it with a client and a key of the group that has lanes.
fn with_client(segment_bytes: usize, seed: u64) -> (Cluster, Client, String) {
    let mut cluster = started(segment_bytes, seed);
    let (client, key) = (Client::open(&mut cluster, 1, G2), key(&cluster, "k"));
    (cluster, client, key)
}

/// Appends to `key` through `node`, retrying until the write is applied.
fn write_at(
    cluster: &mut Cluster,
    client: &mut Client,
    node: NodeId,
    key: &str,
    value: &[u8],
) -> Answer {
    client.sequence += 1;
    let frame = client.frame(OperationKind::Append, key, value);
    for _ in 0..100 {
        let connection = client.send(cluster, node, &frame);
        match Client::answer(cluster, connection, 2_000) {
            Some(reply) if reply.outcome == Outcome::Ok => return reply.answers[0].0,
            _ => cluster.run_rounds(20),
        }
    }
    panic!("{node} never does it");
}

#[test]
fn every_node_takes_writes_and_all_of_them_are_read_everywhere() {
    let (mut cluster, mut client, key) = with_client(48 << 20, 1);
    let mut expected = Vec::new();
    let mut last = 0;
    for (round, node) in (0..9_u8).zip(NODES.into_iter().cycle()) {
        let answer = write_at(&mut cluster, &mut client, node, &key, &[b'a' + round]);
        expected.push(b'a' + round);
        assert_eq!((answer.status, answer.number), (Status::Ok, i64::from(round) + 1), "{node}");
        assert!(answer.index.0 > last, "one order: {answer:?} after {last}");
        last = answer.index.0;
        client.assert_reads(&mut cluster, &key, &expected);
    }
    cluster.assert_converges(1_000);
}

#[test]
fn a_command_that_is_sent_again_through_another_lane_is_done_once() {
    let (mut cluster, mut client, key) = with_client(48 << 20, 2);
    client.sequence += 1;
    let frame = client.frame(OperationKind::Increment, &key, &5_i64.to_le_bytes());
    // The command is sent twice to every node, all at once.
    let asked: Vec<_> =
        NODES.iter().chain(&NODES).map(|&node| client.send(&mut cluster, node, &frame)).collect();
    let reply_on = |connection| Client::answer(&mut cluster, connection, 500).expect("answered");
    let answers: Vec<Answer> = asked.into_iter().map(reply_on).map(|it| it.answers[0].0).collect();
    assert!(answers.iter().all(|answer| *answer == answers[0]), "{answers:?}");
    assert_eq!(client.get(&mut cluster, &key), Some(b"5".to_vec()));
}

#[test]
fn a_lost_leader_holds_the_others_up_until_its_lane_has_another() {
    for lost in NODES {
        let (mut cluster, mut client, key) = with_client(48 << 20, 3 + lost.0);
        for node in NODES {
            write_at(&mut cluster, &mut client, node, &key, b"x");
        }
        let lanes = [0, 1, 2].map(|lane| G2.with_lane(lane));
        let led = lanes.into_iter().find(|lane| cluster.leader(*lane) == Some(lost)).expect("one");
        cluster.crash(lost);
        let others = NODES.into_iter().filter(|node| *node != lost);
        let mut number = 3;
        for node in others.clone().cycle().take(10) {
            let begun = cluster.now;
            let answer = write_at(&mut cluster, &mut client, node, &key, b"y");
            let took = cluster.now.since(begun);
            assert!(took.0 < 3 * ELECTION_TIMEOUT.0, "without {lost}, nothing for {took:?}");
            number += 1;
            assert_eq!(answer.number, number, "{node}");
        }
        let is_replaced = cluster.leader(led).is_some_and(|leader| leader != lost);
        assert!(is_replaced, "{led} has another leader");
        cluster.start(lost);
        cluster.assert_agree_once(ROUNDS, is_whole);
        let expected = [&b"xxx"[..], &[b'y'; 10]].concat();
        client.assert_reads(&mut cluster, &key, &expected);
    }
}

/// Snapshots are taken while all lanes are written, and what comes behind them is in three logs.
/// The state's snapshot covers the logs of all lanes, and each lane has a small one of its own.
#[test]
fn a_damaged_snapshot_of_the_state_or_of_a_lane_is_made_up_for() {
    let (mut cluster, mut client, key) = with_client(64 << 10, 21);
    let (mut expected, damaged) = (Vec::new(), NODES[2]);
    let mut nodes = NODES.into_iter().cycle();
    let mut write = |cluster: &mut Cluster| {
        let node = nodes.next().expect("a cycle");
        write_at(cluster, &mut client, node, &key, &[b'x'; 700]);
        expected.extend([b'x'; 700]);
    };
    for lane in [0, 1, 2].map(|lane| G2.with_lane(lane)) {
        let newest = |cluster: &Cluster| cluster.disk(damaged).snapshots.get(&lane).map(|it| it.0);
        let before = newest(&cluster);
        while newest(&cluster) == before {
            write(&mut cluster);
        }
        cluster.crash(damaged);
        cluster.disk_mut(damaged).snapshots.get_mut(&lane).expect("just seen").1[100] ^= 0x10;
        cluster.start(damaged);
        cluster.run_until(ROUNDS, |it| is_whole(it) && it.would_be_certain(damaged));
        for written in (5..=30).step_by(5) {
            (0..5).for_each(|_| write(&mut cluster));
            assert!(cluster.would_be_certain(damaged), "{lane}, after {written} writes");
        }
    }
    client.assert_reads(&mut cluster, &key, &expected);
    cluster.assert_converges(ROUNDS);
}

#[test]
fn all_of_it_comes_back_from_snapshots_and_logs() {
    let (mut cluster, mut client, key) = with_client(1 << 20, 9);
    let big = self::key(&cluster, "big");
    for round in 0..4 {
        for node in NODES.into_iter().cycle().take(12) {
            write_at(&mut cluster, &mut client, node, &big, &vec![b'v'; 90 << 10]);
            write_at(&mut cluster, &mut client, node, &key, b"z");
        }
        let snapshots = NODES.map(|node| cluster.status(node).snapshots);
        println!("round {round}: {snapshots:?} snapshots");
        cluster.restart_all();
        cluster.assert_agree_once(ROUNDS, is_whole);
        client.assert_reads(&mut cluster, &key, &vec![b'z'; 12 * (round + 1)]);
    }
    let covered = |node: NodeId| cluster.replica(node, G2).expect("here").snapshot_index.0 > 0;
    assert!(NODES.into_iter().all(covered), "no snapshot was taken");
}

/// The state is too large for its snapshot to pay, and a lane's would seem to cost nothing.
#[test]
fn a_log_that_is_long_to_replay_takes_no_lanes_snapshot_back() {
    let cluster = started(128 << 10, 7);
    let key = key(&cluster, "k");
    let mut gateways = Gateways::on_every_node(cluster, 0);
    let clients = [1, 2, 3].map(|node| gateways.connect_to(node));
    let append = format!("APPEND {key} {}", "x".repeat(20_000));
    let costly = format!(
        r#"EVAL "for i = 1, 4e5 do end return redis.call('append', KEYS[1], 'x')" 1 {key}"#
    );
    for &client in clients.iter().cycle().take(150) {
        assert!(gateways.call(client, &append).starts_with(':'));
    }
    for _ in 0..10 {
        assert!(gateways.call(clients[0], &costly).starts_with(':'));
        gateways.pass(50);
        gateways.cluster.restart(NODES[2]);
        gateways.pass(1_000);
    }
    gateways.cluster.assert_replicas_agree();
}

/// The returning node lacks entries of every lane that all other nodes have compacted.
#[test]
fn a_node_that_was_away_for_long_gets_the_state_and_goes_on_with_all_lanes() {
    for away in NODES {
        let (mut cluster, mut client, key) = with_client(1 << 20, 10 + away.0);
        let big = self::key(&cluster, "big");
        cluster.crash(away);
        let others: Vec<NodeId> = NODES.into_iter().filter(|node| *node != away).collect();
        for &node in others.iter().cycle().take(60) {
            let connection = client.send_put(&mut cluster, node, &big, &vec![b'v'; 300 << 10]);
            Client::answer(&mut cluster, connection, 2_000);
            write_at(&mut cluster, &mut client, node, &key, b"w");
        }
        cluster.start(away);
        cluster.assert_agree_once(20_000, is_whole);
        let snapshot = cluster.replica(away, G2).expect("here").snapshot_index;
        assert!(snapshot.0 > 0, "it was sent a state");
        write_at(&mut cluster, &mut client, away, &key, b"!");
        let expected = [&[b'w'; 60][..], b"!"].concat();
        client.assert_reads(&mut cluster, &key, &expected);
    }
}

/// The remaining member may have the whole first lane, but lack entries that another lane's leader has compacted.
#[test]
fn nobody_leaves_before_those_who_stay_have_the_state() {
    for seed in 20..extent(21, 24) {
        let (mut cluster, mut client, key) = with_client(1 << 20, seed);
        let big = self::key(&cluster, "big");
        let leader = cluster.leader(G2).expect("it is whole");
        let [stays, writer] = cluster.others(leader)[..] else { panic!("three nodes") };
        // Only one direction is cut, because the writer needs the progress of all lanes in order to reply.
        cluster.cuts.insert((writer, stays));
        for _ in 0..60 {
            let connection = client.send_put(&mut cluster, writer, &big, &vec![b'v'; 300 << 10]);
            Client::answer(&mut cluster, connection, 2_000);
            write_at(&mut cluster, &mut client, writer, &key, b"w");
        }
        cluster.cuts.clear();
        cluster.run_until(400, |cluster| {
            let asked = cluster.leader(G2).unwrap_or(leader);
            cluster.administer(asked, G2, GroupOperation::Set { voters: vec![stays] });
            cluster.run_rounds(50);
            cluster.holders(G2) == [stays]
        });
        let reply = client.read(&mut cluster, stays, &key);
        assert_eq!(reply.outcome, Outcome::Ok, "{:?}", cluster.replicas(stays));
        assert_eq!(reply.answers[0].1, [b'w'; 60], "{stays} has it all");
    }
}

/// A client asks the node that is nearest to it for the map.
#[test]
fn each_node_tells_clients_to_write_to_it() {
    let mut cluster = started(48 << 20, 22);
    for node in NODES {
        let view = map_told(&mut cluster, node, 100 + node.0);
        assert_eq!(view.groups.len(), 2, "lanes are not for clients");
        let group = |id| view.groups.iter().find(|view| view.group == id).expect("listed");
        let others: Vec<NodeId> = NODES.into_iter().filter(|other| *other != node).collect();
        assert_eq!((group(G2).leader, &group(G2).other_leaders), (node, &others));
        let only = cluster.leader(G1).expect("settled");
        assert_eq!((group(G1).leader, &group(G1).other_leaders), (only, &Vec::new()));
    }
}

/// Slots move between a group with one leader and one with several, like between any two.
#[test]
fn slots_move_there_and_back() {
    let (mut cluster, mut client, key) = with_client(48 << 20, 20);
    write_at(&mut cluster, &mut client, NODES[1], &key, b"here");
    let slot = Slot::of_key(key.as_bytes());
    for (to, value) in [(G1, &b"here and there"[..]), (G2, b"here and there and here")] {
        let slots = vec![(slot.number(), slot.number())];
        cluster.governed(NODES[2], &PlacementOperation::Move { slots, to });
        let serves = |cluster: &mut Cluster| {
            let served = |node: &NodeId| cluster.reactor(*node).served_slots(to);
            NODES.iter().all(|node| served(node).is_some_and(|slots| slots.contains(slot)))
        };
        cluster.run_until(ROUNDS, serves);
        let mut client = Client::open(&mut cluster, 2 + value.len() as u64, to);
        let more = if to == G1 { &b" and there"[..] } else { b" and here" };
        let leader = cluster.leader(to).expect("it serves");
        write_at(&mut cluster, &mut client, leader, &key, more);
        client.assert_reads(&mut cluster, &key, value);
    }
}

/// Idle lanes must not append entries only to announce their progress.
#[test]
fn a_group_at_rest_costs_nothing() {
    let mut cluster = started(48 << 20, 21);
    cluster.run_until(60_000, |cluster| cluster.sleeps());
    let before = NODES.map(|node| cluster.replica(node, G2).expect("here").last_index);
    cluster.run_rounds(1_000);
    assert_eq!(before, NODES.map(|node| cluster.replica(node, G2).expect("here").last_index));
    assert!(cluster.sleeps());
}

/// Every acknowledged write must be applied exactly once under repeated random faults.
#[test]
fn storms() {
    for seed in 30..extent(32, 36) {
        let (mut cluster, mut client, key) = with_client(1 << 20, seed);
        let mut random = fastrand::Rng::with_seed(seed);
        cluster.faults = Faults { lost_percent: 3, doubled_percent: 3, delay_max: 3 };
        let mut number = 0;
        for round in 0..40 {
            let ids = cluster.ids();
            match random.u32(0..8) {
                0 if ids.len() == 3 => cluster.crash(ids[random.usize(..3)]),
                1 => cluster.restart_all(),
                2..=4 => cluster.start_stopped(),
                _ => cluster.run_rounds(random.usize(..100)),
            }
            let ids = cluster.ids();
            let node = ids[random.usize(..ids.len())];
            let answer = write_somewhere(&mut cluster, &mut client, node, &key);
            number += 1;
            let result = (answer.status, answer.number);
            assert_eq!(result, (Status::Ok, number), "seed {seed}, {round}");
        }
        cluster.faults = Faults::default();
        cluster.start_stopped();
        cluster.assert_agree_once(20_000, is_whole);
        client.assert_reads(&mut cluster, &key, number.to_string().as_bytes());
    }
}

/// Adds one, asking another node whenever there is no answer.
fn write_somewhere(cluster: &mut Cluster, client: &mut Client, first: NodeId, key: &str) -> Answer {
    client.sequence += 1;
    let frame = client.frame(OperationKind::Increment, key, &1_i64.to_le_bytes());
    let ids = cluster.ids();
    let at = ids.iter().position(|id| *id == first).expect("it is up");
    for &node in ids.iter().cycle().skip(at).take(600) {
        let connection = client.send(cluster, node, &frame);
        match Client::answer(cluster, connection, 150) {
            Some(reply) if reply.outcome == Outcome::Ok => return reply.answers[0].0,
            _ => cluster.run_rounds(5),
        }
    }
    panic!("nobody does it");
}

#[test]
fn a_key_that_another_lane_takes_after_an_outage_lives_its_time() {
    let (mut cluster, mut client, key) = with_client(8 << 20, 31);
    cluster.crash_each(NODES);
    cluster.now.0 += 3_600_000_000;
    cluster.start_each(NODES);
    // Writes start as soon as a lane accepts commands.
    let mut asked = Vec::new();
    for round in 0..60 {
        cluster.round();
        let Some(other) = cluster.leader(G2.with_lane(1 + round % 2)) else { continue };
        let key = format!("{{{key}}}{round}");
        let set = sunstar::base::call::call_of(["SET", &key, "v", "EX", "600"]);
        asked.push((client.send_write(&mut cluster, other, OperationKind::Call, &key, &set), key));
    }
    asked.retain(|(connection, _)| {
        let reply = Client::answer(&mut cluster, *connection, ROUNDS).expect("undisturbed");
        reply.outcome == Outcome::Ok && reply.answers[0].0.status == Status::Ok
    });
    assert!(asked.len() > 10, "{} were taken", asked.len());
    for (_, key) in asked {
        assert_eq!(client.get(&mut cluster, &key), Some(b"v".to_vec()), "{key}");
    }
}

/// Tells `node` that the group has `voters` as of an entry of term `committed`, and a leader in `term`.
fn tell_members(cluster: &mut Cluster, node: NodeId, voters: &[NodeId], committed: u64, term: u64) {
    let (committed, configuration) =
        ((Term(committed), Index(1)), Configuration::new(voters.to_vec()));
    let location = GroupLocation { committed, configuration, term: Term(term), leader: node };
    let message = CoreMessage::GroupLocation { group: G2, location };
    cluster.step(node, Input::CoreMessage { from: CoreId(1), message });
    cluster.run_rounds(300);
}

fn voters_of(cluster: &mut Cluster, lane: GroupId) -> Vec<NodeId> {
    let leader = cluster.leader(lane).expect("it is led");
    cluster.members(leader, lane).expect("led").voters
}

/// A restarted replica knows only its snapshot to be committed, with the members of that time.
#[test]
fn a_lane_does_not_follow_members_of_an_earlier_term() {
    let (mut cluster, lane) = (started(48 << 20, 23), G2.with_lane(1));
    let leader = cluster.leader(lane).expect("started");
    tell_members(&mut cluster, leader, &[leader], 50, 51);
    assert_eq!(voters_of(&mut cluster, lane), NODES);
}

/// The group cannot leave that node until its members have all lanes.
#[test]
fn a_lane_follows_its_group_to_a_node_that_is_being_drained() {
    let (mut cluster, lane) = (started(48 << 20, 24), G2.with_lane(1));
    let leader = cluster.leader(lane).expect("started");
    tell_members(&mut cluster, leader, &[leader], 50, 50);
    assert_eq!(voters_of(&mut cluster, lane), [leader]);
    let node = NODES.into_iter().find(|&node| node != leader).expect("there are three");
    cluster.governed(leader, &add_node(4));
    cluster.join(NodeId(4), leader);
    cluster.governed(leader, &PlacementOperation::Drain { node });
    cluster.run_rounds(100);
    tell_members(&mut cluster, leader, &NODES, 51, 51);
    assert!(cluster.holders(lane).contains(&node), "{:?}", cluster.holders(lane));
}
