//! `SCRIPT KILL` and scripts that their gateway runs on copies. `a`, `b` and `c` belong to three groups.

use sunstar::base::ConnectionId;

use super::across_scripts::eval;
use super::rivals::{QUIET, multi, three_groups};
use crate::gateways::Gateways;

const KILLED: &str = "-ERR Script killed by user with SCRIPT KILL...";
const NOT_BUSY: &str = "-NOTBUSY No scripts in execution right now.";

/// Reads keys that it has not declared, for ever.
const ENDLESS: &str = "local n = 0 while true do n = n + 1 redis.call('GET', 'item:' .. n) end";

/// A cluster in which scripts are overdue after this many milliseconds, and a client of its first node.
fn with_threshold(milliseconds: u64) -> (Gateways, ConnectionId) {
    let (mut gateways, [operator]) = three_groups().with_clients_at([1]);
    let set = format!("CONFIG SET busy-reply-threshold {milliseconds}");
    assert_eq!(gateways.call(operator, &set), "+OK");
    (gateways, operator)
}

#[test]
fn a_runaway_is_killed_from_any_node_and_leaves_no_write_and_no_lock() {
    let (mut gateways, operator) = with_threshold(100);
    let writes = "redis.call('SET', 'a', 1) redis.call('SET', 'b', 1)";
    let runaways = [
        eval(ENDLESS, ""),
        eval(&format!("{writes} {ENDLESS}"), "a b"),
        // `KEYS` locks all slots.
        eval(&format!("{writes} redis.call('KEYS', '*') {ENDLESS}"), "a b"),
    ];
    for (node, kill) in [(1, "SCRIPT KILL"), (3, "FUNCTION KILL")] {
        let runner = gateways.connect_to(node);
        for runaway in &runaways {
            gateways.ask_and_pass(runner, runaway, 200);
            assert_eq!(gateways.call(operator, kill), "+OK", "{runaway}");
            assert_eq!(gateways.heard(runner), KILLED, "{runaway}");
            assert_eq!(gateways.say_within(operator, "DEL a b c", QUIET), ":0", "{runaway}");
            assert_eq!(gateways.call(operator, kill), NOT_BUSY, "{runaway}");
        }
    }
}

#[test]
fn a_script_is_spared_until_it_is_overdue() {
    let (mut gateways, operator) = with_threshold(400);
    let runner = gateways.connect_to(2);
    let script = eval("for n = 1, 60 do redis.call('INCR', 'item:' .. n) end", "a b");
    assert_eq!(gateways.say_within(runner, &script, QUIET), "");
    assert_eq!(gateways.call(operator, "SCRIPT KILL"), NOT_BUSY);
    assert_eq!(gateways.heard(runner), "$-1");

    let since = gateways.now_ms();
    gateways.ask_and_pass(runner, &eval(ENDLESS, "a b"), QUIET);
    assert_eq!(gateways.call(operator, "SCRIPT KILL"), "+OK");
    assert_eq!(gateways.heard(runner), KILLED);
    assert!((400..600).contains(&(gateways.now_ms() - since)), "{} ms", gateways.now_ms() - since);
}

#[test]
fn a_script_that_waits_for_the_locks_of_a_runaway_is_spared() {
    let (mut gateways, operator) = with_threshold(100);
    let [runner, victim] = [2, 3].map(|node| gateways.connect_to(node));
    let counting = eval("redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])", "a b");
    assert_eq!(gateways.call(victim, &counting), ":1");
    gateways.ask(runner, &eval(&format!("redis.call('KEYS', '*') {ENDLESS}"), "a b"));
    gateways.pass(2 * QUIET);
    assert_eq!(gateways.say_within(victim, &counting, 1_200), "");
    assert_eq!(gateways.call(operator, "SCRIPT KILL"), "+OK");
    assert_eq!([gateways.heard(runner), gateways.await_replies(victim, 1)], [KILLED, ":2"]);
}

#[test]
fn the_calls_that_share_a_commit_with_a_runaway_are_executed_once() {
    let (mut gateways, operator) = with_threshold(100);
    let [first, before, runner, behind] = [2; 4].map(|node| gateways.connect_to(node));
    let counting = eval("redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])", "a b");
    let runaway = eval(&format!("if ARGV[1] then return end {ENDLESS}"), "a b");
    // The gateway gets to know both scripts, so that their next calls wait for nothing but the first one's commit.
    gateways.call_and_pass(first, &format!("{counting}\r\n{runaway} returns"), QUIET);
    gateways.ask_and_pass(first, &counting, 1);
    for (client, script) in [(before, &counting), (runner, &runaway), (behind, &counting)] {
        gateways.ask(client, script);
    }
    gateways.pass(200);
    assert_eq!([first, before, behind].map(|it| gateways.heard(it)), [":2", "", ""]);
    assert_eq!(gateways.call(operator, "SCRIPT KILL"), "+OK");
    assert_eq!(gateways.heard(runner), KILLED);
    let mut replies = [before, behind].map(|it| gateways.await_replies(it, 1));
    replies.sort();
    assert_eq!(replies, [":3", ":4"]);
}

#[test]
fn a_transaction_whose_script_is_killed_is_not_executed() {
    let (mut gateways, operator) = with_threshold(100);
    let runner = gateways.connect_to(2);
    gateways.ask_and_pass(runner, &multi(&format!("SET c 1; {}", eval(ENDLESS, "a b"))), 200);
    assert_eq!(gateways.call(operator, "SCRIPT KILL\r\nEXISTS c"), "+OK :0");
    let aborted = KILLED.replace("ERR", "EXECABORT Transaction discarded because of:");
    assert_eq!(gateways.heard(runner), format!("+OK +QUEUED +QUEUED {aborted}"));
}

#[test]
fn a_script_that_meets_its_limit_at_the_gateway_counts_as_stopped() {
    let (mut gateways, operator) = with_threshold(5_000);
    let runner = gateways.connect_to(2);
    let reads = "for n = 1, 60 do redis.call('GET', 'item:' .. n) end";
    gateways.ask(runner, &eval(&format!("{reads} return string.rep('x', 400000000)"), "a b"));
    gateways.pass(QUIET);
    assert_eq!(gateways.call(operator, "SCRIPT KILL"), "+OK");
    assert!(gateways.heard(runner).starts_with("-ERR Script exceeded"));
}
