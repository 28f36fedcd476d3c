//! Scripts on keys of several groups, which their gateway runs on copies. `a`, `b` and `c` belong to three groups.

use std::collections::BTreeSet;

use sunstar::base::{ConnectionId, NodeId};
use sunstar::kv::Limits;

use super::across_time::integers;
use super::rivals::{
    QUIET, Repeater, gateway_setups, gateway_setups_with_clients, interrupt, multi, owner, repeat,
    three_groups, warm_client,
};
use crate::gateways::Gateways;

/// A script takes another route if it finds keys that it has not declared.
const DECLARED: [&str; 3] = ["a b", "c", ""];

pub(super) fn eval(source: &str, keys: &str) -> String {
    format!("EVAL \"{source}\" {} {keys}", keys.split_whitespace().count())
}

/// Gives a key the elements from 1 to `count`.
pub(super) fn fill(
    gateways: &mut Gateways,
    client: ConnectionId,
    name: &str,
    key: &str,
    count: usize,
) {
    let arguments = if matches!(name, "HSET" | "ZADD") { "i, i" } else { "i" };
    let source = format!("for i = 1, {count} do redis.call('{name}', KEYS[1], {arguments}) end");
    assert_eq!(gateways.call(client, &eval(&source, key)), "$-1");
}

/// Returns the distinct replies to `first` and `second`, for each step at which `first` can be stalled while `second` runs.
fn races(setup: &str, [first, second]: [&str; 2]) -> BTreeSet<[String; 2]> {
    let (mut gateways, [other]) = three_groups().with_clients_at([1]);
    let race = |step| {
        gateways.call_and_pass(other, setup, QUIET);
        let client = interrupt(&mut gateways, first, step);
        gateways.ask(other, second);
        gateways.unstall_after(QUIET);
        [gateways.await_replies(client, 1), gateways.await_replies(other, 1)]
    };
    (0..24).map(race).collect()
}

#[test]
fn a_script_sees_only_true_replies() {
    for (mut gateways, [client]) in gateway_setups_with_clients(3, [1]) {
        gateways.call(client, "RPUSH b one two three");
        let source = "local turn, count = redis.call('incr', 'a'), redis.call('llen', 'b') \
            if count ~= 3 then error(count) end return redis.call('lindex', 'b', turn)";
        assert_eq!(gateways.call(client, &eval(source, "a b")), "$3 two");
        let keys: Vec<_> = (0..1_200).map(|number| format!("item:{number}")).collect();
        let source = "for _, key in ipairs(KEYS) do redis.call('set', key, 2) end";
        gateways.call(client, &eval(source, &keys.join(" ")));
        let source = "local sum = 0 for _, key in ipairs(KEYS) do sum = sum + redis.call('get', key) end return sum";
        assert_eq!(gateways.call(client, &eval(source, &keys.join(" "))), ":2400");
    }
}

#[test]
fn a_key_that_was_only_read_stays_as_it_was_until_the_commit() {
    for keys in DECLARED {
        let unless = |read, written| {
            let source = format!(
                "if redis.call('exists', '{read}') == 1 then return 0 end return redis.call('incr', '{written}')"
            );
            eval(&source, keys)
        };
        let outcomes = races("DEL a b", [&unless("a", "b"), &unless("b", "a")]);
        assert_eq!(Vec::from_iter(outcomes), [[":0", ":1"], [":1", ":0"]]);
    }
}

#[test]
fn reads_see_one_moment() {
    for keys in DECLARED {
        let source =
            "return redis.call('get', 'a') .. redis.call('get', 'b') .. redis.call('get', 'c')";
        let read = eval(source, keys).replace("EVAL", "EVAL_RO");
        let seen = races("MSET a 0 b 0 c 0", [&read, "MSET a 1 b 1 c 1"]);
        assert_eq!(Vec::from_iter(seen), [["$3 000", "+OK"], ["$3 111", "+OK"]]);
    }
}

#[test]
fn an_error_or_a_limit_counts_only_if_what_led_to_it_was_true_at_one_moment() {
    for end in ["error('torn')", "redis.call('setrange', 'a', 536870912, 'x')"] {
        let source =
            format!("if redis.call('get', 'a') ~= redis.call('get', 'c') then {end} end return 1");
        for [reply, _] in races("MSET a 0 c 0", [&eval(&source, "a b"), "MSET a 1 c 1"]) {
            assert_eq!(reply, ":1", "{end}");
        }
    }
}

#[test]
fn a_large_value_that_changes_meanwhile_is_used_as_it_is_at_the_commit() {
    let source = "local n = redis.call('rpop', 'b') redis.call('get', 'c') redis.call('rpush', 'b', n) \
        return redis.call('incrby', 'a', n)";
    let setup =
        eval("redis.call('del', 'a', 'b') for i = 1, 3000 do redis.call('rpush', 'b', i) end", "b");
    let outcomes = races(&setup, [&eval(source, "a b"), "RPUSH b 7"]);
    assert_eq!(Vec::from_iter(outcomes), [[":3000", ":3001"], [":7", ":3001"]]);
}

#[test]
fn a_script_gets_through_although_its_keys_change_all_the_time() {
    let mut gateways = three_groups();
    let keys = ["a", "b", "c", "a", "b", "c"].iter().zip((1..=3).cycle());
    let mut writers: Vec<_> = keys
        .map(|(key, node)| Repeater::start(&mut gateways, node, &format!("INCR {key}")))
        .collect();
    let source = "return redis.call('get', 'a') + redis.call('get', 'b') + redis.call('get', 'c')";
    repeat(&mut gateways, &mut writers, QUIET);
    for source in [source.to_owned(), format!("redis.call('incr', 'f') {source}")] {
        writers.push(Repeater::start(&mut gateways, 2, &eval(&source, "a")));
    }
    repeat(&mut gateways, &mut writers, 1_000);
    for repeater in &writers {
        assert!(repeater.answered > 3 && repeater.wait_ms_max < 300, "{}", repeater.wait_ms_max);
    }
}

#[test]
fn a_loop_over_a_large_value_takes_few_rounds() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    fill(&mut gateways, client, "RPUSH", "b", 20_000);
    gateways.frames.clear();
    let pop_one = eval("return redis.call('set', 'a', redis.call('lpop', 'b'))", "a b");
    assert_eq!(gateways.call(client, &pop_one), "+OK");
    assert_eq!(gateways.count_sent(b"\0PART"), 0, "one command is not worth fetching it");
    let source = "local sum = 0 for i = 1, math.huge do local n = redis.call('lpop', 'b') \
        if not n then return sum end sum = sum + n redis.call('sadd', 'c', n) end";
    let replies = gateways.call(client, &format!("{}\r\nSCARD c\r\nEXISTS b", eval(source, "b c")));
    assert_eq!(replies, ":200009999 :19999 :0");
    assert!(gateways.count_sent(b"\0ASK") < 100, "{}", gateways.count_sent(b"\0ASK"));
}

#[test]
fn a_script_runs_again_if_a_leader_has_lost_its_copy() {
    let source = "for i = 1, 12 do redis.call('rpush', 'a', redis.call('spop', 'b')) end \
        for _, n in ipairs(redis.call('lrange', 'a', 0, -1)) do assert(redis.call('sismember', 'b', n) == 0) end";
    for step in [8, 20, 32] {
        let mut gateways = three_groups();
        let leader = gateways.cluster.leader(owner(&gateways, "b")).expect("it has one");
        let client = gateways.connect_to(leader.0 % 3 + 1);
        fill(&mut gateways, client, "SADD", "b", 20_000);
        gateways.ask_and_pass(client, &eval(source, "a b"), step);
        gateways.cluster.hand_over(leader);
        assert_eq!(gateways.await_replies(client, 1), "$-1");
        let replies =
            gateways.call(client, "LLEN a\r\nSCARD b\r\nSORT a STORE c\r\nSINTERCARD 2 b d");
        assert_eq!(replies, ":12 :19988 :12 :0");
        let check = "for _, n in ipairs(redis.call('lrange', 'a', 0, -1)) do assert(redis.call('sadd', 'b', n) == 1) end";
        assert_eq!(gateways.call(client, &eval(check, "a b")), "$-1");
    }
}

#[test]
fn a_gateway_that_dies_at_any_step_leaves_all_or_nothing() {
    let source = "redis.call('set', 'c', redis.call('incr', 'a') + redis.call('incr', 'b'))";
    let outcomes = (0..30).step_by(3).map(|step| {
        let mut gateways = three_groups();
        interrupt(&mut gateways, &eval(source, "a b"), step);
        gateways.kill_gateway(NodeId(3), step % 2 == 0);
        gateways.pass(4_000);
        assert_eq!(gateways.cluster.reactor(NodeId(1)).open_txns(), []);
        let client = gateways.connect_to(1);
        gateways.call(client, "MGET a b c")
    });
    let mut outcomes: Vec<_> = outcomes.collect();
    outcomes.dedup();
    assert_eq!(outcomes, ["*3 $-1 $-1 $-1", "*3 $1 1 $1 1 $1 2"]);
}

#[test]
fn an_endless_script_ends_and_changes_nothing() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    gateways.cluster.set_limits(Limits { work_max: 200_000, ..Limits::STANDARD });
    for body in [
        "redis.call('incr', 'b')",
        "redis.call('incr', i)",
        "redis.call('incr', redis.call('dbsize'))",
    ] {
        let reply =
            gateways.call(client, &eval(&format!("for i = 1, math.huge do {body} end"), "a b"));
        assert!(reply.starts_with("-ERR") && reply.ends_with("has changed nothing"), "{reply}");
        assert_eq!(gateways.call(client, "DBSIZE"), ":0");
    }
}

#[test]
fn a_script_under_once_runs_once_whichever_gateways_get_it() {
    let (mut gateways, [other]) = three_groups().with_clients_at([1]);
    let session = gateways.call(other, "SESSION OPEN");
    let token = session.rsplit(' ').next().expect("a token");
    let script = eval("redis.call('incr', 'b') redis.call('incr', 'c')", "b");
    for step in 0..24 {
        let once = format!("ONCE a {token} {} {script}", step + 1);
        let client = interrupt(&mut gateways, &once, step);
        gateways.ask(other, &once);
        gateways.unstall_after(QUIET);
        assert_eq!(
            [gateways.await_replies(client, 1), gateways.await_replies(other, 1)],
            ["$-1", "$-1"]
        );
    }
    assert_eq!(gateways.call(other, "MGET b c"), "*2 $2 24 $2 24");
}

#[test]
fn a_transaction_with_a_script_heeds_its_watched_keys() {
    for (mut gateways, [client, other]) in gateway_setups_with_clients(3, [1, 2]) {
        let work = multi(&format!("INCR a; {}", eval("return redis.call('incr', 'b')", "")));
        let cases = [("GET c", "*2 :1 :1"), ("SET c 1\r\nDEL c", "*-1"), ("INCR b", "*-1")];
        for (change, reply) in cases {
            gateways.call(client, "WATCH b c");
            gateways.call(other, change);
            assert!(gateways.call(client, &work).ends_with(reply), "{change}");
        }
    }
}

#[test]
fn pipelined_scripts_keep_their_order_whichever_keys_they_use() {
    let (mut gateways, [client, subscriber]) = three_groups().with_clients_at([1, 2]);
    gateways.call(subscriber, "SUBSCRIBE news");
    let source = "local n = redis.call('incr', 'c') redis.call('set', KEYS[1], n) redis.call('publish', 'news', n) return n";
    let pipeline: Vec<_> = (0..300).map(|number| eval(source, &format!("row:{number}"))).collect();
    let since = gateways.now_ms();
    let replies = gateways.call(client, &pipeline.join("\r\n"));
    assert!(
        gateways.now_ms() - since < 300,
        "they share their rounds: {} ms",
        gateways.now_ms() - since
    );
    assert_eq!(integers(&replies), (1..=300).collect::<Vec<_>>());
    let messages = gateways.await_replies(subscriber, 300);
    let in_order = messages.split(' ').filter_map(|word| word.parse::<i64>().ok()).eq(1..=300);
    assert!(in_order, "{messages}");
}

#[test]
fn a_script_is_answered_once_every_node_has_its_message() {
    for mut gateways in gateway_setups(3) {
        let subscribers = [1, 2, 3].map(|node| gateways.connect_to(node));
        for subscriber in subscribers {
            gateways.call(subscriber, "SUBSCRIBE news");
        }
        for (node, keys) in [(1, "a"), (2, "a"), (3, "a"), (1, "a b")] {
            let client = gateways.connect_to(node);
            gateways.call(client, &eval("redis.call('publish', 'news', 'x')", keys));
            let all_have_it =
                subscribers.iter().all(|&it| gateways.heard(it).ends_with("news $1 x"));
            assert!(all_have_it, "node {node}");
        }
    }
}

#[test]
fn a_scan_heeds_count_and_its_cursors_are_numbers() {
    let source = "local at, gone, longest = 0, 0, 0 repeat \
        local page = redis.call('scan', tostring(at), 'match', '*old*', 'count', 100) at = tonumber(page[1]) \
        longest = math.max(longest, #page[2]) \
        for _, key in ipairs(page[2]) do gone = gone + redis.call('del', key) end until at == 0 return {gone, longest}";
    for (mut gateways, [client]) in gateway_setups_with_clients(3, [1]) {
        let fill = "for _, name in ipairs{'{a}old', '{a}new', 'old'} do for i = 0, 2999, 500 do local all = {} \
            for n = i, i + 499 do all[#all + 1] = name .. n all[#all + 1] = n end redis.call('mset', unpack(all)) end end";
        gateways.call(client, &eval(fill, "a"));
        gateways.frames.clear();
        let replies = integers(&gateways.call(client, &format!("{}\r\nDBSIZE", eval(source, ""))));
        assert!(matches!(replies[..], [6_000, 50..=100, 3_000]), "{replies:?}");
        assert!(gateways.count_sent(b"\0ASK") < 100, "{}", gateways.count_sent(b"\0ASK"));
    }
}

#[test]
fn a_scan_may_begin_outside_a_script_and_end_in_one() {
    for (mut gateways, [client]) in gateway_setups_with_clients(3, [1]) {
        gateways.call(client, &eval("for i = 1, 500 do redis.call('set', '{b}' .. i, 1) end", "b"));
        let page = gateways.call(client, "SCAN 0 COUNT 100");
        let (cursor, told) =
            (page.split(' ').nth(2).expect("a cursor"), page.matches("{b}").count());
        let source = format!(
            "local at, n = {cursor}, 0 repeat local page = redis.call('scan', at) \
             at, n = tonumber(page[1]), n + #page[2] until at == 0 return n"
        );
        assert_eq!(gateways.call(client, &eval(&source, "")), format!(":{}", 500 - told));
    }
}

#[test]
fn commands_on_the_whole_keyspace_see_what_their_script_has_written() {
    let source = "local function all() local keys = redis.call('keys', '*') table.sort(keys) \
        return table.concat(keys) .. redis.call('dbsize') .. #redis.call('scan', 0, 'count', 10000)[2] * 0 end \
        redis.call('del', 'a') redis.call('set', 'c', 1) redis.call('rpop', 'b') local seen = {all()} \
        redis.call('swapdb', 0, 1) redis.call('append', 'a', 'y') seen[2], seen[3] = all(), redis.call('get', 'a') \
        redis.call('flushdb') redis.call('select', 1) return {seen[1], seen[2], seen[3], all(), redis.call('llen', 'b')}";
    for (mut gateways, [client]) in gateway_setups_with_clients(3, [1]) {
        fill(&mut gateways, client, "RPUSH", "b", 5_000);
        gateways.call(client, "SET a 1\r\nSELECT 1\r\nSET a x\r\nSELECT 0");
        assert_eq!(
            gateways.call(client, &eval(source, "")),
            "*5 $4 bc20 $3 a10 $2 xy $4 bc20 :4999"
        );
        assert_eq!(
            gateways.call(client, "DBSIZE\r\nSELECT 1\r\nDBSIZE\r\nLLEN b"),
            ":0 +OK :2 :4999"
        );
    }
}

/// Connects a client with client-side caching to the third node.
fn caching(gateways: &mut Gateways) -> ConnectionId {
    let client = warm_client(gateways, 3);
    gateways.call(client, "HELLO 3\r\nCLIENT TRACKING ON");
    gateways.hear(client);
    client
}

#[test]
fn the_keys_that_a_script_has_read_are_tracked() {
    for mut gateways in gateway_setups(3) {
        let (client, writer) = (caching(&mut gateways), gateways.connect_to(1));
        let script = eval("redis.call('get', 'b') redis.call('llen', 'f') return 1", "b c");
        let cases =
            [script.replace("EVAL", "EVAL_RO"), multi(&script), script.replace("2 b c", "1 b")];
        for call in cases {
            assert!(gateways.call(client, &call).ends_with(":1"));
            gateways.call(writer, "SET c 1\r\nRPUSH f 1");
            assert_eq!(gateways.hear_after(client, 200), ">2 $10 invalidate *1 $1 f", "{call}");
        }
    }
}

#[test]
fn a_key_that_changes_while_its_script_is_in_flight_is_invalidated() {
    for (mut gateways, keys) in gateway_setups(3).zip(["b", "a b"]) {
        let writer = gateways.connect_to(1);
        for step in 0..16 {
            let client = caching(&mut gateways);
            gateways
                .ask(client, &eval("redis.call('get', 'a') return redis.call('get', 'b')", keys));
            gateways.pass(step);
            gateways.stall(NodeId(3));
            gateways.ask(writer, &format!("SET b new{step}"));
            gateways.unstall_after(200);
            let heard = gateways.hear_after(client, 200);
            let is_fresh =
                heard.contains(&format!("new{step}")) || heard.ends_with("invalidate *1 $1 b");
            assert!(is_fresh, "{heard}");
            gateways.disconnect(client);
        }
    }
}

#[test]
fn one_scan_with_a_large_count_finds_the_keys_of_all_groups() {
    for (mut gateways, [client]) in gateway_setups_with_clients(3, [1]) {
        gateways.call(client, "MSET a 1 b 2 c 3");
        let source = "local page = redis.call('scan', 0, 'count', 1000) return {page[1], #page[2]}";
        assert_eq!(gateways.call(client, &eval(source, "")), "*2 $1 0 :3");
    }
}
