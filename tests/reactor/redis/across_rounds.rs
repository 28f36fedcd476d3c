//! How many rounds of the log a client waits for when its keys are in several groups. `a`, `b` and `c` lie in three.

use sunstar::base::{ConnectionId, Micros, Slot};

use crate::front_door::Door;

/// Moves up to ten elements from `b` to `c`, and has a heartbeat in `a`.
const FETCH: &str = "EVAL \"redis.call('zadd', 'a', 1, 'w') local n = 0 \
    for i = 1, 10 do local id = redis.call('lpop', 'b') if not id then break end \
    n = n + redis.call('sadd', 'c', id) end return n\" 1 a";

const PUSH: &str =
    "EVAL \"redis.call('zadd', 'a', 1, 'w') return redis.call('rpush', 'b', ARGV[1])\" 1 a";

/// The reply to a command, and how often the gateway has sent steps and waited for them before it.
fn count(door: &mut Door, client: ConnectionId, command: &str) -> (String, usize) {
    door.ask(client, command);
    let mut rounds = 0;
    for pass in 0..1_000 {
        door.frames.clear();
        door.pass(pass.min(1));
        let has = |name: &[u8]| door.frames.windows(name.len()).any(|it| it == name);
        rounds += usize::from(has(b"\0HOLD") || has(b"\0TRY") || has(b"\0LOCAL"));
        let heard = door.heard(client);
        if !heard.is_empty() {
            door.settle();
            return (heard, rounds);
        }
    }
    panic!("no reply");
}

/// A gateway that has its sessions, and knows that these scripts leave their groups.
fn door_after(commands: &[&str]) -> (Door, ConnectionId) {
    let mut door = Door::atomic(1);
    let client = door.connect(1);
    door.say(client, "DEL a b c\r\nDEL b a c");
    for command in commands {
        door.say(client, command);
    }
    (door, client)
}

#[test]
fn requests_that_depend_on_no_reply_take_two_rounds() {
    let (mut door, client) = door_after(&[&format!("{PUSH} x")]);
    assert_eq!(count(&mut door, client, &format!("{PUSH} y")), (":2".into(), 2));
    assert_eq!(count(&mut door, client, "MSET a 1 b 2 c 3"), ("+OK".into(), 2));
}

#[test]
fn a_script_without_keys_runs_where_its_key_is() {
    let script = "EVAL \"return redis.call('incr', ARGV[1])\" 0";
    let (mut door, client) = door_after(&[&format!("{script} a"), &format!("{script} b")]);
    assert_eq!(count(&mut door, client, &format!("{script} a")), (":2".into(), 1));
    assert_eq!(count(&mut door, client, &format!("{script} b")), (":2".into(), 1));
}

#[test]
fn a_loop_of_pops_takes_no_round_for_each() {
    let (mut door, client) = door_after(&[FETCH, "RPUSH b 1 2 3 4 5 6 7 8 9 10 11 12 13"]);
    assert_eq!(count(&mut door, client, FETCH), (":10".into(), 4));
    assert_eq!(count(&mut door, client, FETCH), (":3".into(), 3));
    assert_eq!(count(&mut door, client, FETCH), (":0".into(), 3));
    assert_eq!(count(&mut door, client, FETCH), (":0".into(), 2));
    assert_eq!(door.say(client, "SCARD c\r\nLLEN b"), ":13 :0");
}

#[test]
fn a_script_that_depends_on_its_home_learns_to_hold_it() {
    let add = "EVAL \"return redis.call('rpush', 'b', redis.call('incr', 'a'))\" 1 a";
    let (mut door, client) = door_after(&[add, add, add]);
    assert_eq!(count(&mut door, client, add), (":4".into(), 2));
    door.say(client, "INCRBY a 10");
    assert_eq!(count(&mut door, client, add), (":5".into(), 3), "the guess is wrong");
    assert_eq!(door.say(client, "LRANGE b 0 -1"), "*5 $1 1 $1 2 $1 3 $1 4 $2 15");
}

#[test]
fn what_a_script_has_written_is_its_next_guess_and_no_more() {
    let lock = "EVAL \"redis.call('incr', 'a') return redis.call('set', 'b', ARGV[1])\" 1 a";
    let unlock = "EVAL \"redis.call('incr', 'a') if redis.call('get', 'b') == ARGV[1] then \
        return redis.call('incr', 'c') end return 0\" 1 a";
    let (mut door, client) = door_after(&[&format!("{unlock} x"), &format!("{lock} x")]);
    assert_eq!(count(&mut door, client, &format!("{unlock} x")), (":1".into(), 2));
    door.say(client, "SET b y");
    assert_eq!(door.say(client, &format!("{unlock} x\r\nGET c")), ":0 $1 1");
}

#[test]
fn a_script_that_cannot_be_drafted_loses_no_round() {
    // Random requests change until the home is held.
    for (value, wanted) in [("redis.call('time')[1]", 3), ("math.random(1000000)", 5)] {
        let script = format!(
            "EVAL \"redis.call('incr', 'a') return redis.call('rpush', 'b', {value})\" 1 a"
        );
        let (mut door, client) = door_after(&[&script, &script, &script]);
        let (reply, rounds) = count(&mut door, client, &script);
        assert_eq!((&reply[..], rounds), (":4", wanted), "{value}");
    }
}

#[test]
fn an_outdated_fence_costs_one_attempt() {
    let (mut door, client) = door_after(&[]);
    door.lost = Some(b"TRYHOLD");
    door.say_briefly(client, "MSET a 0 b 0");
    door.restart(true);
    door.lost = None;
    door.pass(8_000);
    let client = door.connect(1);
    door.say(client, "DEL a\r\nDEL b");
    assert_eq!(count(&mut door, client, "MSET a 1 b 1"), ("+OK".into(), 5));
    assert_eq!(count(&mut door, client, "MSET a 2 b 2"), ("+OK".into(), 2));
}

#[test]
fn nothing_is_held_for_a_home_that_is_down() {
    let (mut door, client) = door_after(&[]);
    let (mut view, other) = (door.gateway.view().clone(), door.connect(2));
    view.leaders.remove(&view.map.group_of(Slot::of_key(b"a")));
    view.nodes.values_mut().for_each(|node| node.is_up = false);
    door.gateway.see(view);
    door.lost = Some(b"\0TRY");
    door.say_briefly(client, "MSET a 1 b 1");
    assert_eq!(door.say_briefly(other, "INCR b"), ":1");
}

#[test]
fn a_script_joins_one_that_has_begun() {
    let (mut door, first) = door_after(&[&format!("{PUSH} x")]);
    let second = door.connect(2);
    door.ask(first, &format!("{PUSH} y"));
    door.pass(0);
    assert_eq!(count(&mut door, second, &format!("{PUSH} z")), (":3".into(), 2));
    assert_eq!(door.heard(first), ":2");
    assert_eq!(door.say(first, "LRANGE b 0 -1"), "*3 $1 x $1 y $1 z");
}

#[test]
fn a_script_that_joins_does_not_run_before_it_was_sent() {
    let lease = "EVAL \"redis.call('incr', 'a') redis.call('get', 'c') \
        return redis.call('set', 'b', 1, 'px', 60000)\" 1 a";
    let (mut door, first) = door_after(&[lease]);
    let second = door.connect(2);
    // One slot is held at once, and the other keeps the transaction waiting.
    (door.lost, door.resolves) = (Some(&b"GET\x01\0\0\0c"[..]), false);
    door.ask(first, lease);
    door.pass(20);
    door.cluster.now = door.cluster.now + Micros::from_millis(500);
    door.ask(second, lease);
    door.pass(0);
    let sent = door.cluster.now;
    door.lost = None;
    door.settle();
    assert_eq!(door.heard(second), "+OK");
    assert_eq!(door.gateway.cross_totals().conflicts, 0, "it has not begun again");
    let left: u64 = door.say(second, "PTTL b")[1..].parse().expect("a number");
    let passed = door.cluster.now.since(sent).0 / 1_000;
    assert!(left + passed >= 59_990, "{left} ms are left after {passed}");
}

#[test]
fn a_script_does_not_wait_for_a_group_that_only_a_wrong_guess_needs() {
    let (mut door, client) = door_after(&["SET a 1"]);
    let mut view = door.gateway.view().clone();
    view.leaders.remove(&view.map.group_of(Slot::of_key(b"b")));
    view.nodes.values_mut().for_each(|node| node.is_up = false);
    door.gateway.see(view);
    door.lost = Some(b"\0HOLD");
    let script =
        "if redis.call('exists', KEYS[1]) == 1 then return 7 end redis.call('set', KEYS[2], 1)";
    assert_eq!(door.say_briefly(client, &format!("EVAL \"{script}\" 2 a b")), ":7");
}
