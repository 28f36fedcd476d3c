//! `maxmemory` and its policies, on three nodes.

use std::ops::Range;

use sunstar::base::{ConnectionId, NodeId};
use sunstar::reactor::RamUsage;

use super::rivals::{
    cluster, gateway_setups, gateway_setups_with_clients, owner, warm_gateways, warmed,
};
use crate::gateways::Gateways;

/// A `maxmemory` that holds about 450 keys with values of [`VALUE`] bytes.
pub(super) const MAXMEMORY: u64 = 512 << 10;
const VALUE: usize = 1_000;

pub(super) fn limited(gateways: &mut Gateways, policy: &str) -> ConnectionId {
    configure(gateways, MAXMEMORY, policy)
}

/// Starts a cluster with `MAXMEMORY` and an eviction policy, and connects a client.
pub(super) fn limited_gateways(nodes: u64, groups: u32, policy: &str) -> (Gateways, ConnectionId) {
    let mut gateways = warm_gateways(nodes, groups);
    let client = limited(&mut gateways, policy);
    (gateways, client)
}

pub(super) fn configure(gateways: &mut Gateways, maxmemory: u64, policy: &str) -> ConnectionId {
    let client = gateways.connect_to(1);
    let command = format!("CONFIG SET maxmemory {maxmemory} maxmemory-policy {policy}");
    assert_eq!(gateways.call(client, &command), "+OK");
    client
}

/// Pipelines a command for each number, and returns how many were rejected with `OOM`.
pub(super) fn each(
    gateways: &mut Gateways,
    client: ConnectionId,
    numbers: Range<usize>,
    command: impl Fn(usize) -> String,
) -> usize {
    let commands: Vec<_> = numbers.map(command).collect();
    let refused = |replies: String| replies.matches("-OOM").count();
    commands.chunks(25).map(|chunk| refused(gateways.call(client, &chunk.join("\r\n")))).sum()
}

pub(super) fn fill(
    gateways: &mut Gateways,
    client: ConnectionId,
    name: &str,
    numbers: Range<usize>,
    options: &str,
) {
    let value = "v".repeat(VALUE);
    let refused = each(gateways, client, numbers, |it| format!("SET {name}{it} {value} {options}"));
    assert_eq!(refused, 0, "of {name}");
}

/// Counts the numbered keys that exist, without marking them as used.
pub(super) fn left(
    gateways: &mut Gateways,
    client: ConnectionId,
    name: &str,
    numbers: Range<usize>,
) -> usize {
    let commands: Vec<_> = numbers.map(|it| format!("EXISTS {name}{it}")).collect();
    gateways.call(client, &commands.join("\r\n")).matches(":1").count()
}

pub(super) fn number(gateways: &mut Gateways, client: ConnectionId, command: &str) -> u64 {
    let reply = gateways.call(client, command);
    reply.strip_prefix(':').and_then(|it| it.parse().ok()).expect(&reply)
}

pub(super) fn data(gateways: &Gateways, node: NodeId) -> u64 {
    let status = gateways.cluster.brief_status(node);
    status.state_bytes - status.working_bytes
}

/// Asserts that every node settles just below `limit`, with the same keys.
fn assert_full(gateways: &mut Gateways, limit: u64) {
    gateways.pass(300);
    gateways.cluster.assert_converges(1_000);
    for node in gateways.cluster.ids() {
        let held = data(gateways, node);
        assert!((limit * 4 / 5..=limit).contains(&held), "{node} holds {held} of {limit}");
    }
}

#[test]
fn every_policy_takes_thrice_the_limit_and_tells_of_each_key_that_goes() {
    let kinds = ["allkeys", "volatile"].into_iter();
    let policies = kinds.flat_map(|it| ["lru", "lfu", "random"].map(|by| format!("{it}-{by}")));
    for (policy, groups) in policies.chain(["volatile-ttl".into()]).zip([1, 3].into_iter().cycle())
    {
        let mut gateways = warm_gateways(3, groups);
        let (client, listener) = (limited(&mut gateways, &policy), gateways.connect_to(2));
        assert_eq!(gateways.call(client, "CONFIG SET notify-keyspace-events Ee"), "+OK");
        gateways.call(listener, "SUBSCRIBE __keyevent@0__:evicted");
        fill(&mut gateways, client, "lasting", 0..50, "");
        fill(&mut gateways, client, "key", 0..1_400, "EX 1000");
        assert_full(&mut gateways, MAXMEMORY);

        let gone = 1_450 - number(&mut gateways, client, "DBSIZE");
        assert_eq!(gateways.evicted_keys(), gone, "{policy}");
        assert_eq!(gateways.heard(listener).matches("message").count() as u64, gone, "{policy}");
        let lasting = left(&mut gateways, client, "lasting", 0..50);
        assert_eq!(lasting == 50, policy.starts_with("volatile"), "{policy} left {lasting}");
    }
}

#[test]
fn keys_that_are_read_stay_also_under_a_new_leader() {
    for policy in ["allkeys-lru", "allkeys-lfu"] {
        let (mut gateways, client) = limited_gateways(3, 3, policy);
        fill(&mut gateways, client, "hot", 0..50, "");
        for round in 0..30 {
            if round == 15 {
                gateways.crash(NodeId(2));
                gateways.update_view_after(3_000);
            }
            // Uses within one tick of 16 ms are equally recent.
            gateways.pass(20);
            each(&mut gateways, client, 0..50, |it| format!("GET hot{it}"));
            fill(&mut gateways, client, "cold", 50 * round..50 * (round + 1), "");
        }
        let hot = left(&mut gateways, client, "hot", 0..50);
        assert!(hot >= 48, "{policy} left {hot}");
        gateways.cluster.start(NodeId(2));
        gateways.pass(2_000);
        assert_full(&mut gateways, MAXMEMORY);
    }
}

#[test]
fn keys_that_expire_soonest_go_first() {
    let (mut gateways, client) = limited_gateways(3, 1, "volatile-ttl");
    fill(&mut gateways, client, "late", 0..100, "EX 9000");
    fill(&mut gateways, client, "soon", 0..1_000, "EX 1000");
    assert!(left(&mut gateways, client, "late", 0..100) >= 97);
}

#[test]
fn the_coldest_keys_of_a_node_go_whichever_group_and_leader_has_them() {
    for policy in ["allkeys-lru", "allkeys-lfu", "volatile-ttl"] {
        let mut gateways = warm_gateways(3, 3);
        let leaders = ["a", "b", "c"].map(|key| gateways.cluster.leader(owner(&gateways, key)));
        assert!(leaders[0] != leaders[1] && leaders[0] != leaders[2], "{leaders:?}");
        let client = limited(&mut gateways, policy);
        // One group has half of the memory in hot keys, and gets a third of the cold ones.
        fill(&mut gateways, client, "{a}hot", 0..225, "EX 9000");
        for round in 0..20 {
            gateways.pass(20);
            each(&mut gateways, client, 0..225, |it| format!("STRLEN {{a}}hot{it}"));
            gateways.pass(20);
            fill(&mut gateways, client, "cold", 50 * round..50 * (round + 1), "EX 1000");
        }
        let hot = left(&mut gateways, client, "{a}hot", 0..225);
        assert!(hot >= 220, "{policy} left {hot}");
        assert_full(&mut gateways, MAXMEMORY);
    }
}

#[test]
fn lasting_keys_keep_to_the_limit_while_expiring_ones_are_written() {
    let policies = ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"];
    for (policy, groups) in policies.into_iter().zip([1, 3, 3, 1]) {
        let (mut gateways, client) = limited_gateways(3, groups, policy);
        let set = |it| format!("SET visits 1 EX 60\r\nSET key{it} {}", "v".repeat(VALUE));
        assert!(each(&mut gateways, client, 0..800, set) >= 300, "{policy}");
        gateways.pass(100);
        // The groups may each take what is free with one pipeline.
        let held = data(&gateways, NodeId(1));
        assert!(held <= MAXMEMORY + 25 * VALUE as u64, "{policy} holds {held}");
    }
}

#[test]
fn the_last_key_with_a_lifetime_goes_before_a_write_is_refused() {
    let (mut gateways, client) = limited_gateways(3, 1, "volatile-lru");
    let library = r##"FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() end)""##;
    assert_eq!(gateways.call(client, library), "$1 l");
    fill(&mut gateways, client, "cached", 0..1, "EX 1000");
    let set = |it| format!("SET key{it} {}", "v".repeat(VALUE));
    assert!(each(&mut gateways, client, 0..800, set) > 0);
    assert_eq!(left(&mut gateways, client, "cached", 0..1), 0);
}

#[test]
fn with_nothing_to_evict_writes_are_refused_until_there_is_room() {
    for (mut gateways, policy) in gateway_setups(3).zip(["noeviction", "volatile-lru"]) {
        let client = limited(&mut gateways, policy);
        let set = |it| format!("SET key{it} {}", "v".repeat(VALUE));
        let refused = each(&mut gateways, client, 0..800, set) as u64;
        assert!((200..500).contains(&refused), "{policy} refused {refused}");
        assert_eq!(number(&mut gateways, client, "DBSIZE"), 800 - refused);
        assert!(gateways.call(client, &set(801)).starts_with("-OOM"));
        assert_eq!(gateways.call(client, "STRLEN key0\r\nDEL key0"), format!(":{VALUE} :1"));

        assert_eq!(gateways.call(client, "CONFIG SET maxmemory 0"), "+OK");
        assert_eq!(each(&mut gateways, client, 0..800, set), 0);
    }
}

#[test]
fn a_lower_limit_evicts_without_a_write() {
    for (mut gateways, [client]) in gateway_setups_with_clients(3, [1]) {
        fill(&mut gateways, client, "key", 0..1_500, "");
        limited(&mut gateways, "allkeys-lru");
        assert_full(&mut gateways, MAXMEMORY);
    }
}

#[test]
fn without_maxmemory_the_nodes_memory_is_the_limit_and_a_large_value_makes_room() {
    const MEMORY: u64 = 4 << 20;
    for groups in [1, 3] {
        let mut cluster = cluster(3, groups);
        cluster.restart_with_memory(MEMORY);
        let (mut gateways, [client]) =
            warmed(Gateways::on_every_node(cluster, 0)).with_clients_at([1]);
        assert_eq!(gateways.call(client, "CONFIG SET maxmemory-policy allkeys-random"), "+OK");
        assert_eq!(
            each(&mut gateways, client, 0..600, |it| format!("SETRANGE key{it} 20000 x")),
            0
        );
        assert_full(&mut gateways, MEMORY);
        assert_eq!(gateways.call(client, "SETRANGE large 999999 x"), ":1000000");
        assert!(gateways.call(client, "SETRANGE huge 9999999 x").starts_with("-OOM"));
        assert!(number(&mut gateways, client, "DBSIZE") > 80, "nothing goes for what cannot fit");
    }
}

#[test]
fn a_watched_key_that_is_evicted_has_changed() {
    for mut gateways in gateway_setups(3) {
        let (client, watcher) = (limited(&mut gateways, "allkeys-lru"), gateways.connect_to(2));
        assert_eq!(gateways.call(watcher, "SET a 1\r\nWATCH a"), "+OK +OK");
        assert_eq!(gateways.call(client, "CONFIG SET maxmemory 1"), "+OK");
        gateways.pass(100);
        assert_eq!(gateways.call(client, "CONFIG SET maxmemory 0\r\nEXISTS a"), "+OK :0");
        assert_eq!(gateways.call(watcher, "MULTI\r\nSET b 1\r\nEXEC"), "+OK +QUEUED *-1");
    }
}

#[test]
fn transactions_across_groups_are_whole_while_keys_are_evicted() {
    let mut gateways = warm_gateways(3, 3);
    assert_ne!(owner(&gateways, "a"), owner(&gateways, "b"));
    let (client, other) = (limited(&mut gateways, "allkeys-random"), gateways.connect_to(2));
    for round in 0..60 {
        gateways.ask(other, "MULTI\r\nINCR a\r\nINCR b\r\nGET a\r\nGET b\r\nEXEC");
        fill(&mut gateways, client, "key", 25 * round..25 * (round + 1), "");
        let replies = gateways.await_replies(other, 6);
        let words: Vec<_> = replies.split(' ').collect();
        let [.., a, b, _, a_read, _, b_read] = words[..] else { panic!("{replies}") };
        assert_eq!((&a[1..], &b[1..]), (a_read, b_read), "{replies}");
    }
    assert_full(&mut gateways, MAXMEMORY);
}

#[test]
fn object_tells_of_the_use_that_the_policy_goes_by() {
    let (mut gateways, client) = limited_gateways(3, 1, "allkeys-lru");
    gateways.call_and_pass(client, "SET a 1\r\nSET b 1\r\nSET c 1", 2_100);
    let commands = "GET a\r\nTYPE b\r\nTTL b\r\nCLIENT NO-TOUCH ON\r\nGET c\r\nCLIENT NO-TOUCH OFF";
    gateways.call(client, commands);
    let idle = gateways.call(client, "OBJECT IDLETIME a\r\nOBJECT IDLETIME b\r\nOBJECT IDLETIME c");
    assert_eq!(idle, ":0 :2 :2");
    assert!(
        gateways.call(client, "OBJECT FREQ a").starts_with("-ERR An LFU maxmemory policy is not")
    );

    let reply = gateways.call(client, "CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0");
    assert_eq!(reply, "+OK");
    gateways.call(client, "GET a\r\nGET a\r\nINCR a");
    let replies = gateways.call(client, "OBJECT FREQ a\r\nOBJECT FREQ b\r\nOBJECT FREQ none");
    assert_eq!(replies, ":8 :5 $-1");
    let reply = gateways.call(client, "OBJECT IDLETIME a");
    assert!(reply.starts_with("-ERR An LFU maxmemory policy is s"));
    // Access statistics differ between replicas, so they must not affect the replicated state.
    gateways.call(client, "EVAL return(redis.call('SET','b',redis.call('OBJECT','FREQ','a'))) 0");
    gateways.cluster.assert_converges(1_000);
}

#[test]
fn no_key_is_evicted_for_ram_that_another_process_has_taken() {
    let mut gateways = warm_gateways(3, 1);
    let client = configure(&mut gateways, 0, "allkeys-lru");
    fill(&mut gateways, client, "key", 0..200, "");
    let limit_bytes = 8 << 20;
    for (free_bytes, expected) in [(0, "-OOM"), (limit_bytes / 2, ":20001")] {
        let (now, usage) = (gateways.cluster.now, RamUsage::new(free_bytes, limit_bytes));
        for node in [NodeId(2), NodeId(3)] {
            gateways.cluster.reactor_mut(node).record_ram_usage(now, Some(usage));
        }
        gateways.cluster.run_rounds(100);
        let reply = gateways.call(client, "SETRANGE large 20000 x");
        assert!(reply.starts_with(expected), "{reply}");
        assert_eq!(left(&mut gateways, client, "key", 0..200), 200);
    }
}
