//! Tests how a restarted replica reports its catch-up progress.

use sunstar::base::{GroupId, Micros};
use sunstar::kv::Limits;
use sunstar::wire::client::Outcome;

use super::client::{Client, key_of};
use super::cluster::Cluster;
use super::gateways::Gateways;

#[test]
fn a_restarted_replica_is_behind_until_it_has_its_log_and_what_it_missed() {
    let (mut cluster, group) = (Cluster::new(3, 1, 32 << 20, 7), GroupId(1));
    cluster.await_leader(4_000, group);
    let (leader, node) = cluster.leader_and_follower(group);
    let (mut client, key) = Client::with_key(&mut cluster, group);
    for number in 0..24 {
        if number == 8 {
            cluster.crash(node);
        }
        client.put(&mut cluster, &key, &vec![number; 256 << 10]);
    }
    let replica = |cluster: &Cluster, node| cluster.replica(node, group).expect("it has one");
    let goal = replica(&cluster, leader).commit_index;
    cluster.start(node);
    let replay = cluster.reactor(node).replay_progress();
    assert!(
        replay.unapplied >= 8
            && replay.unapplied == replay.total_entries
            && !replay.blocks_commands
    );
    cluster.run_until(4_000, |cluster| replica(cluster, node).catching_up == 0);
    assert!(replica(&cluster, node).applied_index >= goal);
    assert_eq!(cluster.reactor(node).replay_progress().unapplied, 0);
}

#[test]
fn a_replica_that_applies_its_log_is_given_neither_the_leadership_nor_reads() {
    let (mut gateways, group) = (Gateways::new(3, true), GroupId(3));
    gateways.cluster.set_limits(Limits { time_slice_work: 2_000, ..Limits::STANDARD });
    let node = gateways.cluster.map().group(group).expect("there are three").preferred_leader;
    let (client, key) = (gateways.connect(1), key_of(&gateways.cluster, group, "k"));
    let script =
        format!("EVAL \"for i = 1, 2e4 do end return redis.call('set', KEYS[1], 1)\" 1 {key}");
    for _ in 0..150 {
        assert_eq!(gateways.say(client, &script), "+OK");
    }
    gateways.crash(node);
    let cluster = &mut gateways.cluster;
    cluster.await_leader(4_000, group);
    cluster.start(node);
    assert_eq!(Client::reader(9, group).read(cluster, node, &key).outcome, Outcome::NotLeader);
    let (began, steady) = (cluster.now, Micros::from_secs(1));
    cluster.run_until(8_000, |cluster| cluster.leader(group) == Some(node));
    assert!(
        cluster.reactor(node).replay_progress().unapplied == 0 && cluster.now.since(began) > steady
    );
}
