//! Tests that a transaction's cost depends on its number of groups, and that pipelined scripts run in their keys'
//! groups. `a`, `b` and `c` belong to three groups, and `f` to the group of `b`.

use sunstar::base::{ClusterVersion, ConnectionId, NodeId};

use super::across_scripts::eval;
use super::rivals::{
    QUIET, Repeater, STEPS, begin_move, interrupt, owner, repeat, serves, three_groups,
};
use crate::gateways::Gateways;

const KEYS: usize = 30;

fn keys() -> String {
    (0..KEYS).map(|number| format!("key:{number}")).collect::<Vec<_>>().join(" ")
}

fn mset(value: usize) -> String {
    format!("MSET {} {value}", keys().replace(' ', &format!(" {value} ")))
}

/// The value that all keys have, once no transaction is left in any replica.
fn common_value(gateways: &mut Gateways) -> String {
    let client = gateways.connect_to(1);
    let all = gateways.call(client, &format!("MGET {}", keys()));
    let mut values: Vec<_> = all.split(' ').filter(|it| !it.starts_with(['*', '$'])).collect();
    assert_eq!(values.len(), KEYS, "{all}");
    values.dedup();
    assert_eq!(values.len(), 1, "{all}");
    values[0].to_owned()
}

/// How many prepares and how many `RUN`s the gateways send for these commands.
fn count_steps(gateways: &mut Gateways, client: ConnectionId, commands: &str) -> (usize, usize) {
    gateways.frames.clear();
    gateways.say(client, commands);
    let prepares =
        gateways.count_sent(b"\x04\0\0\0HOLD") + gateways.count_sent(b"\x07\0\0\0PREPARE");
    (prepares, gateways.count_sent(b"CROSS\x03\0\0\0RUN"))
}

/// A pipeline of a script for each of these keys.
fn pipeline(source: &str, keys: &str) -> String {
    keys.split(' ').map(|key| eval(source, key)).collect::<Vec<_>>().join("\r\n")
}

#[test]
fn each_other_group_gets_one_prepare_and_one_commit() {
    let script = eval("for _, key in ipairs(KEYS) do redis.call('incr', key) end", &keys());
    let (mut gateways, client) =
        Gateways::atomic_of(3, ClusterVersion::NEWEST).with_setup(&mset(0));
    assert_eq!(count_steps(&mut gateways, client, &mset(1)), (2, 2));
    assert_eq!(count_steps(&mut gateways, client, &script), (2, 2));
    assert_eq!(gateways.say(client, "MGET key:0 key:1 key:2 key:29"), "*4 $1 2 $1 2 $1 2 $1 2");
}

#[test]
fn clients_share_a_commit_if_they_have_a_group_in_common() {
    let (mut gateways, clients) = three_groups().with_clients_at([1; 3]);
    gateways.call_and_pass(clients[0], "MSET a 0 b 0 c 0", QUIET);
    gateways.frames.clear();
    gateways.ask(clients[0], "MSET a 1 b 1");
    gateways.ask(clients[1], "MULTI\r\nINCR f\r\nRPUSH {a}list x y\r\nEXEC");
    gateways.ask_and_pass(clients[2], "DEL {a}none c", QUIET);
    assert_eq!(clients.map(|it| gateways.heard(it)), ["+OK", "+OK +QUEUED +QUEUED *2 :1 :2", ":1"]);
    assert_eq!(gateways.count_sent(b"\x04\0\0\0HOLD"), 2, "one for each group beside that of `a`");
}

#[test]
fn clients_that_come_behind_two_commits_share_the_next_unless_those_wait_for_a_lock() {
    for is_locked in [false, true] {
        let (mut gateways, clients) = three_groups().with_clients_at([1; 9]);
        gateways.call(clients[0], "MSET a 0 b 0");
        if is_locked {
            interrupt(&mut gateways, "MSET {a}0 0 {b}0 0 {b}1 0", 3);
        }
        gateways.frames.clear();
        for (number, &client) in clients.iter().enumerate() {
            gateways.ask_and_pass(client, &format!("MSET {{a}}{number} 1 {{b}}{number} 1"), 0);
        }
        gateways.pass(QUIET);
        let answered = clients.iter().filter(|&&it| gateways.heard(it) == "+OK").count();
        if is_locked {
            assert_eq!(answered, 7);
        } else {
            assert_eq!((answered, gateways.count_sent(b"\x04\0\0\0HOLD")), (9, 3));
        }
    }
}

#[test]
fn a_gateway_that_dies_at_any_step_leaves_all_or_nothing_in_every_slot() {
    let mut gateways = three_groups();
    let outcomes = STEPS.map(|step| {
        // The new gateway also learns the fence that the last abort has raised.
        let writer = gateways.connect_to(3);
        gateways.call_and_pass(writer, &mset(0), QUIET);
        interrupt(&mut gateways, &mset(1), step);
        gateways.kill_gateway(NodeId(3), false);
        gateways.stalled.clear();
        gateways.start_gateway(NodeId(3));
        gateways.pass(3_500);
        assert_eq!(gateways.cluster.reactor(NodeId(1)).open_txns(), []);
        super::rivals::warm_client(&mut gateways, 3);
        common_value(&mut gateways)
    });
    assert!(outcomes.is_sorted() && outcomes[0] == "0" && outcomes[5] == "1", "{outcomes:?}");
}

#[test]
fn a_slot_moves_under_transactions_that_never_end_and_none_is_torn() {
    let mut gateways = three_groups();
    let mut writers: Vec<_> =
        (1..=3).map(|node| Repeater::start(&mut gateways, node as u64, &mset(node))).collect();
    for key in ["key:0", "key:7", "key:20"] {
        let others = ["a", "b"].map(|it| owner(&gateways, it));
        let to = others.into_iter().find(|&it| it != owner(&gateways, key)).expect("they differ");
        begin_move(&mut gateways, key, to);
        for _ in 0..100 {
            if !serves(&gateways, to, key) {
                repeat(&mut gateways, &mut writers, 20);
                common_value(&mut gateways);
            }
        }
        assert!(serves(&gateways, to, key), "{key} has not moved");
        // The gateways still go by the old map for a while.
        repeat(&mut gateways, &mut writers, 100);
        common_value(&mut gateways);
        gateways.update_view();
    }
    assert!(writers.iter().all(|it| it.answered > 3));
}

#[test]
fn the_scripts_of_a_pipeline_run_in_their_groups() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    let source = "redis.call('sadd', KEYS[1], 1, 2, 3, 4, 5, 6, 7, 8, 9) \
        local it = redis.call('spop', KEYS[1]) redis.call('set', '{' .. KEYS[1] .. '}taken', it) return tonumber(it)";
    gateways.frames.clear();
    let replies = gateways.call(client, &pipeline(source, "a b c f"));
    assert!(gateways.has_sent(b"GROUPED") && !gateways.has_sent(b"\0ASK"), "nothing is fetched");
    for (key, reply) in "a b c f".split(' ').zip(replies.split(' ')) {
        let taken = &reply[1..];
        let reads = format!("SISMEMBER {key} {taken}\r\nSCARD {key}\r\nGET {{{key}}}taken");
        assert_eq!(gateways.call(client, &reads), format!(":0 :8 $1 {taken}"));
    }
    gateways.cluster.assert_converges(1_000);
}

#[test]
fn a_script_that_fails_in_its_group_keeps_its_writes_and_stops_no_other() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    let source = "local n = redis.call('incr', KEYS[1]) if n == 1 then return n end return redis.error_reply('MINE no')";
    let replies = gateways.call(client, &pipeline(source, "a b b c c f"));
    assert_eq!(replies, ":1 :1 -MINE no :1 -MINE no :1");
    assert_eq!(gateways.call(client, "MGET a b c f"), "*4 $1 1 $1 2 $1 2 $1 1");
}

#[test]
fn a_script_that_strays_from_its_group_keeps_its_place_in_the_pipeline() {
    let count = "return redis.call('incr', KEYS[1])";
    for (stray, expected) in [
        ("return redis.call('incrby', 'c', 10)", ":1 :1 :11 :12 :1"),
        ("return redis.call('dbsize')", ":1 :1 :2 :2 :1"),
        ("return redis.call('del', 'b', 'f') + redis.call('publish', 'news', 1)", ":1 :1 :0 :2 :1"),
    ] {
        for key in ["b", "c", "a"] {
            let (mut gateways, [client]) = three_groups().with_clients_at([1]);
            let commands = [pipeline(count, "a c"), eval(stray, key), pipeline(count, "c b")];
            assert_eq!(gateways.call(client, &commands.join("\r\n")), expected, "{stray} on {key}");
        }
    }
}

#[test]
fn a_long_script_of_a_pipeline_runs_at_the_gateway_instead_of_on_every_replica() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    let source =
        "for _ = 1, tonumber(redis.call('get', KEYS[1])) do end return redis.call('incr', KEYS[1])";
    for (turns, is_rehearsed) in [(1_000_000, false), (30_000_000, true)] {
        gateways.call_and_pass(client, &format!("MSET a 0 b {turns} c 0"), QUIET);
        gateways.frames.clear();
        assert_eq!(
            gateways.call(client, &pipeline(source, "a c b")),
            format!(":1 :1 :{}", turns + 1)
        );
        assert_eq!(gateways.has_sent(b"\0ASK"), is_rehearsed);
    }
}

#[test]
fn the_time_never_goes_back_between_the_scripts_on_a_key() {
    let source = "local time = redis.call('time') local now = time[1] * 1000000 + time[2] \
        if now < tonumber(redis.call('get', KEYS[1]) or 0) then return redis.error_reply('BACK') end \
        redis.call('set', KEYS[1], string.format('%.0f', now)) return 1";
    let mut gateways = three_groups();
    let mut clients = [(1, "a b c f"), (2, "b"), (3, "c"), (2, "f"), (3, "f c b a")]
        .map(|(node, keys)| Repeater::start(&mut gateways, node, &pipeline(source, keys)));
    gateways.frames.clear();
    repeat(&mut gateways, &mut clients, 1_500);
    assert!(gateways.has_sent(b"GROUPED") && !gateways.has_sent(b"\0ASK"));
    assert!(clients.iter().all(|it| it.answered > 5));
}

/// Cuts the leader of `key`'s group off from the other nodes, but not from the gateways. Returns that node.
fn isolate_leader(gateways: &mut Gateways, key: &str) -> NodeId {
    let leader = gateways.cluster.leader(owner(gateways, key)).expect("the cluster has settled");
    gateways.cluster.cut_off(leader, gateways.cluster.others(leader));
    leader
}

#[test]
fn a_leader_answers_the_first_reads_of_a_script_alone_but_not_the_last() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    let script = eval("return redis.call('get', 'a') + redis.call('get', 'b')", "a b");
    gateways.call(client, "MSET a 1 b 1");
    gateways.call_and_pass(client, &script, QUIET);
    isolate_leader(&mut gateways, "b");
    gateways.frames.clear();
    gateways.ask_and_pass(client, &script, QUIET);
    assert_eq!(gateways.count_sent(b"\x05\0\0\0CHECK"), 2, "it has got as far as the validation");
    assert_eq!(gateways.heard(client), "", "another leader may have changed the key");
    gateways.cluster.cuts.clear();
    assert_eq!(gateways.await_replies(client, 1), ":2");
}
