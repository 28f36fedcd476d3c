//! Snapshots and large commands on links of 6 Mbit/s, with the default election timeout.

use sunstar::base::{GroupId, Micros, NodeId};
use sunstar::reactor::GroupOperation;
use sunstar::wire::client::Outcome;

use super::client::{Client, key_of};
use super::cluster::Cluster;

const LINK_BYTES_PER_MS: u64 = 750;
const LEADER: NodeId = NodeId(1);
const FAR: NodeId = NodeId(3);

/// Three nodes, of which the first leads all groups, and a client of each group.
fn started(groups: u32, segment_bytes: usize) -> (Cluster, Vec<Client>) {
    let mut cluster = Cluster::new(3, groups, segment_bytes, 1);
    (cluster.election_timeout, cluster.entries_memory_max) = (Micros::from_secs(1), 1 << 16);
    cluster.restart_blank();
    cluster.run_rounds(500);
    let open = |group| {
        let client = Client::open(&mut cluster, u64::from(group), GroupId(group));
        cluster.administer(LEADER, client.group, GroupOperation::Transfer { node: LEADER });
        cluster.run_until(2_000, |it| it.leader(client.group) == Some(LEADER));
        client
    };
    let clients = (1..=groups).map(open).collect();
    cluster.run_rounds(500);
    (cluster, clients)
}

/// Slows all links, and counts their bytes from now on.
fn slow_down(cluster: &mut Cluster) {
    cluster.link_bytes_per_ms = Some(LINK_BYTES_PER_MS);
    cluster.sent.clear();
}

fn terms(cluster: &Cluster) -> Vec<u64> {
    cluster.brief(LEADER).iter().map(|it| it.term.0).collect()
}

#[test]
fn snapshots_cross_once_and_let_heartbeats_pass() {
    const KEYS: usize = 24;
    const VALUE_BYTES: usize = 100_000;
    for groups in [1, 8] {
        let (mut cluster, mut clients) = started(groups, 1 << 20);
        cluster.crash(FAR);
        for at in (0..3 * KEYS).map(|at| at % KEYS) {
            let client = &mut clients[at % groups as usize];
            let key = key_of(&cluster, client.group, &format!("k{at}"));
            client.put(&mut cluster, &key, &vec![7; VALUE_BYTES]);
        }
        // The leader now needs the lagging node's responses to keep its quorum.
        cluster.start(FAR);
        cluster.crash(NodeId(2));
        slow_down(&mut cluster);
        let (before, began, state) = (terms(&cluster), cluster.now, (KEYS * VALUE_BYTES) as u64);
        while !cluster.is_settled() {
            let (asked_at, key) = (cluster.now, key_of(&cluster, GroupId(1), "absent"));
            let outcome = clients[0].read(&mut cluster, LEADER, &key).outcome;
            let took = cluster.now.since(asked_at);
            assert!(outcome == Outcome::Ok && took.0 < 500_000, "{groups}: {outcome:?}, {took:?}");
            let busy = Micros::from_millis(state / LINK_BYTES_PER_MS);
            assert!(cluster.now.since(began).0 < busy.0 * 3 / 2, "{groups}: the link is not used");
        }
        let sent = cluster.sent[&(LEADER, FAR)];
        assert!(sent < state * 11 / 10, "{groups}: {sent} bytes for {state}");
        assert!(cluster.brief(FAR).iter().all(|it| it.snapshot_index.0 > 0));
        assert_eq!(terms(&cluster), before);
        cluster.assert_replicas_agree();
    }
}

#[test]
fn large_commands_cross_once_and_depose_no_leader() {
    const VALUE_BYTES: usize = 1 << 20;
    for count in [1, 6] {
        let (mut cluster, mut clients) = started(2, 8 << 20);
        slow_down(&mut cluster);
        let before = terms(&cluster);
        let mut put = |cluster: &mut Cluster, client: usize, bytes| {
            let client = &mut clients[client];
            let key = key_of(cluster, client.group, "k");
            client.send_put(cluster, LEADER, &key, &vec![7; bytes])
        };
        let mut connections: Vec<_> =
            (0..count).map(|_| put(&mut cluster, 0, VALUE_BYTES)).collect();
        // Another group's write waits behind the last large command.
        (0..50 + (count - 1) * 1_400).for_each(|_| cluster.round());
        connections.push(put(&mut cluster, 1, 1));
        for connection in connections {
            let outcome = Client::answer(&mut cluster, connection, 3_000).map(|it| it.outcome);
            assert_eq!(outcome, Some(Outcome::Ok), "{count}: {before:?}, {:?}", terms(&cluster));
        }
        let sent = cluster.sent[&(LEADER, FAR)];
        assert_eq!(terms(&cluster), before, "{count}");
        assert!(sent < count * VALUE_BYTES as u64 * 11 / 10, "{count}: {sent} bytes");
    }
}
