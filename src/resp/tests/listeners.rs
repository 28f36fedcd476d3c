//! Tests with a standalone-mode (plain) client and a cluster client on one gateway.

use sunstar_wire::pubsub::{Kind, Recipients, Request, ToBroker};

use super::*;

/// Returns a gateway, a plain client and a cluster client. This node leads the group of `hello`, and node 3 that of `foo`.
fn harness_with_clients() -> (Harness, ConnectionId, ConnectionId) {
    let mut env = Harness::new(Faults::default());
    env.gateway.update_topology(view_with_a_leader_per_node());
    let (plain, cluster) = (env.connect_plain(1), env.connect(2));
    (env, plain, cluster)
}

#[test]
fn each_client_is_answered_in_the_mode_of_its_listener() {
    let (mut env, plain, cluster) = harness_with_clients();
    for (command, to_plain, to_cluster) in [
        ("SET foo 1", "+OK", "-MOVED 12182 h3:6373"),
        ("RESET\r\nGET foo", "$1\r\n1", "-MOVED"),
        ("HELLO", "standalone", "cluster"),
        ("INFO", "redis_mode:standalone", "redis_mode:cluster"),
        ("INFO", "cluster_enabled:0", "cluster_enabled:1"),
        ("INFO", "tcp_port:5001", "tcp_port:5000"),
        ("CONFIG GET port", "5001", "5000"),
        ("CONFIG GET cluster-enabled", "no", "yes"),
        ("CONFIG SET cluster-enabled no", "+OK", "immutable"),
        ("CLUSTER NODES", "cluster support disabled", "h2:6372"),
        ("READONLY", "cluster support disabled", "+OK"),
        ("SSUBSCRIBE foo hello", "ssubscribe", "-CROSSSLOT"),
    ] {
        for (client, expected) in [(plain, to_plain), (cluster, to_cluster)] {
            env.check_contains(client, &format!("{command}\r\n"), expected);
        }
    }
}

#[test]
fn stopping_node_rejects_only_clients_it_cannot_redirect() {
    let (mut env, plain, cluster) = harness_with_clients();
    env.gateway.begin_shutdown();
    env.assert_reply_prefix(plain, "GET foo\r\n", "-LOADING");
    env.check(cluster, "GET foo", "-MOVED 12182 h3:6373");
}

#[test]
fn a_wildcard_listener_takes_no_clients_of_the_other_ip_version() {
    let (mut env, ..) = harness_with_clients();
    let (client, to) = (ConnectionId(3), "[::1]:6380".parse().expect("an address"));
    env.gateway.add_plain_listener(to);
    env.gateway.on_connect(client, (to, to), 0, env.now);
    env.check(client, "SET foo 1", "+OK");
}

#[test]
fn a_cluster_client_gets_only_the_events_of_this_nodes_keys() {
    let (mut env, plain, cluster) = harness_with_clients();
    env.check(cluster, "CONFIG SET notify-keyspace-events KEA", "+OK");
    for client in [plain, cluster] {
        env.send(client, "PSUBSCRIBE *\r\n");
    }
    for (channel, message, is_for_both) in [
        ("__keyspace@0__:hello", "set", true),
        ("__keyspace@0__:foo", "set", false),
        ("__keyevent@12__:del", "hello", true),
        ("__keyevent@12__:del", "foo", false),
        ("news", "foo", true),
    ] {
        env.serve(Request::Publish(Kind::Channel, channel.as_bytes(), message.as_bytes()));
        let received = [plain, cluster].map(|client| env.take_replies(client).contains(channel));
        assert_eq!(received, [true, is_for_both], "{channel} {message}");
    }
}

#[test]
fn plain_subscribers_of_a_shard_channel_need_no_replica() {
    let (mut env, plain, cluster) = harness_with_clients();
    for client in [plain, cluster] {
        env.send(client, "SSUBSCRIBE foo\r\n");
    }
    env.remove_self_from_group_3(env.gateway.topology().clone());
    env.serve(Request::Publish(Kind::Shard, b"foo", b"x"));
    env.check(plain, "", "*3 smessage foo x");
    env.check(cluster, "", "*3 sunsubscribe foo :0");

    env.gateway.on_input(cluster, b"SPUBLISH hello x\r\n", env.now);
    let recipients = std::iter::from_fn(|| env.gateway.poll()).find_map(|output| match output {
        Output::PubSub(ToBroker::Submit(_, recipients, _)) => Some(recipients),
        _ => None,
    });
    assert_eq!(recipients, Some(Recipients::Cluster));
}

/// A client that knew only the master could not find another node after the master fails.
#[test]
fn leaders_of_groups_without_slots_are_replicas() {
    let (mut env, _, cluster) = harness_with_clients();
    let mut gathered = env.gateway.topology().clone();
    let mut map = ShardMap::initial(gathered.map.nodes.clone(), 1).expect("three nodes");
    map.groups.clone_from(&gathered.map.groups);
    gathered.map = Rc::new(map);
    env.gateway.update_topology(gathered);
    let slots = env.send(cluster, "CLUSTER SLOTS\r\n");
    assert!(slots.starts_with("*1\r\n*5\r\n:0\r\n:16383\r\n*4\r\n$2\r\nh1\r\n"), "{slots}");
    let shards = env.send(cluster, "CLUSTER SHARDS\r\n");
    assert_eq!(["master\r", "replica\r"].map(|role| shards.matches(role).count()), [1, 2]);
}

/// Libraries and tools take the roles from different commands.
#[test]
fn all_commands_give_a_replica_the_same_master() {
    let (mut env, _, client) = harness_with_clients();
    // The master of group 1 leads no other, so the group's preferred leader can be its replica.
    let view = test_view(|group| Some(if group == 1 { 2 } else { 3 }));
    let [own, master] = [1, 2].map(|id| view.redis_node_id(NodeId(id).into()));
    env.gateway.update_topology(view.clone());
    for command in ["CLUSTER SLOTS\r\n", "CLUSTER SHARDS\r\n"] {
        let reply = env.send(client, command);
        let mut hosts: Vec<_> =
            reply.lines().filter(|it| it.len() == 2 && it.starts_with('h')).collect();
        hosts.dedup();
        assert_eq!(hosts, ["h2", "h1", "h3"], "{command}");
    }
    env.assert_reply_prefix(client, "CLUSTER SHARDS\r\n", "*2\r\n");
    let line = format!("{own} h1:6371@0 myself,slave {master} 0 0");
    for (command, part) in [
        ("CLUSTER NODES", &line[..]),
        (&format!("CLUSTER REPLICAS {master}"), &line),
        (&format!("CLUSTER REPLICAS {own}"), "not a master"),
        ("CLUSTER MYSHARDID", &master),
        ("ROLE", "slave\r\n$2\r\nh2\r\n:6372"),
        ("INFO replication", "role:slave\r\nmaster_host:h2\r\nmaster_port:6372"),
        ("HELLO", "replica"),
    ] {
        env.check_contains(client, &format!("{command}\r\n"), part);
    }
    env.gateway.update_topology(TopologyView { node: NodeId(2), ..test_view(|_| Some(2)) });
    env.check(client, "ROLE", "*3 master :0 *2 *3 h1 6371 0 *3 h3 6373 0");
    env.check_contains(client, "INFO replication\r\n", "connected_slaves:2\r\nslave0:ip=h1,");
}

#[test]
fn a_node_that_hosts_nothing_is_a_replica_that_gets_no_reads() {
    let (mut env, _, client) = harness_with_clients();
    let mut view = test_view(|_| Some(2));
    for group in &mut Rc::make_mut(&mut view.map).groups {
        group.members.retain(|&node| node != NodeId(1));
    }
    env.gateway.update_topology(view);
    assert!(!env.send(client, "CLUSTER SLOTS\r\nCLUSTER SHARDS\r\n").contains("\nh1\r"));
    env.check_contains(client, "CLUSTER NODES\r\n", "myself,slave");
    env.assert_reply_prefix(client, "FLUSHALL\r\n", "-READONLY");
}
