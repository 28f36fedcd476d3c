//! `maxmemory` and eviction see only data, and no command evicts its own keys. `a`, `b` and `c` belong to three groups.

use sunstar::base::eviction::POLICIES;
use sunstar::base::{ConnectionId, NodeId};

use super::eviction::{MAXMEMORY, configure, data, each, fill, left, limited_gateways, number};
use super::rivals::{
    begin_move, cluster, gateway_setups, gateway_setups_with_clients, interrupt, multi, owner,
    serves, warmed,
};
use crate::gateways::Gateways;

const MIB: u64 = 1 << 20;

/// Starts one node with `--memory`, `maxmemory` and an eviction policy, and connects a client.
fn small_node(groups: u32, memory: u64, maxmemory: u64, policy: &str) -> (Gateways, ConnectionId) {
    let mut cluster = cluster(1, groups);
    cluster.restart_with_memory(memory);
    let mut gateways = warmed(Gateways::on_every_node(cluster, 0));
    let client = configure(&mut gateways, maxmemory, policy);
    (gateways, client)
}

/// Returns the number of keys that exist, and the number that were evicted.
fn kept_and_evicted(gateways: &mut Gateways, client: ConnectionId) -> (u64, u64) {
    (number(gateways, client, "DBSIZE"), gateways.evicted_keys())
}

/// Adds an entry of 50 KB to the stream `{a}jobs`, and returns whether there was room.
fn add_job(gateways: &mut Gateways, client: ConnectionId) -> bool {
    let add = "return(redis.call('XADD',KEYS[1],'*','body',string.rep('v',50000)))";
    !gateways.call(client, &format!("EVAL \"{add}\" 1 {{a}}jobs")).starts_with("-OOM")
}

/// Creates the stream `{a}jobs` with `count` entries and a consumer group.
fn add_jobs(gateways: &mut Gateways, client: ConnectionId, count: usize) {
    assert_eq!(gateways.call(client, "XGROUP CREATE {a}jobs workers 0 MKSTREAM"), "+OK");
    assert!((0..count).all(|_| add_job(gateways, client)));
}

/// Reads `{a}jobs` without `COUNT`, and returns the number of new entries.
fn read_jobs(gateways: &mut Gateways, client: ConnectionId) -> usize {
    let reply = gateways.call(client, "XREADGROUP GROUP workers one STREAMS {a}jobs >");
    assert!(!reply.starts_with('-'), "{reply}");
    reply.matches("body").count()
}

#[test]
fn a_long_reply_does_not_evict_the_stream_that_it_is_from() {
    for mut gateways in gateway_setups(1) {
        let client = configure(&mut gateways, 4 * MIB, "allkeys-lru");
        add_jobs(&mut gateways, client, 55);
        assert_eq!(read_jobs(&mut gateways, client), 55);
        gateways.pass(100);
        assert_eq!(
            (number(&mut gateways, client, "XLEN {a}jobs"), gateways.evicted_keys()),
            (55, 0)
        );
    }
}

#[test]
fn a_key_that_is_in_two_groups_while_its_gateway_stalls_counts_once() {
    let (mut gateways, client) = limited_gateways(3, 3, "allkeys-random");
    assert_eq!(gateways.call(client, "SETRANGE a 299999 x"), ":300000");
    let mut was_twice = false;
    for step in 0..16 {
        for [from, to] in [["a", "b"], ["b", "c"], ["c", "a"]] {
            for command in [
                format!("RENAME {from} {to}"),
                multi(&format!("SETRANGE {from} 299999 x; DEL {to}")),
                multi(&format!("DEL {to}; RENAME {from} {to}")),
            ] {
                let mover = interrupt(&mut gateways, &command, step);
                gateways.pass(20);
                was_twice |= data(&gateways, NodeId(1)) > MAXMEMORY;
                gateways.stalled.clear();
                let replies = gateways.await_replies(mover, command.lines().count());
                assert!(!replies.contains('-'), "{command} at step {step}: {replies}");
                gateways.pass(10);
            }
            assert_eq!(gateways.call(client, &format!("STRLEN {to}")), ":300000", "at step {step}");
        }
    }
    assert!(was_twice);
    assert_eq!(gateways.evicted_keys(), 0);
}

#[test]
fn a_node_whose_replicas_lag_by_different_amounts_has_nothing_evicted() {
    let (mut gateways, client) = limited_gateways(3, 3, "allkeys-lru");
    let [old, new] = [3, 1].map(|node| {
        let is_led =
            |key: &&str| gateways.cluster.leader(owner(&gateways, key)) == Some(NodeId(node));
        ["a", "b", "c"].into_iter().find(is_led).expect("each node leads a group")
    });
    assert_eq!(gateways.call(client, &format!("SETRANGE {old} 299999 x")), ":300000");
    gateways.pass(100);
    // The second node hears nothing of the removal, and all of the next write.
    gateways.cluster.cuts.insert((NodeId(3), NodeId(2)));
    assert_eq!(gateways.call(client, &format!("DEL {old}")), ":1");
    assert_eq!(gateways.call(client, &format!("SETRANGE {new} 299999 x")), ":300000");
    gateways.pass(2_500);
    assert!(data(&gateways, NodeId(2)) > MAXMEMORY);
    let length = number(&mut gateways, client, &format!("STRLEN {new}"));
    assert_eq!((length, gateways.evicted_keys()), (300_000, 0));
}

#[test]
fn a_slot_that_moves_counts_once() {
    let (mut gateways, client) = limited_gateways(3, 3, "allkeys-lru");
    fill(&mut gateways, client, "{a}", 0..400, "");
    let to = owner(&gateways, "b");
    begin_move(&mut gateways, "a", to);
    gateways.pass(1_000);
    assert!(serves(&gateways, to, "a"));
    assert_eq!((left(&mut gateways, client, "{a}", 0..400), gateways.evicted_keys()), (400, 0));
}

#[test]
fn a_large_value_takes_the_place_of_others_and_one_that_cannot_fit_takes_none() {
    for (policy, _) in POLICIES.iter().filter(|(_, policy)| policy.is_some()) {
        let (mut gateways, client) = limited_gateways(1, 3, policy);
        fill(&mut gateways, client, "key", 0..400, "EX 9000");
        assert!(gateways.call(client, "SETRANGE huge 599999 x").starts_with("-OOM"), "{policy}");
        let large = "v".repeat(400_000);
        let pairs =
            ["a", "b", "c", "d", "e"].map(|key| format!("$1\r\n{key}\r\n$400000\r\n{large}\r\n"));
        let mset = format!("*11\r\n$4\r\nMSET\r\n{}", pairs.concat());
        assert!(gateways.exchange(client, mset.as_bytes()).starts_with(b"-OOM"), "{policy}");
        gateways.pass(100);
        assert_eq!(gateways.evicted_keys(), 0, "{policy}");

        gateways.ask_with(client, &["SET", "large", &large, "EX", "10"]);
        assert_eq!(gateways.await_replies(client, 1), "+OK");
        gateways.pass(300);
        assert_eq!(gateways.call(client, "STRLEN large"), ":400000", "{policy}");
        assert!(data(&gateways, NodeId(1)) <= MAXMEMORY, "{policy}");
    }
}

#[test]
fn a_node_at_maxmemory_serves_what_redis_serves_when_it_is_full() {
    for (mut gateways, [client]) in gateway_setups_with_clients(1, [1]) {
        add_jobs(&mut gateways, client, 55);
        let setup = "SETRANGE a 1499999 x\r\nHSET h f 1 g 2\r\nRPUSH l 1 2 3\r\nSADD {a}s 1 2";
        gateways.call(client, setup);
        gateways.call(client, "SET t 1\r\nZADD z 1 m 2 n");
        configure(&mut gateways, 1, "noeviction");
        let cases =
            ["SET new 1", "COPY a b", "HSETEX h FIELDS 1 k long-enough-to-need-another-block"];
        for refused in cases {
            assert!(gateways.call(client, refused).starts_with("-OOM"), "{refused}");
        }
        assert_eq!(read_jobs(&mut gateways, client), 55);
        let served = "HEXPIRE h 100 FIELDS 1 f; HPEXPIREAT h 9999999999999 FIELDS 1 g; HPERSIST h FIELDS 1 g; \
            HGETEX h EX 100 FIELDS 1 g; GETEX t EX 100; EXPIRE l 100; RENAME a b; RENAMENX b c; MOVE t 1; LPOP l; \
            SMOVE {a}s {b}s 1; LMOVE l {a}l LEFT LEFT; ZPOPMIN z; XAUTOCLAIM {a}jobs workers two 0 0 COUNT 55; \
            XCLAIM {a}jobs workers three 0 0-1; XACK {a}jobs workers 0-1; XGROUP SETID {a}jobs workers 0; \
            XTRIM {a}jobs MAXLEN 1; GETDEL c; WATCH absent";
        for command in served.split("; ") {
            let reply = gateways.call(client, command);
            assert!(!reply.starts_with('-'), "{command}: {reply}");
        }
    }
}

#[test]
fn a_stream_that_fills_the_nodes_memory_can_be_drained_and_is_not_evicted_for_that() {
    for policy in ["noeviction", "allkeys-lru"] {
        let (mut gateways, client) = small_node(3, 8 * MIB, 0, policy);
        add_jobs(&mut gateways, client, 120);
        while policy == "noeviction" && add_job(&mut gateways, client) {}
        gateways.pass(2_500);
        let (length, mut read) = (number(&mut gateways, client, "XLEN {a}jobs"), 0);
        while read < length {
            let more = read_jobs(&mut gateways, client) as u64;
            assert!(more > 0, "{policy}: after {read} of {length}");
            read += more;
        }
        assert_eq!(gateways.evicted_keys(), 0, "{policy}");
    }
}

#[test]
fn without_maxmemory_a_copy_evicts_other_keys_and_never_its_source() {
    let (mut gateways, client) = small_node(3, 8 * MIB, 0, "allkeys-random");
    assert_eq!(gateways.call(client, "SETRANGE a 2999999 x"), ":3000000");
    for command in ["RENAME a b", "RENAME b a", "COPY a {a}copy"] {
        assert_eq!(each(&mut gateways, client, 0..40, |it| format!("SETRANGE key{it} 99999 x")), 0);
        gateways.pass(2_500);
        let (before, reply) = (gateways.evicted_keys(), gateways.call(client, command));
        assert!(!reply.starts_with('-') && gateways.evicted_keys() > before, "{command}: {reply}");
        gateways.pass(100);
    }
    assert_eq!(gateways.call(client, "STRLEN a\r\nSTRLEN {a}copy"), ":3000000 :3000000");

    gateways.call_and_pass(client, "FLUSHALL\r\nSETRANGE a 4999999 x", 2_500);
    assert!(gateways.call(client, "RENAME a b").starts_with("-OOM"));
    assert_eq!(gateways.call(client, "STRLEN a"), ":5000000");
}

/// Gives a node of 8 MiB `count` keys `own…` of 2 MB in all, fills it with newer keys, and sends `commands`, which must evict
/// only those. `kind`: the command that makes a key.
fn assert_own_keys_stay(groups: u32, policy: &str, kind: &str, count: usize, commands: &str) {
    let (mut gateways, client) = small_node(groups, 8 * MIB, 0, policy);
    let value = "v".repeat(2_000_000 / count);
    let make = |it| format!("{kind} own{it} {it}{value}\r\nRPUSH {{a}}ids {it}");
    assert_eq!(each(&mut gateways, client, 0..count, make), 0);
    gateways.pass(2_500);
    for other in 0.. {
        if data(&gateways, NodeId(1)) >= 7 * MIB {
            break;
        }
        assert_eq!(gateways.call(client, &format!("SETRANGE other{other} 49999 x")), ":50000");
    }
    gateways.pass(2_500);
    assert_eq!(gateways.evicted_keys(), 0);
    let reply = gateways.call_and_pass(client, commands, 100);
    assert!(!reply.contains('-') && gateways.evicted_keys() > 0, "{reply:.200}");
    assert_eq!(left(&mut gateways, client, "own", 0..count), count);
}

fn own_keys(count: usize, before_each: &str) -> String {
    (0..count).map(|it| format!("{before_each}own{it}")).collect::<Vec<_>>().concat()
}

#[test]
fn sort_evicts_none_of_the_keys_that_its_patterns_name() {
    assert_own_keys_stay(1, "allkeys-lru", "SET", 200, "SORT {a}ids GET own* STORE out");
}

#[test]
fn a_union_across_groups_evicts_none_of_its_small_sets() {
    let union = format!("SUNIONSTORE out{}", own_keys(200, " "));
    assert_own_keys_stay(3, "allkeys-random", "SADD", 200, &union);
}

#[test]
fn a_union_evicts_none_of_thousands_of_sets() {
    let union = format!("SUNIONSTORE out{}", own_keys(6_000, " "));
    assert_own_keys_stay(1, "allkeys-lru", "SADD", 6_000, &union);
}

#[test]
fn a_transaction_evicts_none_of_the_keys_that_it_only_looks_at() {
    let commands = format!("PING{}; SETRANGE out 1999999 x", own_keys(200, "; EXISTS "));
    assert_own_keys_stay(1, "allkeys-lru", "SET", 200, &multi(&commands));
}

/// A node of 16 MiB with 8 MB of data, of which 200 KB are the field `f` of the hash `h`.
fn cache_with_large_field(maxmemory: u64) -> (Gateways, ConnectionId) {
    let (mut gateways, client) = small_node(1, 16 * MIB, maxmemory, "allkeys-lru");
    gateways.ask_with(client, &["HSET", "h", "f", &"v".repeat(200_000)]);
    assert_eq!(gateways.await_replies(client, 1), ":1");
    assert_eq!(each(&mut gateways, client, 0..78, |it| format!("SETRANGE key{it} 99999 x")), 0);
    gateways.pass(2_500);
    (gateways, client)
}

#[test]
fn a_call_that_can_never_fit_evicts_nothing_below_maxmemory() {
    let (mut gateways, client) = cache_with_large_field(12 * MIB);
    let reply = gateways.call(client, &format!("HGETEX h EX 100 FIELDS 600{}", " f".repeat(600)));
    gateways.pass(100);
    assert!(reply.starts_with("-OOM"), "{reply:.200}");
    assert_eq!(kept_and_evicted(&mut gateways, client), (79, 0));
}

#[test]
fn without_maxmemory_a_call_that_can_never_fit_evicts_nothing() {
    let grow = |count| {
        format!("EVAL \"for i=1,{count} do redis.call('SETRANGE','{{h}}'..i,499999,'x') end\" 1 h")
    };
    let (mut gateways, client) = cache_with_large_field(0);
    for call in [format!("HGETEX h EX 100 FIELDS 600{}", " f".repeat(600)), grow(300)] {
        let reply = gateways.call_and_pass(client, &call, 2_500);
        assert_eq!(kept_and_evicted(&mut gateways, client), (79, 0), "{call:.20}");
        assert!(reply.starts_with("-OOM"), "{call:.20}: {reply:.200}");
    }
    // This script runs to completion, so its memory need is known.
    let reply = gateways.call(client, &grow(22));
    assert!(!reply.starts_with('-') && gateways.evicted_keys() > 0, "{reply}");
}

#[test]
fn a_value_that_cannot_fit_twice_evicts_nothing_on_its_way_to_another_group() {
    let (mut gateways, client) = small_node(3, 8 * MIB, 0, "allkeys-lru");
    // Zeros would travel as one part.
    gateways.ask_with(client, &["SET", "a", &"v".repeat(5_000_000)]);
    assert_eq!(gateways.await_replies(client, 1), "+OK");
    assert_eq!(each(&mut gateways, client, 0..20, |it| format!("SETRANGE key{it} 99999 x")), 0);
    for command in ["RENAME a b", "COPY a c"] {
        gateways.pass(2_500);
        let reply = gateways.call_and_pass(client, command, 100);
        assert!(reply.starts_with("-OOM"), "{command}: {reply}");
        assert_eq!(kept_and_evicted(&mut gateways, client), (21, 0), "{command}");
    }
}

#[test]
fn a_command_that_one_member_cannot_hold_evicts_nothing_on_the_others() {
    let mut cluster = cluster(3, 1);
    cluster.restart_with_memory(16 * MIB);
    cluster.crash(NodeId(3));
    cluster.memory_max = 8 * MIB;
    cluster.start(NodeId(3));
    let mut gateways = warmed(Gateways::on_every_node(cluster, 0));
    let client = configure(&mut gateways, 0, "allkeys-lru");
    assert_eq!(each(&mut gateways, client, 0..60, |it| format!("SETRANGE key{it} 99999 x")), 0);
    gateways.pass(2_500);
    assert_eq!(gateways.evicted_keys(), 0);
    let reply = gateways.call_and_pass(client, "SETRANGE large 11999999 x", 100);
    assert!(reply.starts_with("-OOM"), "{reply}");
    assert_eq!(kept_and_evicted(&mut gateways, client), (60, 0));
}

#[test]
fn a_script_that_changes_one_large_field_again_and_again_needs_room_for_one_copy() {
    let (mut gateways, client) = cache_with_large_field(0);
    let script = "for i=1,600 do redis.call('HEXPIRE',KEYS[1],100+i,'FIELDS',1,'f') end return 7";
    assert_eq!(gateways.call(client, &format!("EVAL \"{script}\" 1 h")), ":7");
    assert_eq!(gateways.evicted_keys(), 0);
}

/// A command whose working memory is larger than what `maxmemory` leaves free. `key` has the one large value.
fn heavy_command(random: &mut fastrand::Rng, key: &mut &'static str) -> Vec<String> {
    let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let (from, to) = (*key, ["a", "b", "c"][random.usize(..3)]);
    let script = |source: &str| words(&format!("EVAL {source} 2 {from} {to}"));
    match random.u8(..5) {
        0 => {
            *key = to;
            words(&format!("RENAME {from} {to}"))
        }
        1 => script(
            "redis.call('SET',KEYS[1],redis.call('GETDEL',KEYS[1]),'EX',9000);redis.call('GET',KEYS[2])",
        ),
        2 => words(&format!("GETEX {from} EX 9000")),
        3 => {
            [words(&format!("SET {from}")), vec!["v".repeat(2_200_000)], words("EX 9000")].concat()
        }
        _ => script("return(#string.rep(redis.call('GETEX',KEYS[1],'EX',9000),2))"),
    }
}

#[test]
fn under_each_policy_only_data_counts_and_the_limit_holds() {
    const LIMIT: u64 = 3 * MIB;
    for ((policy, evicts), seed) in POLICIES.into_iter().zip(1..) {
        println!("seed {seed}: {policy}");
        let mut random = fastrand::Rng::with_seed(seed);
        let mut gateways = warmed(Gateways::on_every_node(cluster(1 + 2 * (seed % 2), 3), seed));
        let (client, other) = (configure(&mut gateways, LIMIT, policy), gateways.connect_to(1));
        gateways.call(client, &multi("SETRANGE a 2199999 x; EXPIRE a 9000"));
        let mut key = "a";
        for round in 0..8 {
            let command = heavy_command(&mut random, &mut key);
            gateways.ask_with(client, &command.iter().map(String::as_str).collect::<Vec<_>>());
            fill(&mut gateways, other, "small", 25 * round..25 * (round + 1), "EX 9000");
            let reply = gateways.await_replies(client, 1);
            assert!(!reply.starts_with('-'), "{:.60}: {reply}", command.join(" "));
        }
        gateways.pass(100);
        assert_eq!(kept_and_evicted(&mut gateways, client), (201, 0));

        let grow = |it| format!("EVAL \"{GROW}\" 1 more{it} {}", it % 2);
        let refused =
            (0..30).map(|it| each(&mut gateways, client, it..it + 1, grow)).sum::<usize>();
        assert_eq!(refused > 0, evicts.is_none(), "{refused} were refused");
        gateways.pass(300);
        assert!(gateways.cluster.ids().into_iter().all(|node| data(&gateways, node) <= LIMIT));
        gateways.cluster.assert_converges(1_000);
    }
}

#[test]
fn a_transaction_that_prepares_slot_by_slot_is_refused_for_all_that_it_adds_to_a_group() {
    let (mut gateways, client) = limited_gateways(1, 3, "noeviction");
    let writes = (0..60).map(|it| format!("SETRANGE key:{it} 99999 x")).collect::<Vec<_>>();
    let replies = gateways.call(client, &multi(&writes.join("; ")));
    assert!(replies.contains("OOM"), "{replies}");
    assert_eq!(gateways.call(client, "DBSIZE"), ":0");

    let script = "return(redis.call('SETRANGE',KEYS[1],99999,'x'))";
    each(&mut gateways, client, 0..60, |it| format!("EVAL \"{script}\" 1 key:{it}"));
    assert!(data(&gateways, NodeId(1)) <= 4 * MAXMEMORY, "{}", data(&gateways, NodeId(1)));
}

/// Sets a key to 50 KB, with a lifetime if its argument is 1.
const GROW: &str = "redis.call('SETRANGE',KEYS[1],49999,'x') if ARGV[1]=='1' then redis.call('EXPIRE',KEYS[1],900) end";

#[test]
fn without_eviction_a_key_that_is_in_two_groups_leaves_room_for_other_writes() {
    let (mut gateways, client) = limited_gateways(3, 3, "noeviction");
    assert_eq!(gateways.call(client, "SETRANGE a 299999 x"), ":300000");
    let mut was_twice = false;
    for step in 0..16 {
        for [from, to] in [["a", "b"], ["b", "c"], ["c", "a"]] {
            let command = multi(&format!("DEL {to}; RENAME {from} {to}"));
            let mover = interrupt(&mut gateways, &command, step);
            gateways.pass(20);
            was_twice |= data(&gateways, NodeId(1)) > MAXMEMORY;
            let refused =
                each(&mut gateways, client, 0..12, |it| format!("SET k{it} 1\r\nDEL k{it}"));
            assert_eq!(refused, 0, "from {from} at step {step}");
            gateways.stalled.clear();
            let replies = gateways.await_replies(mover, command.lines().count());
            assert!(!replies.contains('-'), "from {from} at step {step}: {replies}");
            gateways.pass(10);
        }
    }
    assert!(was_twice);
    assert!(gateways.call(client, "SETRANGE b 299999 x").starts_with("-OOM"));
}
