//! `XREAD BLOCK`, and blocking commands in `ONCE`, on keys of several groups. `a`, `b` and `c` lie in three, `f` in that of `b`.

use sunstar::base::{NodeId, Slot};
use sunstar::resp::TopologyView;

use crate::gateways::Gateways;

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

/// A stream with one entry, in a reply.
fn entry(key: &str, id: &str) -> String {
    format!("*2 $1 {key} *1 *2 $3 {id} *2 $1 f $1 v")
}

#[test]
fn a_reader_of_streams_gets_what_is_added_and_locks_nothing_meanwhile() {
    let (mut gateways, [reader, writer]) = Gateways::atomic(1).with_clients();
    gateways.say(reader, "SELECT 3");
    let setup = "SELECT 3\r\nXADD a 1-1 f v\r\nXADD b 2-1 f v\r\nXADD b 3-1 f v\r\nXDEL b 3-1";
    gateways.say(writer, setup);
    gateways.say_briefly(reader, "XREAD BLOCK 0 STREAMS a b c $ $ $\r\nXLEN c");
    gateways.frames.clear();
    assert_eq!(gateways.hear_after(reader, 2_000), "");
    assert!(gateways.has_sent(b"XREAD") && !gateways.has_sent(b"CROSS"));
    gateways.say_briefly(writer, "MULTI\r\nXADD c 1-1 f v\r\nXADD b 4-1 f v\r\nEXEC");
    assert_eq!(gateways.hear(reader), format!("*2 {} {} :1", entry("b", "4-1"), entry("c", "1-1")));
    let reply = gateways.say(reader, "XREAD COUNT 1 BLOCK 0 STREAMS a b $ 0");
    assert_eq!(reply, format!("*1 {}", entry("b", "2-1")));
}

#[test]
fn a_reader_that_keeps_copies_is_told_of_every_stream_that_it_has_named() {
    let (mut gateways, [reader, writer]) = Gateways::atomic(1).with_clients();
    let told = |key: &str| format!(">2 $10 invalidate *1 $1 {key}");
    gateways.say(reader, "HELLO 3\r\nCLIENT TRACKING ON OPTIN");
    gateways.pass(100);
    let replies =
        gateways.say_briefly(reader, "CLIENT CACHING YES\r\nXREAD BLOCK 0 STREAMS a b $ $");
    assert_eq!(replies, "+OK");
    gateways.say_briefly(writer, "XADD a 1-1 f v");
    assert!(gateways.hear(reader).starts_with("%1 $1 a"));
    for (key, id) in [("b", 2), ("a", 3)] {
        gateways.say(writer, &format!("XADD {key} {id} f v"));
        assert_eq!(gateways.hear(reader), told(key));
    }
    for (caching, heard) in [("PING", String::new()), ("CLIENT CACHING YES", told("c"))] {
        gateways.ask_and_pass(reader, &format!("{caching}\r\nXREAD BLOCK 20 STREAMS b c $ $"), 200);
        assert!(gateways.heard(reader).ends_with(" _"), "it times out");
        gateways.say(writer, "XADD c * f v");
        assert_eq!(gateways.hear(reader), heard, "{caching}");
    }
}

#[test]
fn a_reader_of_streams_times_out_and_fails_as_on_one_server() {
    let (mut gateways, [client, _]) = Gateways::atomic(1).with_clients();
    gateways.ask_and_pass(client, "XREAD BLOCK 300 STREAMS a b $ 0", 290);
    assert_eq!((gateways.heard(client), gateways.hear(client)), (String::new(), "*-1".to_owned()));
    let script = format!(
        "XREAD BLOCK -1 STREAMS a b $ $ => -ERR timeout is negative
        XREAD BLOCK 0.5 STREAMS a b $ $ => -ERR timeout is not an integer or out of range
        XREAD BLOCK 0 SOON 1 STREAMS a b 0 0 => -ERR syntax error
        XREAD STREAMS a b block 0 0 0 => *-1
        SET b text => +OK
        XREAD BLOCK 0 STREAMS a b $ $ => {WRONG_TYPE}
        XREAD BLOCK 0 STREAMS b a $ x => {WRONG_TYPE}
        XREAD BLOCK 0 STREAMS a b x $ => -ERR Invalid stream ID specified as stream command argument"
    );
    gateways.script(client, &script);
}

#[test]
fn a_reader_that_waits_is_not_disturbed_by_another_type_or_by_a_move() {
    let (mut gateways, [reader, writer]) = Gateways::atomic(1).with_clients();
    assert_eq!(gateways.say_briefly(reader, "XREAD BLOCK 0 STREAMS a b $ $"), "");
    gateways.say_briefly(writer, "SET a text");
    assert_eq!(gateways.hear(reader), "");
    let (slot, to) = (Slot::of_key(b"a"), gateways.cluster.group_of("b"));
    gateways.cluster.move_slot(slot, to);
    gateways.pass(2_000);
    let map = gateways.cluster.map_of(NodeId(1));
    assert_eq!(map.group_of(Slot::of_key(b"a")), to);
    gateways
        .first
        .update_topology(TopologyView { map: map.into(), ..gateways.first.topology().clone() });
    assert_eq!(gateways.hear(reader), "");
    gateways.say_briefly(writer, "XADD b 1-1 f v");
    assert_eq!(gateways.hear(reader), format!("*1 {}", entry("b", "1-1")));
}

#[test]
fn a_transaction_at_the_start_of_a_wait_is_read_whole_or_not_at_all() {
    let (mut gateways, [reader, writer]) = Gateways::atomic(1).with_clients();
    gateways.lost = Some(b"XREVRANGE\x01\0\0\0b");
    gateways.ask_and_pass(reader, "XREAD BLOCK 0 STREAMS a b $ $", 50);
    gateways.lost = None;
    gateways.say_briefly(writer, "MULTI\r\nXADD a 1-1 f v\r\nXADD b 1-1 f v\r\nEXEC");
    gateways.pass(4_000);
    gateways.say_briefly(writer, "XADD b 2-1 f v");
    let whole = format!("*2 {} {}", entry("a", "1-1"), entry("b", "1-1"));
    let next = format!("*1 {}", entry("b", "2-1"));
    let heard = gateways.hear(reader);
    assert!(heard == whole || heard == next, "{heard}");
}

#[test]
fn a_wait_in_once_pops_once_and_a_copy_gets_its_reply() {
    let (list, set) = ("RPUSH b x y", "ZADD b 1 x 2 y");
    let added = format!("*1 {}", entry("b", "1-1"));
    for (key, wait, push, reply) in [
        ("a", "BLPOP c b 0", list, "*2 $1 b $1 x"),
        ("a", "BRPOP b 0", list, "*2 $1 b $1 y"),
        ("f", "BLPOP b 0", list, "*2 $1 b $1 x"),
        ("b", "BLMOVE b c LEFT LEFT 0", list, "$1 x"),
        ("f", "BRPOPLPUSH b f 0", list, "$1 y"),
        ("c", "BLMPOP 0 2 a b LEFT", list, "*2 $1 b *1 $1 x"),
        ("a", "BZPOPMIN a b 0", set, "*3 $1 b $1 x $1 1"),
        ("c", "XREAD BLOCK 0 STREAMS a b $ $", "XADD b 1-1 f v", &added),
    ] {
        let (mut gateways, [waiter, other]) = Gateways::atomic(1).with_clients();
        let (copy, token) = (gateways.connect(3), gateways.open_session(other));
        let once = format!("ONCE {key} {token} 1 {wait}");
        assert_eq!([waiter, copy].map(|it| gateways.say_briefly(it, &once)), ["", ""], "{wait}");
        gateways.frames.clear();
        gateways.pass(200);
        assert!(!gateways.has_sent(b"CROSS"), "{wait}");
        gateways.say_briefly(other, push);
        assert_eq!([waiter, copy].map(|it| gateways.hear(it)), [reply, reply], "{wait}");
        assert_eq!(gateways.say(other, "DEL b"), ":1", "{wait} leaves the second element");
        assert_eq!(gateways.say_briefly(other, &once), reply, "{wait}");
    }
}

#[test]
fn a_wait_in_once_ends_when_its_copy_has_taken_the_only_element() {
    let (mut gateways, [waiter, other]) = Gateways::atomic(1).with_clients();
    let once = format!("ONCE a {} 1 BLPOP b c 0", gateways.open_session(other));
    assert_eq!(gateways.say_briefly(waiter, &once), "");
    assert_eq!(gateways.say_briefly(other, &format!("RPUSH c x\r\n{once}")), ":1 *2 $1 c $1 x");
    assert_eq!(gateways.hear(waiter), "*2 $1 c $1 x");
}

#[test]
fn only_the_timeout_of_a_wait_in_once_is_remembered_as_nothing() {
    for wait in ["BLPOP b c 0.3", "BLMOVE b c LEFT LEFT 0.3", "BLPOP {a}b 0.3"] {
        let (mut gateways, [waiter, other]) = Gateways::atomic(1).with_clients();
        let token = gateways.open_session(other);
        let (once, info) = (format!("ONCE a {token} 1 {wait}"), format!("SESSION INFO a {token}"));
        assert_eq!(gateways.say_briefly(waiter, &once), "");
        assert!(gateways.say_briefly(other, &info).ends_with("sequences *0"), "{wait}");
        assert_eq!(gateways.hear_after(waiter, 200), "*-1", "{wait}");
        gateways.say(other, "RPUSH b x\r\nRPUSH {a}b x");
        let replies = gateways.say_briefly(other, &format!("{once}\r\nEXISTS b {{a}}b"));
        assert_eq!(replies, "*-1 :2", "{wait}");
    }
}

#[test]
fn once_refuses_another_command_under_a_used_number_on_every_route() {
    let commands = [
        "INCR a",
        "INCRBY a 2",
        "MSET a 1 f 1",
        "MSET a 1 f 2",
        "LMOVE b c LEFT LEFT",
        "LMOVE b c LEFT RIGHT",
        "BLMOVE b c LEFT LEFT 0",
        "BLPOP b c 0",
        "BLPOP b f 0",
        "EVAL return(1) 2 a b",
        "EVAL return(2) 2 a b",
        "EVAL return(1) 1 a",
    ];
    let (mut gateways, [client]) = Gateways::atomic(1).with_clients();
    let token = gateways.open_session(client);
    gateways.say(client, "RPUSH b 1 2 3 4 5 6");
    for (first, number) in commands.iter().zip(1..) {
        let once = |command| format!("ONCE a {token} {number} {command}");
        let reply = gateways.say(client, &once(first));
        assert!(!reply.starts_with('-'), "{first}: {reply}");
        for second in &commands {
            let again = gateways.say(client, &once(second));
            let is_refused = again.starts_with("-ERR another command has used");
            assert!(
                if second == first { again == reply } else { is_refused },
                "{first}, {second}: {again}"
            );
        }
    }
    assert_eq!(gateways.say(client, "LLEN b"), ":1");
}

#[test]
fn a_repeat_gets_its_first_reply_after_its_script_was_deleted() {
    let (mut gateways, [client]) = Gateways::atomic(1).with_clients();
    let token = gateways.open_session(client);
    let loaded = gateways.say(client, "SCRIPT LOAD return(redis.call([[incr]],KEYS[2]))");
    let sha = loaded.rsplit([' ', '\n', '$']).find(|it| it.trim().len() == 40).unwrap().trim();
    let script = format!(
        "SELECT 3 => +OK
        ONCE a {token} 1 EVALSHA {sha} 2 a b => :1
        SCRIPT FLUSH => +OK
        ONCE a {token} 1 EVALSHA {sha} 2 a b => :1
        ONCE a {token} 2 EVALSHA {sha} 2 a b => -NOSCRIPT No matching script. Please use EVAL.
        ONCE a {token} 2 EVAL return(redis.call([[incr]],KEYS[2])) 2 a b => :2"
    );
    gateways.script(client, &script);
    let library = r##""#!lua name=l\nredis.register_function('Up',function(k) return redis.call('incr',k[1]) end)""##;
    gateways.say(client, &format!("FUNCTION LOAD {library}"));
    let script = format!(
        "ONCE a {token} 3 FCALL UP 1 a => :1
        FUNCTION FLUSH => +OK
        ONCE a {token} 3 FCALL UP 1 a => :1
        ONCE a {token} 4 FCALL UP 1 a => -ERR Function not found"
    );
    gateways.script(client, &script);
}

#[test]
fn a_wait_in_once_fails_as_in_one_slot() {
    let (mut gateways, [client, other]) = Gateways::atomic(1).with_clients();
    let token = gateways.open_session(client);
    let script = format!(
        "ONCE a {token} 1 BLPOP b c -1 => -ERR timeout is negative
        ONCE a {token} 2? BLPOP b c 0 => -ERR value is not an integer or out of range
        ONCE a {token} 2? XREAD STREAMS b 0 => -ERR value is not an integer or out of range
        ONCE a {token} 2 XREAD STREAMS b c 0 0 => *-1
        ONCE a none 3 BLPOP b c 0 => -ERR invalid session: ask for one with SESSION OPEN"
    );
    gateways.script(client, &script);
    assert_eq!(gateways.say_briefly(client, &format!("ONCE a {token} 3 BLPOP b c 0")), "");
    gateways.say_briefly(other, &format!("SESSION CLOSE a {token}"));
    // The blocked command notices the closed session when its wait is next renewed.
    assert!(gateways.hear_after(client, 1_100).starts_with("-SESSION_EXPIRED"));
}

#[test]
fn a_pop_in_once_whose_gateway_dies_at_any_step_is_repeated_without_loss() {
    for rounds in (0..24).step_by(3) {
        let (mut gateways, client) = Gateways::atomic(3).with_client();
        let once = format!("ONCE a {} 1 BLPOP c b 0", gateways.open_session(client));
        gateways.say(client, "DEL a b c\r\nRPUSH b x y");
        gateways.ask_and_pass(client, &once, rounds);
        gateways.restart(true);
        gateways.pass(4_000);
        let client = gateways.connect(2);
        assert_eq!(
            gateways.say(client, &format!("{once}\r\nLLEN b")),
            "*2 $1 b $1 x :1",
            "{rounds}"
        );
    }
}
