//! Tests cluster-wide and per-node `CONFIG` settings.

use sunstar::base::NodeId;
use sunstar::base::settings::ClusterSettings;

use super::rivals::three_groups;
use crate::gateways::Gateways;

/// A setting's value on each node.
fn values(gateways: &mut Gateways, name: &str) -> [String; 3] {
    [1, 2, 3].map(|node| {
        let client = gateways.connect_to(node);
        let reply = gateways.call(client, &format!("CONFIG GET {name}"));
        reply.splitn(5, ' ').nth(4).unwrap_or_default().to_owned()
    })
}

fn restart_all(gateways: &mut Gateways) {
    gateways.restart(true);
    for node in [2, 3] {
        gateways.kill_gateway(NodeId(node), true);
    }
    gateways.cluster.restart_all();
    gateways.pass(3_000);
    gateways.cluster.ids().into_iter().for_each(|node| gateways.start_gateway(node));
    gateways.pass(100);
}

#[test]
fn a_setting_holds_on_every_node_once_it_is_answered_and_after_a_restart() {
    let (mut gateways, [client]) = three_groups().with_clients_at([2]);
    let command =
        "CONFIG SET maxmemory 10mb MAXMEMORY-POLICY Allkeys-LFU notify-keyspace-events E$";
    assert_eq!(gateways.call(client, command), "+OK");
    for _ in 0..2 {
        assert_eq!(values(&mut gateways, "maxmemory"), ["10485760"; 3]);
        assert_eq!(values(&mut gateways, "maxmemory-policy"), ["allkeys-lfu"; 3]);
        let (listener, writer) = (gateways.connect_to(1), gateways.connect_to(3));
        gateways.call(listener, "SUBSCRIBE __keyevent@0__:set");
        gateways.call(writer, "SET a 1\r\nSET b 1\r\nSET c 1");
        assert_eq!(gateways.hear(listener).matches("message").count(), 3);
        restart_all(&mut gateways);
    }
}

#[test]
fn settings_that_are_changed_at_once_on_several_nodes_all_hold() {
    let (mut gateways, clients) = three_groups().with_clients_at([1, 2, 3]);
    let names = ["maxmemory-samples", "lfu-log-factor", "lfu-decay-time"];
    for (client, name) in clients.into_iter().zip(names) {
        gateways.ask(client, &format!("CONFIG SET {name} 7"));
    }
    assert_eq!(clients.map(|client| gateways.await_replies(client, 1)), ["+OK"; 3]);
    assert_eq!(names.map(|name| values(&mut gateways, name)), [["7"; 3]; 3]);
}

/// Node 3 misses `missed`, which node 1 is sent, and is sent `late` before it catches up.
fn overtake(gateways: &mut Gateways, missed: &str, late: &str) {
    let (prompt, lagging) = (gateways.connect_to(1), gateways.connect_to(3));
    gateways.set_lagging(NodeId(3), true);
    assert!(!gateways.call(prompt, missed).contains('-'), "{missed}");
    gateways.ask_and_pass(lagging, late, 100);
    gateways.set_lagging(NodeId(3), false);
    assert_eq!(gateways.await_replies(lagging, 1), "+OK");
    gateways.pass(100);
}

#[test]
fn a_node_that_lags_stores_the_value_that_it_takes_for_the_present_one() {
    let mut gateways = three_groups();
    for (name, missed, late) in [
        ("maxmemory-policy", "allkeys-lru", "noeviction"),
        ("maxmemory", "1gb", "1073741824"),
        ("maxmemory", "2gb", "1073741824"),
        ("notify-keyspace-events", "Ex", "''"),
    ] {
        let [missed, set] = [missed, late].map(|value| format!("CONFIG SET {name} {value}"));
        overtake(&mut gateways, &missed, &set);
        assert_eq!(values(&mut gateways, name), [late.trim_matches('\''); 3], "{name}");
    }
}

#[test]
fn a_node_that_lags_removes_a_password_that_it_has_not_heard_of() {
    let mut gateways = three_groups();
    overtake(&mut gateways, "CONFIG SET requirepass secret", "CONFIG SET requirepass '' hz 7");
    assert_eq!(values(&mut gateways, "hz"), ["7"; 3]);
}

#[test]
fn a_node_that_lags_rewrites_what_it_was_given_and_nothing_else() {
    let (mut gateways, [client]) = three_groups().with_clients_at([3]);
    let rewrite =
        |value| format!("CONFIG SET timeout {value} maxclients {value}\r\nCONFIG REWRITE");
    assert_eq!(gateways.call(client, &rewrite(700)), "+OK +OK");
    assert_eq!(gateways.call(client, "CONFIG SET timeout 700"), "+OK");
    overtake(&mut gateways, &rewrite(900), "CONFIG REWRITE");
    assert_eq!(values(&mut gateways, "timeout"), ["700"; 3]);
    assert_eq!(values(&mut gateways, "maxclients"), ["900"; 3]);
}

#[test]
fn a_stored_value_that_is_out_of_range_gives_way_to_the_default_until_it_is_corrected() {
    let mut gateways = three_groups();
    gateways.store_unchecked("maxmemory-samples", "4294967295");
    assert_eq!(values(&mut gateways, "maxmemory-samples"), ["5"; 3]);
    let client = gateways.connect_to(1);
    let commands = "SETRANGE a 99999 x\r\nCONFIG SET maxmemory 50kb maxmemory-policy allkeys-lru";
    assert_eq!(gateways.call(client, commands), ":100000 +OK");
    gateways.pass(1_000);
    assert_eq!(gateways.call(client, "EXISTS a\r\nCONFIG SET maxmemory-samples 5"), ":0 +OK");
    let stored = ClusterSettings::in_table(&gateways.cluster.users[&NodeId(2)].0.bytes);
    assert_eq!(stored.get("maxmemory-samples"), Some("5"));
}

#[test]
fn a_bad_value_changes_nothing() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    for (bad, cause) in [
        ("maxmemory lots", "argument must be a memory value"),
        ("maxmemory-policy lru", "must be one of the following: volatile-lru, "),
        ("maxmemory-samples 0", "between 1 and 64 inclusive"),
        ("notify-keyspace-events Q", "Invalid event class"),
        ("appendfsync no", "can't set immutable config"),
        ("timeout 8", "duplicate parameter"),
        ("nosuch 1", "Unknown option"),
    ] {
        let reply = gateways.call(client, &format!("CONFIG SET lfu-log-factor 3 timeout 9 {bad}"));
        assert!(reply.starts_with("-ERR") && reply.contains(cause), "{bad}: {reply}");
    }
    assert_eq!(values(&mut gateways, "lfu-log-factor"), ["10"; 3]);
    assert_eq!(values(&mut gateways, "timeout"), ["0"; 3]);
}

#[test]
fn rewriting_makes_a_nodes_own_settings_the_clusters() {
    let (mut gateways, [client]) = three_groups().with_clients_at([2]);
    assert_eq!(gateways.call(client, "CONFIG SET slowlog-max-len 7"), "+OK");
    assert_eq!(values(&mut gateways, "slowlog-max-len"), ["128", "7", "128"]);
    assert_eq!(gateways.call(client, "CONFIG REWRITE"), "+OK");
    assert_eq!(values(&mut gateways, "slowlog-max-len"), ["7"; 3]);
    assert_eq!(
        gateways.call(client, "CONFIG SET slowlog-max-len 8\r\nCONFIG SET hz 20"),
        "+OK +OK"
    );
    assert_eq!(values(&mut gateways, "slowlog-max-len"), ["7", "8", "7"]);
    restart_all(&mut gateways);
    assert_eq!(values(&mut gateways, "slowlog-max-len"), ["7"; 3]);
}
