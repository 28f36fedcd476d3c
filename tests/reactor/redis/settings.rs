//! The settings of the cluster, and those of a node.

use sunstar::base::{ClusterVersion, NodeId};

use super::rivals::{cluster, warmed};
use crate::front_door::Door;

fn door() -> Door {
    warmed(Door::on_every_node(cluster(3, 3), 0))
}

/// A setting's value on each node.
fn values(door: &mut Door, name: &str) -> [String; 3] {
    [1, 2, 3].map(|node| {
        let client = door.connect_to(node);
        let reply = door.call(client, &format!("CONFIG GET {name}"));
        reply.splitn(5, ' ').nth(4).unwrap_or_default().to_owned()
    })
}

fn restart_all(door: &mut Door) {
    door.restart(true);
    for node in [2, 3] {
        door.kill_gateway(NodeId(node), true);
    }
    door.cluster.restart_all();
    door.pass(3_000);
    door.cluster.ids().into_iter().for_each(|node| door.start_gateway(node));
    door.pass(100);
}

#[test]
fn a_setting_holds_on_every_node_once_it_is_answered_and_after_a_restart() {
    let mut door = door();
    let client = door.connect_to(2);
    let command =
        "CONFIG SET maxmemory 10mb MAXMEMORY-POLICY Allkeys-LFU notify-keyspace-events E$";
    assert_eq!(door.call(client, command), "+OK");
    for _ in 0..2 {
        assert_eq!(values(&mut door, "maxmemory"), ["10485760"; 3]);
        assert_eq!(values(&mut door, "maxmemory-policy"), ["allkeys-lfu"; 3]);
        let (listener, writer) = (door.connect_to(1), door.connect_to(3));
        door.call(listener, "SUBSCRIBE __keyevent@0__:set");
        door.call(writer, "SET a 1\r\nSET b 1\r\nSET c 1");
        assert_eq!(door.hear(listener).matches("message").count(), 3);
        restart_all(&mut door);
    }
}

#[test]
fn settings_that_are_changed_at_once_on_several_nodes_all_hold() {
    let mut door = door();
    let names = ["maxmemory-samples", "lfu-log-factor", "lfu-decay-time"];
    let clients = [1, 2, 3].map(|node| door.connect_to(node));
    for (client, name) in clients.into_iter().zip(names) {
        door.ask(client, &format!("CONFIG SET {name} 7"));
    }
    assert_eq!(clients.map(|client| door.await_replies(client, 1)), ["+OK"; 3]);
    assert_eq!(names.map(|name| values(&mut door, name)), [["7"; 3]; 3]);
}

#[test]
fn a_bad_value_changes_nothing() {
    let mut door = door();
    let client = door.connect_to(1);
    for (bad, cause) in [
        ("maxmemory lots", "argument must be a memory value"),
        ("maxmemory-policy lru", "must be one of the following: volatile-lru, "),
        ("maxmemory-samples 0", "between 1 and 64 inclusive"),
        ("notify-keyspace-events Q", "Invalid event class"),
        ("appendfsync no", "can't set immutable config"),
        ("timeout 8", "duplicate parameter"),
        ("nosuch 1", "Unknown option"),
    ] {
        let reply = door.call(client, &format!("CONFIG SET lfu-log-factor 3 timeout 9 {bad}"));
        assert!(reply.starts_with("-ERR") && reply.contains(cause), "{bad}: {reply}");
    }
    assert_eq!(values(&mut door, "lfu-log-factor"), ["10"; 3]);
    assert_eq!(values(&mut door, "timeout"), ["0"; 3]);
}

#[test]
fn rewriting_makes_a_nodes_own_settings_the_clusters() {
    let mut door = door();
    let client = door.connect_to(2);
    assert_eq!(door.call(client, "CONFIG SET slowlog-max-len 7"), "+OK");
    assert_eq!(values(&mut door, "slowlog-max-len"), ["128", "7", "128"]);
    assert_eq!(door.call(client, "CONFIG REWRITE"), "+OK");
    assert_eq!(values(&mut door, "slowlog-max-len"), ["7"; 3]);
    assert_eq!(door.call(client, "CONFIG SET slowlog-max-len 8\r\nCONFIG SET hz 20"), "+OK +OK");
    assert_eq!(values(&mut door, "slowlog-max-len"), ["7", "8", "7"]);
    restart_all(&mut door);
    assert_eq!(values(&mut door, "slowlog-max-len"), ["7"; 3]);
}

#[test]
fn during_an_upgrade_only_keyspace_events_are_set_and_nothing_is_stored() {
    let mut door = Door::of_version(3, true, ClusterVersion::FOURTH);
    let client = door.connect(1);
    let refused = door.say(client, "CONFIG SET maxmemory-policy allkeys-lru");
    assert!(refused.contains("needs cluster version 5"), "{refused}");
    door.script(
        client,
        "CONFIG SET maxmemory-policy noeviction => +OK
         CONFIG SET notify-keyspace-events Eg => +OK
         CONFIG GET notify-keyspace-events => *2 $22 notify-keyspace-events $2 gE",
    );
    assert!(door.cluster.users.values().all(|(table, _)| table.version == 0));
}
