//! Tests that commands on the whole keyspace are atomic. `a`, `b` and `c` belong to three groups.

use std::collections::BTreeMap;

use sunstar::base::{GroupId, NodeId, Slot};
use sunstar::reactor::PlacementOperation;

use super::across::{TRANSFER, WHOLE, outcome};
use crate::gateways::Gateways;

const REPLACE: &str = "MULTI\r\nFLUSHDB\r\nDECR a\r\nINCR b\r\nRPUSH c x\r\nEXEC";

#[test]
fn they_take_their_places_in_transactions_and_scripts() {
    let (mut gateways, client) = Gateways::atomic(1).with_client();
    // The empty key belongs to slot 0, which is the home slot of keyspace-wide transactions.
    gateways.say(client, "MSET a 1 b 2 c 3 \"\" 4");
    let commands = "MULTI\r\nDBSIZE\r\nSWAPDB 0 1\r\nDBSIZE\r\nSET b 5\r\nKEYS *\r\nRANDOMKEY\r\nFLUSHDB\r\nGET b\r\n\
         SELECT 1\r\nMGET a b\r\nFLUSHDB NOW\r\nSWAPDB 0 16\r\nEXEC";
    let reply = gateways.say(client, commands);
    let expected = "*12 :4 +OK :0 +OK *1 $1 b $1 b +OK $-1 +OK *2 $1 1 $1 2 -ERR syntax error \
                    -ERR DB index is out of range";
    assert!(reply.ends_with(expected), "{reply}");
    let scan = "local at, count = '0', 0 repeat local step = redis.call('scan', at) \
                at, count = step[1], count + #step[2] until at == '0' return count";
    assert_eq!(gateways.say(client, &format!("EVAL_RO \"{scan}\" 0")), ":4");
    let purge = "local keys = redis.call('keys', '[ab]') \
                 for _, key in ipairs(keys) do redis.call('del', key) end return redis.call('dbsize')";
    assert_eq!(gateways.say(client, &format!("EVAL \"{purge}\" 0")), ":2");
    let script = "SWAPDB 1 2 => +OK
         DBSIZE => :0
         SET a 1 => +OK
         SELECT 2 => +OK
         FLUSHDB => +OK
         DBSIZE => :0
         SELECT 1 => +OK
         GET a => $1 1
         FLUSHALL ASYNC => +OK
         GET a => $-1";
    gateways.script(client, script);
}

#[test]
fn in_once_they_are_executed_once() {
    let (mut gateways, client) = Gateways::atomic(1).with_client();
    let token = gateways.open_session(client);
    let script = "SELECT 1 => +OK
         MSET a 1 b 1 c 1 => +OK
         ONCE b TOKEN 1 SWAPDB 1 2 => +OK
         ONCE b TOKEN 1 SWAPDB 1 2 => +OK
         DBSIZE => :0
         MSET a 2 b 2 c 2 => +OK
         ONCE b TOKEN 2 flushdb => +OK
         DBSIZE => :0
         MSET a 3 b 3 => +OK
         ONCE b TOKEN 2 flushdb => +OK
         DBSIZE => :2
         SELECT 2 => +OK
         ONCE b TOKEN 3 FLUSHALL NOW => -ERR syntax error
         ONCE b TOKEN 4 SWAPDB 2 16 => -ERR DB index is out of range
         ONCE b 1-1 5 FLUSHALL => -ERR invalid session: ask for one with SESSION OPEN
         DBSIZE => :3
         ONCE b TOKEN 5 FLUSHALL ASYNC => +OK
         SET c 4 => +OK
         ONCE b TOKEN 5 FLUSHALL ASYNC => +OK
         SELECT 1 => +OK
         ONCE b TOKEN 1 SWAPDB 1 2 => +OK
         SELECT 2 => +OK
         KEYS * => *1 $1 c";
    gateways.script(client, &script.replace("TOKEN", &token));
}

#[test]
fn a_swap_in_once_whose_gateway_dies_at_any_step_is_repeated_safely() {
    for rounds in (0..36).step_by(6) {
        let (mut gateways, client) = Gateways::atomic(3).with_client();
        let session = gateways.say(client, &format!("{TRANSFER}\r\nSWAPDB 0 1\r\nSESSION OPEN"));
        let swap = format!("ONCE a {} 1 SWAPDB 0 1", session.rsplit(' ').next().expect("a token"));
        gateways.ask_and_pass(client, &swap, rounds);
        gateways.restart(true);
        let client = gateways.connect(2);
        assert_eq!(gateways.say(client, &swap), "+OK", "{rounds}");
        assert_eq!(outcome(&mut gateways), WHOLE, "{rounds}");
    }
}

#[test]
fn a_script_swaps_databases() {
    let swap = "EVAL \"redis.call('set', 'c', 3) redis.call('swapdb', 0, 1) redis.call('set', 'b', 4) \
                return redis.call('exists', 'a', 'b', 'c')\" 0";
    let (mut gateways, client) = Gateways::atomic(1).with_setup("MSET a 1 b 2");
    assert_eq!(gateways.say(client, &format!("{swap}\r\nMGET a b c")), ":1 *3 $-1 $1 4 $-1");
    assert_eq!(gateways.say(client, "SELECT 1\r\nMGET a b c"), "+OK *3 $1 1 $1 2 $1 3");
}

#[test]
fn a_watched_key_stops_a_flush_and_a_flush_stops_a_watcher() {
    let (mut gateways, [one, other]) = Gateways::atomic(1).with_clients();
    gateways.say(one, "MSET a 1 b 1\r\nWATCH b");
    gateways.say(other, "INCR b");
    assert!(gateways.say(one, "MULTI\r\nFLUSHALL\r\nEXEC\r\nGET a").ends_with("*-1 $1 1"));
    gateways.say(one, "WATCH b");
    gateways.say(other, "FLUSHALL");
    assert!(gateways.say(one, "MULTI\r\nSET a 1\r\nEXEC").ends_with("*-1"));
}

#[test]
fn a_gateway_that_dies_at_any_step_leaves_all_flushed_or_nothing() {
    let outcomes = (0..36).step_by(4).map(|rounds| {
        let (mut gateways, client) =
            Gateways::atomic(3).with_setup(&format!("{TRANSFER}\r\n{TRANSFER}"));
        gateways.ask_and_pass(client, REPLACE, rounds);
        gateways.restart(rounds % 8 == 0);
        outcome(&mut gateways)
    });
    let mut outcomes: Vec<_> = outcomes.collect();
    outcomes.dedup();
    assert_eq!(outcomes, ["*3 $2 -2 $1 2 $-1 :2", WHOLE]);
}

#[test]
fn a_held_run_waits_for_held_slots_and_lets_no_slot_leave() {
    let (mut gateways, [first, second]) = Gateways::atomic(1).with_clients();
    gateways.lost = Some(b"\x03\0\0\0RUN");
    gateways.say_briefly(first, &format!("SET {{b}}old 1\r\n{TRANSFER}"));
    assert!(gateways.say_briefly(second, REPLACE).ends_with("+QUEUED"));
    gateways.settle_without_loss();
    assert_eq!(gateways.heard(second), "*4 +OK :-1 :1 :1");

    gateways.say(first, "SET {b}old 1");
    gateways.lost = Some(b"\x03\0\0\0RUN");
    assert!(gateways.say_briefly(second, REPLACE).ends_with("*4 +OK :-1 :1 :1"));
    let slot = Slot::of_key(b"b");
    let to = GroupId(gateways.cluster.map().group_of(slot).0 % 3 + 1);
    gateways.cluster.move_slot(slot, to);
    gateways.pass(3_000);
    gateways.lost = None;
    assert_eq!(outcome(&mut gateways), WHOLE);
    assert_eq!(gateways.say(first, "DBSIZE"), ":3");
    assert!(gateways.cluster.serves(to, slot));
}

#[test]
fn a_flush_finds_the_slots_that_are_on_their_way() {
    let (mut gateways, client) = Gateways::atomic(1).with_client();
    let keys: Vec<_> = (0..300).map(|number| format!("k{number} 1")).collect();
    gateways.say(client, &format!("MSET {}", keys.join(" ")));
    let to = gateways.cluster.map().group_of(Slot::of_key(b"a"));
    gateways.cluster.governed(NodeId(1), &PlacementOperation::Move { slots: vec![(0, 2_000)], to });
    assert!(gateways.say(client, "MULTI\r\nDBSIZE\r\nFLUSHALL\r\nEXEC").ends_with("*2 :300 +OK"));
    assert_eq!(gateways.say(client, "DBSIZE"), ":0");
}

#[test]
fn a_script_adds_up_the_replies_of_many_keys_in_a_few_rounds() {
    let (mut gateways, client) = Gateways::atomic(1).with_client();
    let keys: Vec<_> = (0..1_200).map(|number| format!("k{number} 1")).collect();
    gateways.say(client, &format!("MSET {}", keys.join(" ")));
    let purge = "local n = 0 for _, key in ipairs(redis.call('keys', '*')) do \
                 if redis.call('ttl', key) < 0 then n = n + redis.call('del', key) end end return n";
    assert_eq!(gateways.say(client, &format!("EVAL \"{purge}\" 0")), ":1200");
}

#[test]
fn a_transaction_that_only_counts_keys_holds_nothing() {
    let (mut gateways, client) = Gateways::atomic(1).with_setup("SET a 1");
    let reply = gateways.say(client, "MULTI\r\nDBSIZE\r\nSELECT 1\r\nKEYS *\r\nPING\r\nEXEC");
    assert!(reply.ends_with("*4 :1 +OK *0 +PONG"), "{reply}");
    assert_eq!(gateways.first.cross_group_totals().committed, 0);
}

#[test]
fn a_random_key_does_not_depend_on_the_empty_slots_before_it() {
    let (mut gateways, client) = Gateways::atomic(1).with_client();
    for key in 0..30 {
        gateways.say(client, &format!("SET key:{key} 1"));
    }
    let mut counts = BTreeMap::<_, u32>::new();
    for _ in 0..1_200 {
        *counts.entry(gateways.say(client, "RANDOMKEY")).or_default() += 1;
    }
    assert!(counts.len() == 30 && counts.values().all(|it| (15..80).contains(it)), "{counts:?}");
}
