//! Collections and blocking commands, through a gateway.

use sunstar::base::{ConnectionId, GroupId, Slot};

use crate::gateways::Gateways;

/// A client that waits for the list `{t}q`, and one that does not.
fn waiting() -> (Gateways, ConnectionId, ConnectionId) {
    let (mut gateways, [waiter, other]) = Gateways::new(3, true).with_clients();
    assert_eq!(gateways.say_briefly(waiter, "BLPOP {t}q 0"), "");
    (gateways, waiter, other)
}

#[test]
fn replies_have_the_shapes_of_each_protocol_also_in_transactions() {
    let (mut gateways, client) = Gateways::new(1, false).with_client();
    let lines = "ZADD {t}z 1.5 a => :1\nLMPOP 0 a LEFT => -ERR numkeys should be greater than 0";
    gateways.script(client, lines);
    assert!(gateways.say(client, "GET {t}z").starts_with("-WRONGTYPE"));
    assert!(gateways.say(client, "SORT {t}z STORE other").starts_with("-CROSSSLOT"));
    let commands = "MULTI\r\nZRANGE {t}z 0 -1 WITHSCORES\r\nPING\r\nBLPOP {t}q 0\r\nEXEC";
    assert!(gateways.say(client, commands).ends_with("*3 *2 $1 a $3 1.5 +PONG *-1"));
    gateways.say(client, "HELLO 3");
    assert!(gateways.say(client, commands).ends_with("*3 *1 *2 $1 a ,1.5 +PONG _"));
}

#[test]
fn hgetdel_returns_fields_and_removes_them() {
    super::assert_script(
        "HSET h a 1 b 2 c 3 => :3
         HGETDEL h fields 3 a none a => *3 $1 1 $-1 $-1
         HGETDEL h FIELDS 1 => -ERR wrong number of arguments for 'hgetdel' command
         HGETDEL h 1 b c => -ERR Mandatory argument FIELDS is missing or not at the right position
         HGETDEL h FIELDS 0 b => -ERR Number of fields must be a positive integer
         HGETDEL h FIELDS x b => -ERR Number of fields must be a positive integer
         HGETDEL h FIELDS 1 b c => -ERR The `numfields` parameter must match the number of arguments
         EVAL \"return redis.call('hgetdel', KEYS[1], 'FIELDS', 1, 'b')\" 1 h => *1 $1 2
         HGETDEL h FIELDS 1 c => *1 $1 3
         HGETDEL h FIELDS 1 c => *1 $-1
         EXISTS h => :0
         SET h text => +OK
         HGETDEL h 1 b c => -WRONGTYPE Operation against a key holding the wrong kind of value",
    );
}

#[test]
fn hgetdel_returns_all_that_it_removes_although_no_frame_holds_it() {
    let (mut gateways, client) = Gateways::new(1, false).with_client();
    let fill = "EVAL \"for i = 1, 3 do redis.call('hset', KEYS[1], i, ('x'):rep(9e5)) end\" 1 h";
    assert_eq!(gateways.say(client, fill), "$-1");
    assert_eq!(gateways.say(client, "HGETDEL h FIELDS 3 1 2 3").matches('x').count(), 2_700_000);
    assert_eq!(gateways.say(client, "HLEN h"), ":0");
}

#[test]
fn a_waiter_outlasts_every_timeout_but_its_own_and_is_woken_at_once() {
    let (mut gateways, waiter, other) = waiting();
    gateways.ask(waiter, "PING");
    gateways.ask_and_pass(other, "BLPOP {t}q 6.25", 6_240);
    assert_eq!([gateways.heard(other), gateways.hear(other)], ["", "*-1"]);
    for _ in 0..3 {
        assert_eq!(gateways.say_briefly(other, "RPUSH {t}q x\r\nLLEN {t}q"), ":1 :0");
        assert_eq!(gateways.heard(waiter), "*2 $4 {t}q $1 x +PONG");
        assert_eq!(gateways.say_briefly(waiter, "BLPOP {t}q 0\r\nPING"), "");
    }
}

#[test]
fn nothing_is_popped_once_a_wait_has_ended() {
    type End = fn(&mut Gateways, ConnectionId);
    let ends: [(End, &str); 6] = [
        (
            |gateways, other| assert_eq!(gateways.say_briefly(other, "CLIENT UNBLOCK 1"), ":1"),
            "*-1",
        ),
        (|gateways, other| _ = gateways.say_briefly(other, "CLIENT UNBLOCK 1 ERROR"), "-UNBLOCKED"),
        (|gateways, other| _ = gateways.say_briefly(other, "CLIENT KILL ID 1"), ""),
        (|gateways, _| gateways.first.on_close(ConnectionId(1)), ""),
        (|gateways, _| gateways.restart(true), ""),
        (
            |gateways, _| {
                gateways.first.begin_shutdown();
                gateways.settle();
                gateways.restart(false);
            },
            "-LOADING",
        ),
    ];
    for (number, (end, heard)) in ends.into_iter().enumerate() {
        let (mut gateways, waiter, other) = waiting();
        end(&mut gateways, other);
        let pusher = gateways.connect(3);
        assert_eq!(gateways.say(pusher, "RPUSH {t}q x\r\nLLEN {t}q"), ":1 :1", "case {number}");
        assert_eq!(gateways.heard(waiter).split(' ').next(), Some(heard), "case {number}");
    }
}

#[test]
fn a_new_leader_serves_only_waiters_that_it_has_heard_from() {
    for is_alive in [true, false] {
        let (mut gateways, waiter, _) = waiting();
        if !is_alive {
            gateways.restart(false);
        }
        gateways.crash_leader_of(Slot::of_key(b"t"));
        let pusher = gateways.connect(3);
        assert_eq!(gateways.say(pusher, "RPUSH {t}q x"), ":1");
        let expected = if is_alive { ["*2 $4 {t}q $1 x", ":0"] } else { ["", ":1"] };
        assert_eq!([gateways.heard(waiter), gateways.say(pusher, "LLEN {t}q")], expected);
    }
}

#[test]
fn a_line_moves_with_its_slot() {
    let (mut gateways, first, second) = waiting();
    assert_eq!(gateways.say_briefly(second, "BLPOP {t}q 0"), "");
    let slot = Slot::of_key(b"t");
    assert_ne!(gateways.cluster.map().group_of(slot), GroupId(1));
    gateways.cluster.move_slot(slot, GroupId(1));
    gateways.pass(2_500);
    let pusher = gateways.connect(3);
    assert_eq!(gateways.say_briefly(pusher, "RPUSH {t}q x y"), ":2");
    assert_eq!(
        [gateways.heard(first), gateways.heard(second)],
        ["*2 $4 {t}q $1 x", "*2 $4 {t}q $1 y"]
    );
}

#[test]
fn a_change_of_an_element_invalidates_copies_and_watches() {
    let (mut gateways, [client, writer]) = Gateways::new(1, false).with_clients();
    gateways.say(client, "HELLO 3\r\nHSET h a 1\r\nCLIENT TRACKING ON");
    gateways.hear(client);
    gateways.script(client, "WATCH h => +OK\nHGETALL h => %1 $1 a $1 1");
    gateways.script(writer, "HDEL h b => :0");
    assert_eq!(gateways.hear(client), "");
    gateways.script(writer, "HSET h b 2 => :1");
    assert_eq!(gateways.hear(client), ">2 $10 invalidate *1 $1 h");
    assert_eq!(gateways.say(client, "MULTI\r\nHLEN h\r\nEXEC"), "+OK +QUEUED _");
}
