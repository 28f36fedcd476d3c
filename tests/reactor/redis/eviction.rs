//! `maxmemory` and its policies, on three nodes.

use std::ops::Range;

use sunstar::base::{ClusterVersion, ConnectionId, NodeId};

use super::rivals::{cluster, doors, doors_with_clients, owner, warm_door, warmed};
use crate::front_door::Door;

/// A `maxmemory` that holds about 450 keys with values of [`VALUE`] bytes.
pub(super) const MAXMEMORY: u64 = 512 << 10;
const VALUE: usize = 1_000;

pub(super) fn limited(door: &mut Door, policy: &str) -> ConnectionId {
    configure(door, MAXMEMORY, policy)
}

/// Starts a cluster with `MAXMEMORY` and an eviction policy, and connects a client.
pub(super) fn limited_door(nodes: u64, groups: u32, policy: &str) -> (Door, ConnectionId) {
    let mut door = warm_door(nodes, groups);
    let client = limited(&mut door, policy);
    (door, client)
}

pub(super) fn configure(door: &mut Door, maxmemory: u64, policy: &str) -> ConnectionId {
    let client = door.connect_to(1);
    let command = format!("CONFIG SET maxmemory {maxmemory} maxmemory-policy {policy}");
    assert_eq!(door.call(client, &command), "+OK");
    client
}

/// Pipelines a command for each number, and returns how many were rejected with `OOM`.
pub(super) fn each(
    door: &mut Door,
    client: ConnectionId,
    numbers: Range<usize>,
    command: impl Fn(usize) -> String,
) -> usize {
    let commands: Vec<_> = numbers.map(command).collect();
    let refused = |replies: String| replies.matches("-OOM").count();
    commands.chunks(25).map(|chunk| refused(door.call(client, &chunk.join("\r\n")))).sum()
}

pub(super) fn fill(
    door: &mut Door,
    client: ConnectionId,
    name: &str,
    numbers: Range<usize>,
    options: &str,
) {
    let value = "v".repeat(VALUE);
    let refused = each(door, client, numbers, |it| format!("SET {name}{it} {value} {options}"));
    assert_eq!(refused, 0, "of {name}");
}

/// Counts the numbered keys that exist, without marking them as used.
pub(super) fn left(
    door: &mut Door,
    client: ConnectionId,
    name: &str,
    numbers: Range<usize>,
) -> usize {
    let commands: Vec<_> = numbers.map(|it| format!("EXISTS {name}{it}")).collect();
    door.call(client, &commands.join("\r\n")).matches(":1").count()
}

pub(super) fn number(door: &mut Door, client: ConnectionId, command: &str) -> u64 {
    let reply = door.call(client, command);
    reply.strip_prefix(':').and_then(|it| it.parse().ok()).expect(&reply)
}

pub(super) fn data(door: &Door, node: NodeId) -> u64 {
    let status = door.cluster.brief_status(node);
    status.state_bytes - status.working_bytes
}

/// Asserts that every node settles just below `limit`, with the same keys.
fn assert_full(door: &mut Door, limit: u64) {
    door.pass(300);
    door.cluster.assert_converges(1_000);
    for node in door.cluster.ids() {
        let held = data(door, node);
        assert!((limit * 4 / 5..=limit).contains(&held), "{node} holds {held} of {limit}");
    }
}

#[test]
fn every_policy_takes_thrice_the_limit_and_tells_of_each_key_that_goes() {
    let kinds = ["allkeys", "volatile"].into_iter();
    let policies = kinds.flat_map(|it| ["lru", "lfu", "random"].map(|by| format!("{it}-{by}")));
    for (policy, groups) in policies.chain(["volatile-ttl".into()]).zip([1, 3].into_iter().cycle())
    {
        let mut door = warm_door(3, groups);
        let (client, listener) = (limited(&mut door, &policy), door.connect_to(2));
        assert_eq!(door.call(client, "CONFIG SET notify-keyspace-events Ee"), "+OK");
        door.call(listener, "SUBSCRIBE __keyevent@0__:evicted");
        fill(&mut door, client, "lasting", 0..50, "");
        fill(&mut door, client, "key", 0..1_400, "EX 1000");
        assert_full(&mut door, MAXMEMORY);

        let gone = 1_450 - number(&mut door, client, "DBSIZE");
        assert_eq!(door.evicted_keys(), gone, "{policy}");
        assert_eq!(door.heard(listener).matches("message").count() as u64, gone, "{policy}");
        let lasting = left(&mut door, client, "lasting", 0..50);
        assert_eq!(lasting == 50, policy.starts_with("volatile"), "{policy} left {lasting}");
    }
}

#[test]
fn keys_that_are_read_stay_also_under_a_new_leader() {
    for policy in ["allkeys-lru", "allkeys-lfu"] {
        let (mut door, client) = limited_door(3, 3, policy);
        fill(&mut door, client, "hot", 0..50, "");
        for round in 0..30 {
            if round == 15 {
                door.crash(NodeId(2));
                door.update_view_after(3_000);
            }
            // Uses within one tick of 16 ms are equally recent.
            door.pass(20);
            each(&mut door, client, 0..50, |it| format!("GET hot{it}"));
            fill(&mut door, client, "cold", 50 * round..50 * (round + 1), "");
        }
        let hot = left(&mut door, client, "hot", 0..50);
        assert!(hot >= 48, "{policy} left {hot}");
        door.cluster.start(NodeId(2));
        door.pass(2_000);
        assert_full(&mut door, MAXMEMORY);
    }
}

#[test]
fn keys_that_expire_soonest_go_first() {
    let (mut door, client) = limited_door(3, 1, "volatile-ttl");
    fill(&mut door, client, "late", 0..100, "EX 9000");
    fill(&mut door, client, "soon", 0..1_000, "EX 1000");
    assert!(left(&mut door, client, "late", 0..100) >= 97);
}

#[test]
fn the_coldest_keys_of_a_node_go_whichever_group_and_leader_has_them() {
    for policy in ["allkeys-lru", "allkeys-lfu", "volatile-ttl"] {
        let mut door = warm_door(3, 3);
        let leaders = ["a", "b", "c"].map(|key| door.cluster.leader(owner(&door, key)));
        assert!(leaders[0] != leaders[1] && leaders[0] != leaders[2], "{leaders:?}");
        let client = limited(&mut door, policy);
        // One group has half of the memory in hot keys, and gets a third of the cold ones.
        fill(&mut door, client, "{a}hot", 0..225, "EX 9000");
        for round in 0..20 {
            door.pass(20);
            each(&mut door, client, 0..225, |it| format!("STRLEN {{a}}hot{it}"));
            door.pass(20);
            fill(&mut door, client, "cold", 50 * round..50 * (round + 1), "EX 1000");
        }
        let hot = left(&mut door, client, "{a}hot", 0..225);
        assert!(hot >= 220, "{policy} left {hot}");
        assert_full(&mut door, MAXMEMORY);
    }
}

#[test]
fn lasting_keys_keep_to_the_limit_while_expiring_ones_are_written() {
    let policies = ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"];
    for (policy, groups) in policies.into_iter().zip([1, 3, 3, 1]) {
        let (mut door, client) = limited_door(3, groups, policy);
        let set = |it| format!("SET visits 1 EX 60\r\nSET key{it} {}", "v".repeat(VALUE));
        assert!(each(&mut door, client, 0..800, set) >= 300, "{policy}");
        door.pass(100);
        // The groups may each take what is free with one pipeline.
        let held = data(&door, NodeId(1));
        assert!(held <= MAXMEMORY + 25 * VALUE as u64, "{policy} holds {held}");
    }
}

#[test]
fn a_cluster_of_version_5_keeps_to_the_limit() {
    for policy in ["allkeys-lru", "volatile-lru"] {
        let mut door = Door::atomic_of(3, ClusterVersion::FIFTH);
        let client = limited(&mut door, policy);
        fill(&mut door, client, "key", 0..1_000, "EX 1000");
        assert_full(&mut door, MAXMEMORY);
        let set = |it| format!("SET visits 1 EX 60\r\nSET lasting{it} {}", "v".repeat(VALUE));
        assert_eq!(each(&mut door, client, 0..800, set) > 0, policy == "volatile-lru");
        door.pass(100);
        // An entry's size also has room for what is evicted while it is in flight.
        let held = data(&door, NodeId(1));
        assert!(held <= MAXMEMORY * 5 / 4, "{policy} holds {held}");
    }
}

#[test]
fn the_last_key_with_a_lifetime_goes_before_a_write_is_refused() {
    let (mut door, client) = limited_door(3, 1, "volatile-lru");
    let library = r##"FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() end)""##;
    assert_eq!(door.call(client, library), "$1 l");
    fill(&mut door, client, "cached", 0..1, "EX 1000");
    let set = |it| format!("SET key{it} {}", "v".repeat(VALUE));
    assert!(each(&mut door, client, 0..800, set) > 0);
    assert_eq!(left(&mut door, client, "cached", 0..1), 0);
}

#[test]
fn with_nothing_to_evict_writes_are_refused_until_there_is_room() {
    for (mut door, policy) in doors(3).zip(["noeviction", "volatile-lru"]) {
        let client = limited(&mut door, policy);
        let set = |it| format!("SET key{it} {}", "v".repeat(VALUE));
        let refused = each(&mut door, client, 0..800, set) as u64;
        assert!((200..500).contains(&refused), "{policy} refused {refused}");
        assert_eq!(number(&mut door, client, "DBSIZE"), 800 - refused);
        assert!(door.call(client, &set(801)).starts_with("-OOM"));
        assert_eq!(door.call(client, "STRLEN key0\r\nDEL key0"), format!(":{VALUE} :1"));

        assert_eq!(door.call(client, "CONFIG SET maxmemory 0"), "+OK");
        assert_eq!(each(&mut door, client, 0..800, set), 0);
    }
}

#[test]
fn a_lower_limit_evicts_without_a_write() {
    for (mut door, [client]) in doors_with_clients(3, [1]) {
        fill(&mut door, client, "key", 0..1_500, "");
        limited(&mut door, "allkeys-lru");
        assert_full(&mut door, MAXMEMORY);
    }
}

#[test]
fn without_maxmemory_the_nodes_memory_is_the_limit_and_a_large_value_makes_room() {
    const MEMORY: u64 = 4 << 20;
    for groups in [1, 3] {
        let mut cluster = cluster(3, groups);
        cluster.restart_with_memory(MEMORY);
        let (mut door, [client]) = warmed(Door::on_every_node(cluster, 0)).with_clients_at([1]);
        assert_eq!(door.call(client, "CONFIG SET maxmemory-policy allkeys-random"), "+OK");
        assert_eq!(each(&mut door, client, 0..600, |it| format!("SETRANGE key{it} 20000 x")), 0);
        assert_full(&mut door, MEMORY);
        assert_eq!(door.call(client, "SETRANGE large 999999 x"), ":1000000");
        assert!(door.call(client, "SETRANGE huge 9999999 x").starts_with("-OOM"));
        assert!(number(&mut door, client, "DBSIZE") > 80, "nothing goes for what cannot fit");
    }
}

#[test]
fn a_watched_key_that_is_evicted_has_changed() {
    for mut door in doors(3) {
        let (client, watcher) = (limited(&mut door, "allkeys-lru"), door.connect_to(2));
        assert_eq!(door.call(watcher, "SET a 1\r\nWATCH a"), "+OK +OK");
        assert_eq!(door.call(client, "CONFIG SET maxmemory 1"), "+OK");
        door.pass(100);
        assert_eq!(door.call(client, "CONFIG SET maxmemory 0\r\nEXISTS a"), "+OK :0");
        assert_eq!(door.call(watcher, "MULTI\r\nSET b 1\r\nEXEC"), "+OK +QUEUED *-1");
    }
}

#[test]
fn transactions_across_groups_are_whole_while_keys_are_evicted() {
    let mut door = warm_door(3, 3);
    assert_ne!(owner(&door, "a"), owner(&door, "b"));
    let (client, other) = (limited(&mut door, "allkeys-random"), door.connect_to(2));
    for round in 0..60 {
        door.ask(other, "MULTI\r\nINCR a\r\nINCR b\r\nGET a\r\nGET b\r\nEXEC");
        fill(&mut door, client, "key", 25 * round..25 * (round + 1), "");
        let replies = door.await_replies(other, 6);
        let words: Vec<_> = replies.split(' ').collect();
        let [.., a, b, _, a_read, _, b_read] = words[..] else { panic!("{replies}") };
        assert_eq!((&a[1..], &b[1..]), (a_read, b_read), "{replies}");
    }
    assert_full(&mut door, MAXMEMORY);
}

#[test]
fn object_tells_of_the_use_that_the_policy_goes_by() {
    let (mut door, client) = limited_door(3, 1, "allkeys-lru");
    door.call_and_pass(client, "SET a 1\r\nSET b 1\r\nSET c 1", 2_100);
    let commands = "GET a\r\nTYPE b\r\nTTL b\r\nCLIENT NO-TOUCH ON\r\nGET c\r\nCLIENT NO-TOUCH OFF";
    door.call(client, commands);
    let idle = door.call(client, "OBJECT IDLETIME a\r\nOBJECT IDLETIME b\r\nOBJECT IDLETIME c");
    assert_eq!(idle, ":0 :2 :2");
    assert!(door.call(client, "OBJECT FREQ a").starts_with("-ERR An LFU maxmemory policy is not"));

    let reply = door.call(client, "CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0");
    assert_eq!(reply, "+OK");
    door.call(client, "GET a\r\nGET a\r\nINCR a");
    let replies = door.call(client, "OBJECT FREQ a\r\nOBJECT FREQ b\r\nOBJECT FREQ none");
    assert_eq!(replies, ":8 :5 $-1");
    let reply = door.call(client, "OBJECT IDLETIME a");
    assert!(reply.starts_with("-ERR An LFU maxmemory policy is s"));
    // Access statistics differ between replicas, so they must not affect the replicated state.
    door.call(client, "EVAL return(redis.call('SET','b',redis.call('OBJECT','FREQ','a'))) 0");
    door.cluster.assert_converges(1_000);
}
