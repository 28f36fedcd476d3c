//! How many rounds of the log a client waits for when its keys are in several groups. `a`, `b` and `c` belong to three groups.

use sunstar::base::{ConnectionId, Slot};

use crate::gateways::Gateways;

/// Moves up to ten elements from `b` to `c`, and has a heartbeat in `a`.
const FETCH: &str = "EVAL \"redis.call('zadd', 'a', 1, 'w') local n = 0 \
    for i = 1, 10 do local id = redis.call('lpop', 'b') if not id then break end \
    n = n + redis.call('sadd', 'c', id) end return n\"";

/// Returns a command's reply, and the numbers of write and read round trips that the gateway made for it.
fn count_both(
    gateways: &mut Gateways,
    client: ConnectionId,
    command: &str,
) -> (String, usize, usize) {
    gateways.frames.clear();
    gateways.ask(client, command);
    let (mut writes, mut reads) = (0, 0);
    for pass in 0..1_000 {
        gateways.pass(pass.min(1));
        let steps: [&[u8]; _] = [b"\0HOLD", b"\0TRY", b"\0LOCAL", b"\0PREPARE", b"\0COMMIT"];
        writes += usize::from(steps.iter().any(|step| gateways.has_sent(step)));
        reads += usize::from(gateways.has_sent(b"\0ASK"));
        gateways.frames.clear();
        let heard = gateways.heard(client);
        if !heard.is_empty() {
            gateways.settle();
            return (heard, writes, reads);
        }
    }
    panic!("no reply");
}

fn count(gateways: &mut Gateways, client: ConnectionId, command: &str) -> (String, usize) {
    let (heard, writes, _) = count_both(gateways, client, command);
    (heard, writes)
}

/// Starts a gateway, opens its sessions, and runs `commands`.
fn gateways_after(commands: &[&str]) -> (Gateways, ConnectionId) {
    let (mut gateways, client) = Gateways::atomic(3).with_setup("DEL a b c\r\nDEL b a c");
    for command in commands {
        gateways.say(client, command);
    }
    (gateways, client)
}

#[test]
fn requests_that_depend_on_no_reply_take_two_rounds() {
    let (mut gateways, client) = gateways_after(&[]);
    assert_eq!(count_both(&mut gateways, client, "MSET a 1 b 2 c 3"), ("+OK".into(), 2, 0));
}

#[test]
fn a_script_with_declared_keys_takes_a_read_and_two_rounds_from_its_first_run() {
    let (mut gateways, client) = gateways_after(&["RPUSH b 1 2 3 4 5 6 7 8 9 10 11 12 13"]);
    for moved in [":10", ":3"] {
        let counted = count_both(&mut gateways, client, &format!("{FETCH} 3 a b c"));
        assert_eq!(counted, (moved.into(), 2, 1));
    }
    assert_eq!(gateways.say(client, "SCARD c\r\nLLEN b"), ":13 :0");
}

#[test]
fn each_other_key_takes_one_more_read() {
    let (mut gateways, client) = gateways_after(&["RPUSH b 1 2 3"]);
    assert_eq!(count_both(&mut gateways, client, &format!("{FETCH} 2 a b")), (":3".into(), 2, 2));
}

#[test]
fn what_a_script_did_before_does_not_matter() {
    let script = "EVAL \"return redis.call('incr', ARGV[1])\" 1 a";
    let (mut gateways, client) = gateways_after(&[&format!("{script} a"), &format!("{script} b")]);
    assert_eq!(count_both(&mut gateways, client, &format!("{script} a")), (":2".into(), 1, 0));
    assert_eq!(count_both(&mut gateways, client, &format!("{script} b")), (":2".into(), 2, 2));
}

#[test]
fn the_time_and_random_numbers_cost_no_round() {
    for value in ["redis.call('time')[1]", "math.random(1000000)", "redis.call('spop', 'a')"] {
        let (mut gateways, client) = gateways_after(&["SADD a 1 2 3 4 5 6 7 8 9"]);
        let script = format!(
            "EVAL \"redis.call('sadd', 'a', 0) return redis.call('rpush', 'b', {value})\" 2 a b"
        );
        assert_eq!(count_both(&mut gateways, client, &script), (":1".into(), 2, 1), "{value}");
    }
}

#[test]
fn reads_write_no_log() {
    let (mut gateways, client) = gateways_after(&["SADD a 1 2", "SADD b 2 3"]);
    assert_eq!(count_both(&mut gateways, client, "SINTER a b"), ("*1 $1 2".into(), 0, 2));
    let script = "EVAL \"return redis.call('scard', 'a') + redis.call('scard', 'b')\" 2 a b";
    assert_eq!(count_both(&mut gateways, client, script), (":4".into(), 0, 2));
}

#[test]
fn a_renamed_value_is_fetched_once() {
    let fill = "EVAL \"for i = 1, 2000 do redis.call('hset', 'a', i, i) end\" 1 a";
    let (mut gateways, client) = gateways_after(&[fill]);
    assert_eq!(count_both(&mut gateways, client, "RENAME a b"), ("+OK".into(), 2, 2));
    let script =
        "EVAL \"redis.call('rename', 'b', 'c') return redis.call('copy', 'c', 'a')\" 3 a b c";
    assert_eq!(count_both(&mut gateways, client, script), (":1".into(), 2, 2));
    assert_eq!(gateways.say(client, "HLEN a\r\nHLEN b\r\nHLEN c"), ":2000 :0 :2000");
}

#[test]
fn an_outdated_fence_costs_one_attempt() {
    let (mut gateways, client) = gateways_after(&[]);
    gateways.lost = Some(b"TRYHOLD");
    gateways.say_briefly(client, "MSET a 0 b 0");
    gateways.restart(true);
    gateways.lost = None;
    gateways.pass(8_000);
    let client = gateways.connect(1);
    gateways.say(client, "DEL a\r\nDEL b");
    assert_eq!(count(&mut gateways, client, "MSET a 1 b 1"), ("+OK".into(), 5));
    assert_eq!(count(&mut gateways, client, "MSET a 2 b 2"), ("+OK".into(), 2));
}

#[test]
fn nothing_is_held_for_a_home_that_is_down() {
    let (mut gateways, client) = gateways_after(&[]);
    let (mut view, other) = (gateways.first.topology().clone(), gateways.connect(2));
    view.leaders.remove(&view.map.group_of(Slot::of_key(b"a")));
    view.nodes.values_mut().for_each(|node| node.is_up = false);
    gateways.first.update_topology(view);
    gateways.lost = Some(b"\0TRY");
    gateways.say_briefly(client, "MSET a 1 b 1");
    assert_eq!(gateways.say_briefly(other, "INCR b"), ":1");
}
