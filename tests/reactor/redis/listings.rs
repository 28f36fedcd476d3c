//! A node answers cluster clients for the slots that it is listed for. `b`, `c` and `a` belong to the groups 1, 2 and 3.

use std::collections::BTreeSet;

use sunstar::base::{ClusterVersion, ConnectionId, GroupId, NodeId};

use super::across_pipelines::lines;
use crate::cluster::Cluster;
use crate::gateways::Gateways;

const STALE: &str = "The slots of this node have changed: refresh the slot map and try again";
const READ_ONLY: &str = "-READONLY You can't write against a read only replica.";

/// Makes the first node's gateway believe that these nodes lead the groups.
fn list(gateways: &mut Gateways, leaders: &[u64]) {
    let mut view = gateways.first.topology().clone();
    view.leaders = (1..).map(GroupId).zip(leaders.iter().copied().map(NodeId)).collect();
    gateways.first.update_topology(view);
}

/// Starts three nodes with a cluster listener, and stores keys while the first node is listed for all `groups`.
fn start(groups: usize, writes: &str) -> (Gateways, ConnectionId) {
    let cluster = Cluster::new(3, groups.try_into().expect("few"), 4 << 20, 7);
    let mut gateways = Gateways::once_ready(cluster, false, ClusterVersion::NEWEST);
    gateways.first.enable_cross_group_txns();
    list(&mut gateways, &vec![1; groups]);
    let client = gateways.connect(1);
    gateways.say(client, writes);
    (gateways, client)
}

/// Sends one `SCAN`, adds its keys to `found`, and returns its cursor.
fn scan(gateways: &mut Gateways, id: u64, cursor: u64, found: &mut BTreeSet<String>) -> u64 {
    let reply = gateways.say(ConnectionId(id), &format!("SCAN {cursor} COUNT 5"));
    found.extend(reply.split(' ').filter(|it| it.contains("key")).map(str::to_owned));
    reply.split(' ').nth(2).and_then(|it| it.parse().ok()).expect(&reply)
}

#[test]
fn a_former_master_reads_all_keys_and_refuses_to_flush() {
    let (mut gateways, client) = start(1, "SET a 1");
    list(&mut gateways, &[2]);
    let script = format!(
        "DBSIZE => :1
         KEYS * => *1 $1 a
         SCAN 0 => *2 $1 0 *1 $1 a
         RANDOMKEY => $1 a
         FLUSHALL => {READ_ONLY}
         FLUSHDB ASYNC => {READ_ONLY}
         EVAL \"return redis.call('dbsize')\" 0 => :1
         MULTI => +OK
         DBSIZE => +QUEUED
         EXEC => *1 :1"
    );
    gateways.script(client, &script);
}

#[test]
fn a_client_is_stopped_once_if_its_map_may_lack_a_master() {
    let (mut gateways, _) = start(3, "SET a 1\r\nSET b 1\r\nSET c 1");
    list(&mut gateways, &[1, 1, 3]);
    let stopped = [
        ("FLUSHALL", "-ERR"),
        ("KEYS *", "-ERR"),
        ("SCAN 0", "-CLUSTERDOWN"),
        ("CLIENT SETINFO LIB-NAME redis-py\r\nDBSIZE", "+OK -CLUSTERDOWN"),
        ("MULTI\r\nSCAN 0\r\nEXEC", "+OK +QUEUED *1 -ERR"),
    ];
    let clients: Vec<_> = (2..9).map(|id| gateways.connect(id)).collect();
    list(&mut gateways, &[1, 2, 3]);
    for ((command, class), &client) in stopped.into_iter().zip(&clients) {
        assert_eq!(gateways.say(client, command), format!("{class} {STALE}"));
        assert_eq!(gateways.say(client, "KEYS *"), "*1 $1 b", "{command}");
    }
    for (news, &client) in ["GET c", "CLUSTER SLOTS"].into_iter().zip(&clients[5..]) {
        gateways.say(client, news);
        assert_eq!(gateways.say(client, "DBSIZE"), ":1", "{news}");
    }
    list(&mut gateways, &[1, 1, 3]);
    assert_eq!(gateways.say(clients[0], "DBSIZE"), ":2", "a gain stops nobody");
    // The client would add the keys of this node's new master to that master's own answer.
    list(&mut gateways, &[2, 2, 2]);
    assert_eq!(gateways.say(clients[0], "DBSIZE\r\nDBSIZE"), format!("-ERR {STALE} :3"));
}

#[test]
fn a_scan_covers_the_slots_of_its_master() {
    let (mut gateways, _) =
        start(3, &lines(0..90, |it| format!("SET {{a}}key{it} 1\r\nSET key{it} 1")));
    for (id, leaders) in (2..).zip([[1, 2, 3], [2, 3, 1], [2, 3, 3]]) {
        list(&mut gateways, &leaders);
        let (client, mut found) = (gateways.connect(id), BTreeSet::new());
        let mut cursor = scan(&mut gateways, id, 0, &mut found);
        while cursor != 0 {
            cursor = scan(&mut gateways, id, cursor, &mut found);
        }
        assert!(found.len() > 10, "{leaders:?}");
        assert_eq!(gateways.say(client, "DBSIZE"), format!(":{}", found.len()), "{leaders:?}");
    }
}

#[test]
fn a_scan_misses_no_key_when_leaders_change() {
    let (mut gateways, _) = start(3, &lines(0..90, |it| format!("SET key{it} 1")));
    let changes = [([1, 1, 3], [1, 2, 3]), ([1, 1, 3], [3, 2, 2]), ([2, 1, 3], [1, 1, 3])];
    for (id, (before, after)) in (2..).step_by(2).zip(changes) {
        let mut found = BTreeSet::new();
        list(&mut gateways, &before);
        gateways.connect(id);
        let mut cursor = scan(&mut gateways, id, 0, &mut found);
        list(&mut gateways, &after);
        // A pool may send the next page through a new connection.
        gateways.connect(id + 1);
        while cursor != 0 {
            assert!(cursor < 1 << 53, "{cursor} does not fit a double");
            cursor = scan(&mut gateways, id + 1, cursor, &mut found);
        }
        assert_eq!(found.len(), 90, "{before:?} {after:?}");
    }
}

#[test]
fn the_master_of_all_slots_keeps_the_order_of_a_pipeline() {
    let script = "EVAL \"redis.call('set', KEYS[1], 1)\" 1";
    let long = "SET {b}1 1\r\nSET {c}1 1\r\nSET b late\r\nSET c 1\r\nSET {c}2 1";
    for commands in [
        "SET b late\r\nSET c 1",
        long,
        &format!("SET b late\r\n{script} c"),
        "MULTI\r\nSET b late\r\nEXEC\r\nMULTI\r\nSET c 1\r\nEXEC",
    ] {
        for is_only_master in [true, false] {
            let (mut gateways, writer) = start(3, &format!("{script} a\r\nGET b\r\nGET c"));
            if !is_only_master {
                list(&mut gateways, &[1, 1, 3]);
            }
            let reader = gateways.connect(2);
            gateways.lost = Some(b"late");
            gateways.say_briefly(writer, commands);
            let seen = ["GET c", "GET b"].map(|it| gateways.say_briefly(reader, it));
            assert_eq!(seen != ["$1 1", "$-1"], is_only_master, "{commands}: {seen:?}");
        }
    }
}
