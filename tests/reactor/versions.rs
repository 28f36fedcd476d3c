//! Tests rolling upgrades and rollbacks of a cluster's nodes.

use sunstar::base::{ClusterVersion, CoreId, GroupId, NodeId};
use sunstar::reactor::{Effects, GroupRefusal, Input, PlacementOperation, Recovered};
use sunstar::wire::client::OperationKind;

use super::client::Client;
use super::cluster::{Cluster, G1};
use super::gateways::Gateways;

const ROUNDS: usize = 5_000;

/// Returns the distinct cluster versions of all groups on all nodes.
fn versions(cluster: &Cluster) -> Vec<u8> {
    let mut versions: Vec<u8> = cluster.groups().iter().map(|(_, status)| status.version).collect();
    versions.sort_unstable();
    versions.dedup();
    versions
}

fn await_version(cluster: &mut Cluster, version: ClusterVersion) {
    cluster.run_until(ROUNDS, |cluster| versions(cluster) == [version.0] && cluster.is_settled());
}

/// Restarts a node as the older or the current release.
fn exchange(cluster: &mut Cluster, id: NodeId, is_older: bool) {
    cluster.crash(id);
    if is_older {
        cluster.older.insert(id);
    } else {
        cluster.older.remove(&id);
    }
    cluster.start(id);
    cluster.await_led(ROUNDS, 1);
}

fn started_by_an_older_program(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(3, 2, 8 << 20, seed);
    cluster.older = (1..=3).map(NodeId).collect();
    cluster.restart_blank();
    await_version(&mut cluster, ClusterVersion::OLDEST_SERVED);
    cluster
}

#[test]
fn a_group_runs_no_transaction_before_it_has_the_version_of_its_gateway() {
    for nodes in [1, 3] {
        let cluster = Cluster::new(nodes, 2, 8 << 20, 7);
        let (mut gateways, client) =
            Gateways::before(cluster, true, ClusterVersion::NEWEST).with_client();
        let replies = gateways.say(client, "MULTI\nINCR {k}count\nRPUSH {k}list 1\nEXEC");
        assert_eq!(replies, "+OK +QUEUED +QUEUED *2 :1 :1");
    }
}

#[test]
fn a_new_cluster_goes_by_the_newest_version_at_once() {
    for nodes in [1, 3] {
        let mut cluster = Cluster::new(nodes, 2, 1 << 20, 1);
        cluster.run_until(1_000, |cluster| versions(cluster) == [ClusterVersion::NEWEST.0]);
        cluster.assert_converges(ROUNDS);
        // The version is stored in the logs, and in the snapshots that replace them.
        cluster.restart_all();
        cluster.await_led(ROUNDS, 1);
        assert_eq!(versions(&cluster), [ClusterVersion::NEWEST.0]);
    }
}

/// Every node is upgraded under writes, and the first is rolled back once before the last is upgraded.
#[test]
fn a_version_waits_for_the_last_node() {
    let (mut cluster, mut client, key) = started_by_an_older_program(2).with_client();
    let mut length = 0;
    let steps = [(1, false), (2, false), (1, true), (1, false), (3, false)];
    for (step, (node, is_older)) in steps.into_iter().enumerate() {
        assert_eq!(versions(&cluster), [ClusterVersion::OLDEST_SERVED.0], "before step {step}");
        for _ in 0..20 {
            length += 1;
            let answer = client.write(&mut cluster, OperationKind::Append, &key, b"x");
            assert_eq!(answer.number, length);
        }
        exchange(&mut cluster, NodeId(node), is_older);
        cluster.assert_replicas_agree();
    }
    await_version(&mut cluster, ClusterVersion::NEWEST);
    cluster.assert_replicas_agree();
    let value = client.get(&mut cluster, &key).expect("written above");
    assert_eq!(i64::try_from(value.len()), Ok(length));
}

#[test]
fn a_node_that_is_down_is_waited_for() {
    let mut cluster = started_by_an_older_program(3);
    cluster.crash(NodeId(3));
    exchange(&mut cluster, NodeId(1), false);
    exchange(&mut cluster, NodeId(2), false);
    cluster.run_rounds(2_000);
    assert_eq!(versions(&cluster), [ClusterVersion::OLDEST_SERVED.0]);
    cluster.older.clear();
    cluster.start(NodeId(3));
    await_version(&mut cluster, ClusterVersion::NEWEST);
    cluster.assert_replicas_agree();
}

/// Runs until all running nodes serve, and checks after each round that none does so at a version before `version`.
fn await_serving_at(cluster: &mut Cluster, version: ClusterVersion) {
    cluster.run_until(ROUNDS, |cluster| {
        let running = cluster.ids().into_iter().filter(|&id| cluster.is_up(id));
        let waiting = running.filter(|&id| {
            let served = cluster.reactor(id).cluster_version();
            assert!(served.is_none_or(|it| it == version), "{id} is not at {version}");
            served.is_none()
        });
        waiting.count() == 0
    });
}

/// The snapshots have one version and the logs the next. The fourth node has no replica, and the first stays down.
#[test]
fn a_restarted_node_serves_only_once_it_knows_the_version() {
    let in_snapshots = ClusterVersion::OLDEST_SERVED;
    for in_logs in [in_snapshots, ClusterVersion::NEWEST] {
        let mut cluster = Cluster::new(4, 1, 128 << 10, 8);
        cluster.hold_version(in_snapshots);
        await_version(&mut cluster, in_snapshots);
        let (mut client, key) = Client::with_key(&mut cluster, G1);
        client.put_times(&mut cluster, &key, 50, &vec![7; 20_000]);
        cluster.hold_version(in_logs);
        await_version(&mut cluster, in_logs);
        cluster.crash_each(cluster.ids());
        cluster.start_each((2..=4).map(NodeId));
        await_serving_at(&mut cluster, in_logs);
    }
}

/// Reassigns all even slots six times, faster than they can move. Returns the first rejection.
fn scatter(cluster: &mut Cluster) -> Option<GroupRefusal> {
    let slots: Vec<(u16, u16)> = (0..16_384).step_by(2).map(|slot| (slot, slot)).collect();
    [2, 1, 2, 1, 2, 1].into_iter().find_map(|to| {
        let operation = PlacementOperation::Move { slots: slots.clone(), to: GroupId(to) };
        cluster.govern(NodeId(1), &operation).expect("the shard master is up").err()
    })
}

fn await_newest_map(cluster: &mut Cluster) {
    cluster.run_rounds(100);
    let map = cluster.map_of(NodeId(1));
    let owned = [G1, GroupId(2)].map(|group| (group, map.owned_slots(group)));
    cluster.settle_when(4 * ROUNDS, |cluster| {
        let reactor = cluster.reactor(NodeId(1));
        owned.iter().all(|(group, slots)| reactor.served_slots(*group) == Some(slots))
    });
    cluster.assert_replicas_agree();
}

#[test]
fn groups_need_no_epoch_that_the_shard_master_has_forgotten() {
    let mut cluster = Cluster::new(3, 2, 8 << 20, 4);
    await_version(&mut cluster, ClusterVersion::NEWEST);
    assert!(scatter(&mut cluster).is_none());
    let second = cluster.govern(NodeId(1), &PlacementOperation::Query { epoch: Some(2) });
    assert!(second.is_some_and(|answer| answer.is_err()), "it is remembered");
    await_newest_map(&mut cluster);
}

#[test]
fn an_idle_cluster_takes_up_a_version_that_is_held_back_no_longer() {
    let mut cluster = started_by_an_older_program(6);
    for id in cluster.ids() {
        cluster.run_rounds(1_000);
        assert_eq!(versions(&cluster), [ClusterVersion::OLDEST_SERVED.0]);
        cluster.step(id, Input::CapClusterVersion { version_max: ClusterVersion::NEWEST });
    }
    await_version(&mut cluster, ClusterVersion::NEWEST);
}

/// No peer sends to a core without replicas, and no log entry repeats a version that a snapshot already has.
#[test]
fn a_core_without_replicas_serves_nothing_until_it_hears_the_version_from_its_neighbour() {
    let (node, informed, idle) = (NodeId(1), CoreId(1), CoreId(2));
    let mut cluster = Cluster::new(3, 1, 128 << 10, 8);
    await_version(&mut cluster, ClusterVersion::NEWEST);
    let (mut client, key) = Client::with_key(&mut cluster, G1);
    client.put_times(&mut cluster, &key, 50, &vec![7; 20_000]);
    cluster.crash(node);
    let (now, mut effects) = (cluster.now, Effects::default());
    let mut reactor = cluster.start_core(node, idle, Recovered::default());
    reactor.finish_turn(now, &mut Effects::default());
    assert_eq!(reactor.cluster_version(), None);
    let found = cluster.found(node).expect("undamaged");
    cluster.start_core(node, informed, found).finish_turn(now, &mut effects);
    for sent in effects.core_sends.into_iter().filter(|it| it.to == idle) {
        reactor.step(now, Input::CoreMessage { from: informed, message: sent.message });
    }
    assert_eq!(reactor.cluster_version(), Some(ClusterVersion::NEWEST));
}
