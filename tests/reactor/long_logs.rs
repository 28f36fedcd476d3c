//! Restarts from logs whose payloads stay on the disk until they are applied.

use sunstar::base::{ClusterVersion, GroupId, NodeId};
use sunstar::kv::Limits;
use sunstar::reactor::Input;
use sunstar::wire::client::Outcome;

use super::client::{Client, key_of};
use super::cluster::Cluster;
use super::gateways::Gateways;

const VALUE_BYTES: usize = 8_000;
const WRITES: usize = 480;
const IN_MEMORY: u64 = 512 << 10;

fn value(number: usize) -> Vec<u8> {
    format!("{number:8}").repeat(VALUE_BYTES / 8).into_bytes()
}

/// A cluster that takes no snapshot.
fn cluster(nodes: u64, groups: u32) -> Cluster {
    let mut cluster = Cluster::new(nodes, groups, 1 << 20, 1);
    (cluster.live_segments_max, cluster.entries_memory_max) = (100, IN_MEMORY);
    cluster.restart_all();
    cluster.run_until(5_000, |it| it.leader(GroupId(groups)).is_some() && it.is_settled());
    cluster
}

/// Writes to the groups in turn. Returns the group and the key of each value.
fn fill(cluster: &mut Cluster, groups: u32) -> Vec<(GroupId, String)> {
    let open = |id: u32| (GroupId(id), Client::open(cluster, id.into(), GroupId(id)));
    let mut clients: Vec<_> = (1..=groups).map(open).collect();
    let write = |number: usize| {
        let (group, client) = &mut clients[number % groups as usize];
        let key = key_of(cluster, *group, &format!("k{number}-"));
        client.put(cluster, &key, &value(number));
        (*group, key)
    };
    (0..WRITES).map(write).collect()
}

fn assert_all_there(cluster: &mut Cluster, keys: &[(GroupId, String)]) {
    cluster.assert_all_converge(5_000);
    for (number, (group, key)) in keys.iter().enumerate() {
        let read = Client::reader(100 + number as u64, *group).get(cluster, key);
        assert!(read == Some(value(number)), "write {number}");
    }
}

#[test]
fn a_restart_holds_little_of_its_log_and_reads_it_once_for_all_groups() {
    let [one, many] = [1, 12].map(|groups| {
        let (mut cluster, id) = (cluster(1, groups), NodeId(1));
        let keys = fill(&mut cluster, groups);
        cluster.restart_with_entry_cache(2 * IN_MEMORY);
        let mut left = vec![cluster.reactor(id).replay_progress().unapplied];
        cluster.run_until(5_000, |cluster| {
            let held = cluster.brief_status(id).entries_in_memory_bytes;
            assert!(held < 3 * IN_MEMORY, "{held} bytes of {groups} groups");
            left.push(cluster.reactor(id).replay_progress().unapplied);
            left.last() == Some(&0)
        });
        left.dedup();
        assert!(left.len() > 20, "its progress shows: {left:?}");
        assert_all_there(&mut cluster, &keys);
        cluster.status(id).log_reads
    });
    assert!(many < one + one / 2, "{one} reads for one group, {many} for twelve");
}

#[test]
fn entries_that_arrive_during_a_replay_count_as_in_flight() {
    const MIB: u64 = 1 << 20;
    let (mut cluster, slow) = (Cluster::new(3, 1, 8 << 20, 1), NodeId(3));
    (cluster.live_segments_max, cluster.entries_memory_max) = (100, IN_MEMORY);
    cluster.restart_with_memory(32 * MIB);
    cluster.await_led(5_000, 1);
    let (mut gateways, caller) =
        Gateways::before(cluster, true, ClusterVersion::NEWEST).with_client();
    let script = r#"EVAL "for i = 1, 3e6 do end return redis.call('incr', KEYS[1])" 1 n"#;
    assert_eq!(gateways.say_within(caller, script, 1_000), ":1");
    let cluster = &mut gateways.cluster;
    let mut client = Client::open(cluster, 1, GroupId(1));
    let long = vec![7; 1 << 20];
    (0..3).for_each(|_| _ = client.put(cluster, "k", &long));

    // The script takes this node hundreds of turns, during which the end of its log stays on the disk.
    cluster.restart(slow);
    let limits = Limits { time_slice_work: 1_000, ..Limits::STANDARD };
    cluster.reactor_mut(slow).set_execution_limits(limits);
    let mut most = 0;
    for _ in 0..30 {
        client.put(cluster, "k", &long);
        most = most.max(cluster.brief_status(slow).under_way_bytes);
    }
    let limit = cluster.brief_status(slow).under_way_max;
    assert!((limit / 8..limit).contains(&most), "{most} bytes, with a limit of {limit}");
    cluster.assert_all_converge(10_000);
}

/// Three nodes that take no snapshot, each of which leads a lane of group 1.
fn cluster_with_lanes(segment_bytes: usize) -> Cluster {
    let mut cluster = Cluster::with_lanes(3, segment_bytes);
    cluster.live_segments_max = 100;
    cluster.restart_with_entry_cache(IN_MEMORY);
    let lanes = [0, 1, 2].map(|lane| GroupId(1).with_lane(lane));
    cluster.run_until(5_000, |it| {
        let leads = |id| lanes.iter().any(|&lane| it.leader(lane) == Some(id));
        it.ids().into_iter().all(|id| leads(id) && it.brief(id)[0].lanes.len() == 3)
    });
    cluster
}

fn put_at(cluster: &mut Cluster, client: &mut Client, node: NodeId, key: &str, value: &[u8]) {
    let connection = client.send_put(cluster, node, key, value);
    assert_eq!(Client::answer(cluster, connection, 1_000).expect("it leads").outcome, Outcome::Ok);
}

#[test]
fn lanes_load_no_further_ahead_than_their_state_applies() {
    let (cluster, slow) = (cluster_with_lanes(1 << 20), NodeId(3));
    let (mut gateways, caller) =
        Gateways::before(cluster, true, ClusterVersion::NEWEST).with_client();
    let script = r#"EVAL "for i = 1, 3e6 do end return redis.call('incr', KEYS[1])" 1 n"#;
    assert_eq!(gateways.say_within(caller, script, 1_000), ":1");
    let cluster = &mut gateways.cluster;
    let mut client = Client::open(cluster, 1, GroupId(1));
    for number in 0..WRITES {
        let node = NodeId(1 + number as u64 % 3);
        put_at(cluster, &mut client, node, &format!("k{number}"), &value(number));
    }

    // The script takes this node hundreds of turns, in which the disk could deliver the whole log.
    cluster.restart(slow);
    let limits = Limits { time_slice_work: 1_000, ..Limits::STANDARD };
    cluster.reactor_mut(slow).set_execution_limits(limits);
    cluster.run_until(10_000, |cluster| {
        let status = &cluster.brief(slow)[0];
        let waiting: Vec<_> = status.lanes.iter().map(|it| it.waiting).collect();
        assert!(waiting.iter().sum::<usize>() < WRITES / 2, "{waiting:?} entries wait");
        status.keys > WRITES as u64
    });
    cluster.assert_all_converge(10_000);
}

#[test]
fn a_lane_that_catches_up_waits_for_the_others() {
    const MIB_COUNT: usize = 100;
    let (mut cluster, [first, second, away]) = (cluster_with_lanes(8 << 20), [1, 2, 3].map(NodeId));
    let mut client = Client::open(&mut cluster, 1, GroupId(1));
    cluster.cut_off(away, [first, second]);
    for node in [first, second] {
        cluster.step(node, Input::NodeDown { node: away });
    }
    cluster.run_rounds(500);
    for number in 0..MIB_COUNT {
        put_at(&mut cluster, &mut client, second, &format!("k{number}"), &vec![7; 1 << 20]);
    }

    // The node hears only one lane's leader.
    cluster.mend_cuts();
    cluster.cut(away, first);
    cluster.meet(second, away);
    let mut most = 0;
    for _ in 0..500 {
        cluster.round();
        most = most.max(cluster.brief(away)[0].lanes[1].waiting);
    }
    assert!((32..MIB_COUNT / 2).contains(&most), "{most} entries waited");
    cluster.mend_cuts();
    cluster.meet(first, away);
    cluster.assert_all_converge(10_000);
}

/// The leader can commit nothing, and so load nothing, before the follower has all of its log.
#[test]
fn a_leader_sends_entries_that_it_has_not_loaded() {
    let mut cluster = cluster(3, 1);
    cluster.crash(NodeId(3));
    let keys = fill(&mut cluster, 1);
    cluster.crash_each([NodeId(1), NodeId(2)]);
    cluster.start_each([NodeId(1), NodeId(3)]);
    cluster.run_until(5_000, |cluster| cluster.brief(NodeId(3))[0].keys == WRITES as u64);
    assert_eq!(cluster.status(NodeId(3)).snapshots, 0);
    cluster.start(NodeId(2));
    assert_all_there(&mut cluster, &keys);
}

#[test]
fn damage_between_the_two_readings_ends_the_process_and_is_repaired() {
    let (mut cluster, id) = (cluster(3, 1), NodeId(3));
    let keys = fill(&mut cluster, 1);
    cluster.restart_all();
    cluster.damage(id, &value(WRITES / 2));
    cluster.run_until(5_000, |cluster| !cluster.is_up(id));
    cluster.start(id);
    assert_all_there(&mut cluster, &keys);
}
