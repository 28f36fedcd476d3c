//! `SCRIPT KILL` and scripts that their gateway runs on copies. `a`, `b` and `c` belong to three groups.

use sunstar::base::ConnectionId;

use super::across_scripts::eval;
use super::rivals::{QUIET, multi, three_groups};
use crate::front_door::Door;

const KILLED: &str = "-ERR Script killed by user with SCRIPT KILL...";
const NOT_BUSY: &str = "-NOTBUSY No scripts in execution right now.";

/// Reads keys that it has not declared, for ever.
const ENDLESS: &str = "local n = 0 while true do n = n + 1 redis.call('GET', 'item:' .. n) end";

/// A cluster in which scripts are overdue after this many milliseconds, and a client of its first node.
fn with_threshold(milliseconds: u64) -> (Door, ConnectionId) {
    let (mut door, [operator]) = three_groups().with_clients_at([1]);
    let set = format!("CONFIG SET busy-reply-threshold {milliseconds}");
    assert_eq!(door.call(operator, &set), "+OK");
    (door, operator)
}

#[test]
fn a_runaway_is_killed_from_any_node_and_leaves_no_write_and_no_lock() {
    let (mut door, operator) = with_threshold(100);
    let writes = "redis.call('SET', 'a', 1) redis.call('SET', 'b', 1)";
    let runaways = [
        eval(ENDLESS, ""),
        eval(&format!("{writes} {ENDLESS}"), "a b"),
        // `KEYS` locks all slots.
        eval(&format!("{writes} redis.call('KEYS', '*') {ENDLESS}"), "a b"),
    ];
    for (node, kill) in [(1, "SCRIPT KILL"), (3, "FUNCTION KILL")] {
        let runner = door.connect_to(node);
        for runaway in &runaways {
            door.ask_and_pass(runner, runaway, 200);
            assert_eq!(door.call(operator, kill), "+OK", "{runaway}");
            assert_eq!(door.heard(runner), KILLED, "{runaway}");
            assert_eq!(door.say_within(operator, "DEL a b c", QUIET), ":0", "{runaway}");
            assert_eq!(door.call(operator, kill), NOT_BUSY, "{runaway}");
        }
    }
}

#[test]
fn a_script_is_spared_until_it_is_overdue() {
    let (mut door, operator) = with_threshold(400);
    let runner = door.connect_to(2);
    let script = eval("for n = 1, 60 do redis.call('INCR', 'item:' .. n) end", "a b");
    assert_eq!(door.say_within(runner, &script, QUIET), "");
    assert_eq!(door.call(operator, "SCRIPT KILL"), NOT_BUSY);
    assert_eq!(door.heard(runner), "$-1");

    let since = door.now_ms();
    door.ask_and_pass(runner, &eval(ENDLESS, "a b"), QUIET);
    assert_eq!(door.call(operator, "SCRIPT KILL"), "+OK");
    assert_eq!(door.heard(runner), KILLED);
    assert!((400..600).contains(&(door.now_ms() - since)), "{} ms", door.now_ms() - since);
}

#[test]
fn a_script_that_waits_for_the_locks_of_a_runaway_is_spared() {
    let (mut door, operator) = with_threshold(100);
    let [runner, victim] = [2, 3].map(|node| door.connect_to(node));
    let counting = eval("redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])", "a b");
    assert_eq!(door.call(victim, &counting), ":1");
    door.ask(runner, &eval(&format!("redis.call('KEYS', '*') {ENDLESS}"), "a b"));
    door.pass(2 * QUIET);
    assert_eq!(door.say_within(victim, &counting, 1_200), "");
    assert_eq!(door.call(operator, "SCRIPT KILL"), "+OK");
    assert_eq!([door.heard(runner), door.await_replies(victim, 1)], [KILLED, ":2"]);
}

#[test]
fn the_calls_that_share_a_commit_with_a_runaway_are_executed_once() {
    let (mut door, operator) = with_threshold(100);
    let [first, before, runner, behind] = [2; 4].map(|node| door.connect_to(node));
    let counting = eval("redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])", "a b");
    let runaway = eval(&format!("if ARGV[1] then return end {ENDLESS}"), "a b");
    // The gateway gets to know both scripts, so that their next calls wait for nothing but the first one's commit.
    door.call_and_pass(first, &format!("{counting}\r\n{runaway} returns"), QUIET);
    door.ask_and_pass(first, &counting, 1);
    for (client, script) in [(before, &counting), (runner, &runaway), (behind, &counting)] {
        door.ask(client, script);
    }
    door.pass(200);
    assert_eq!([first, before, behind].map(|it| door.heard(it)), [":2", "", ""]);
    assert_eq!(door.call(operator, "SCRIPT KILL"), "+OK");
    assert_eq!(door.heard(runner), KILLED);
    let mut replies = [before, behind].map(|it| door.await_replies(it, 1));
    replies.sort();
    assert_eq!(replies, [":3", ":4"]);
}

#[test]
fn a_transaction_whose_script_is_killed_is_not_executed() {
    let (mut door, operator) = with_threshold(100);
    let runner = door.connect_to(2);
    door.ask_and_pass(runner, &multi(&format!("SET c 1; {}", eval(ENDLESS, "a b"))), 200);
    assert_eq!(door.call(operator, "SCRIPT KILL\r\nEXISTS c"), "+OK :0");
    let aborted = KILLED.replace("ERR", "EXECABORT Transaction discarded because of:");
    assert_eq!(door.heard(runner), format!("+OK +QUEUED +QUEUED {aborted}"));
}

#[test]
fn a_script_that_meets_its_limit_at_the_gateway_counts_as_stopped() {
    let (mut door, operator) = with_threshold(5_000);
    let runner = door.connect_to(2);
    let reads = "for n = 1, 60 do redis.call('GET', 'item:' .. n) end";
    door.ask(runner, &eval(&format!("{reads} return string.rep('x', 400000000)"), "a b"));
    door.pass(QUIET);
    assert_eq!(door.call(operator, "SCRIPT KILL"), "+OK");
    assert!(door.heard(runner).starts_with("-ERR Script exceeded"));
}
