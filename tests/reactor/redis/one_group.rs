//! Tests the cost and order of commands whose keys are in one group, also when slots are locked or have moved.

use sunstar::base::call::call_of;
use sunstar::base::{ClusterVersion, ConnectionId, GroupId, NodeId, SLOT_COUNT, Slot};
use sunstar::reactor::PlacementOperation;

use super::across_pipelines::lines;
use crate::gateways::Gateways;

const RUN: &[u8] = b"\x03\0\0\0RUN";

/// Moves a range of slots without updating the gateway's shard map.
fn move_slots(gateways: &mut Gateways, (first, last): (u16, u16), to: GroupId) {
    gateways
        .cluster
        .governed(NodeId(1), &PlacementOperation::Move { slots: vec![(first, last)], to });
    gateways.cluster.run_until(20_000, |cluster| {
        let served = cluster.reactor(NodeId(1)).served_slots(to).expect("a group");
        (first..=last).rev().all(|slot| served.contains(Slot::new(slot).expect("a slot")))
    });
}

/// Three groups, of which the first has all slots.
fn gathered() -> Gateways {
    let mut gateways = Gateways::atomic(1);
    move_slots(&mut gateways, (0, SLOT_COUNT - 1), GroupId(1));
    gateways.update_view();
    gateways
}

/// Returns a client of a gateway that does not know that the slot of `b` has moved.
fn deserted() -> (Gateways, ConnectionId) {
    let mut gateways = gathered();
    let (client, slot) = (gateways.connect(1), Slot::of_key(b"b").number());
    gateways.say(client, "MSET a 0 b 0");
    move_slots(&mut gateways, (slot, slot), GroupId(2));
    (gateways, client)
}

/// Returns two clients while a committed flush still locks all slots except its home slot, the slot of `h`.
fn held() -> (Gateways, ConnectionId, ConnectionId) {
    let mut gateways = Gateways::atomic(1);
    move_slots(&mut gateways, (0, SLOT_COUNT - 1), GroupId(1));
    let (client, other) = (gateways.connect(1), gateways.connect(2));
    let session = gateways.say(other, "SET h 0\r\nSELECT 9\r\nSESSION OPEN");
    let token = session.rsplit(' ').next().expect("a token");
    gateways.lost = Some(RUN);
    assert_eq!(gateways.say_briefly(other, &format!("ONCE h {token} 1 FLUSHDB")), "+OK");
    assert!(gateways.has_sent(RUN));
    gateways.update_view();
    (gateways, client, other)
}

fn released(gateways: &mut Gateways, client: ConnectionId) -> String {
    gateways.settle_without_loss();
    gateways.heard(client)
}

#[test]
fn writes_that_have_waited_for_a_hold_run_in_their_order() {
    for command in ["FLUSHDB", "SWAPDB 8 9"] {
        let (mut gateways, [client, other]) =
            Gateways::atomic_of(1, ClusterVersion::NEWEST).with_clients();
        gateways.say(other, "SELECT 9");
        let pair = |number| format!("MSET x{number} old y {number}\r\nINCR y");
        let pairs = lines(0..10, pair);
        let replies: Vec<_> = (1..=10).map(|number| format!("+OK :{number}")).collect();
        for lead in 0..12 {
            gateways.ask_and_pass(other, command, lead);
            assert_eq!(gateways.say(client, &pairs), replies.join(" "), "{command}: {lead}");
        }
    }
}

#[test]
fn a_write_of_a_free_slot_waits_behind_one_that_has_met_a_hold() {
    for first in [
        "MSET x 1 h 1",
        "MSET h 1 x 1",
        "MULTI\r\nSET h 1\r\nSET x 1\r\nEXEC",
        "EVAL \"return redis.call('mset', 'h', 1, 'x', 1)\" 1 h",
    ] {
        let (mut gateways, client, _) = held();
        gateways.ask_and_pass(client, &format!("{first}\r\nINCR h"), 100);
        let heard = released(&mut gateways, client);
        assert!(heard.ends_with("+OK :2"), "{first}: {heard}");
    }
}

#[test]
fn a_read_of_a_free_slot_is_not_older_than_one_before_it_that_has_met_a_hold() {
    for first in ["GET x", "MGET {h}a x"] {
        let (mut gateways, client, other) = held();
        assert_eq!(gateways.say_briefly(client, &format!("{first}\r\nGET h")), "");
        assert_eq!(gateways.say_briefly(other, "SELECT 0\r\nSET h 1"), "+OK +OK");
        let heard = released(&mut gateways, client);
        assert!(heard.ends_with("$-1 $1 1"), "{first}: {heard}");
    }
}

#[test]
fn another_connection_goes_on_beside_one_that_has_met_a_hold() {
    let (mut gateways, client, other) = held();
    gateways.ask(client, "SET x 1\r\nINCR h");
    assert_eq!(gateways.say_briefly(other, "SELECT 0\r\nINCR h"), "+OK :1");
    assert_eq!(released(&mut gateways, client), "+OK :2");
}

/// Pipelines of 40 commands on the keys that `key` names.
fn pipelines(key: impl Fn(usize) -> String) -> [String; 7] {
    let script = "EVAL \"return redis.call('incr', ARGV[1])\" 1";
    [
        lines(0..40, |n| format!("SET {} 1", key(n))),
        lines(0..40, |n| format!("GET {}", key(n))),
        lines(0..20, |n| format!("INCR {}\r\nGET {}", key(n), key(n + 1))),
        lines(0..40, |n| format!("MSET {} 1 {} 2", key(n), key(n + 1))),
        lines(0..40, |n| format!("MGET {} {}", key(n), key(n + 1))),
        lines(0..40, |n| format!("MULTI\r\nINCR {}\r\nINCR {}\r\nEXEC", key(n), key(n + 1))),
        lines(0..40, |n| format!("{script} {} {}", key(n), key(n + 1))),
    ]
}

fn assert_costs_as_one_group(mut gateways: Gateways, work: &[String]) {
    let mut single = Gateways::atomic_of(1, ClusterVersion::NEWEST);
    let (client, _) = (gateways.connect(1), single.connect(1));
    for commands in work {
        // The first run opens sessions and registers scripts.
        assert_eq!(gateways.say(client, commands), single.say(client, commands), "{commands}");
        let (frames, replies) = gateways.count_frames(client, commands);
        assert_eq!((frames, replies), single.count_frames(client, commands), "{commands:?}");
        assert!(frames <= 4, "{frames} for {commands:?}");
    }
    for step in ["CLAIM", "HOLD", "TRY"] {
        assert!(!gateways.has_sent(&call_of(["CROSS", step])), "{step}");
    }
}

#[test]
fn the_owner_of_all_slots_works_as_the_only_group_does() {
    let mut work = pipelines(|n| format!("k{n}")).to_vec();
    let wide =
        ["KEYS k1", "DBSIZE", "SWAPDB 0 1", "FLUSHDB", "MULTI\r\nSET a 1\r\nFLUSHALL\r\nEXEC"];
    work.extend(wide.map(String::from));
    let reads = |n| format!("SELECT {n}\r\nDBSIZE\r\nGET a\r\nRANDOMKEY\r\nSCAN 0\r\nKEYS *");
    work.extend(["SET a 1".to_owned(), lines(0..16, reads)]);
    assert_costs_as_one_group(gathered(), &work);
}

#[test]
fn so_does_the_owner_of_all_keys_of_a_pipeline() {
    let gateways = Gateways::atomic(1);
    let is_owned = |key: &String| gateways.cluster.group_of(key) == GroupId(2);
    let keys: Vec<_> = (0..500).map(|n| format!("k{n}")).filter(is_owned).collect();
    assert_costs_as_one_group(gateways, &pipelines(|n| keys[n].clone()));
}

#[test]
fn a_write_waits_behind_one_whose_slot_has_left() {
    for first in [
        "MSET a 1 b 1",
        "MSET b 1 a 1",
        "MULTI\r\nSET a 1\r\nSET b 1\r\nEXEC",
        "EVAL \"return redis.call('mset', 'a', 1, 'b', 1)\" 1 a",
    ] {
        let (mut gateways, client) = deserted();
        let heard = gateways.say(client, &format!("SET c 1\r\n{first}\r\nINCR a\r\nINCR b"));
        assert!(heard.ends_with("+OK :2 :2"), "{first}: {heard}");
    }
}

/// A script is sent as a plain call, and the gateway makes a transaction of it only when its group lacks a key.
#[test]
fn a_script_that_strays_keeps_its_source_its_database_and_its_place() {
    let (mut gateways, client) = deserted();
    let code = "redis.call('incr', KEYS[1]) return redis.call('incr', ARGV[1])";
    let source = format!("{code} --{}", ".".repeat(99));
    let eval = |key| format!("EVAL \"{source}\" 1 a {key}");
    assert_eq!(gateways.say(client, "SELECT 2\r\nSET d x"), "+OK +OK");
    let heard = gateways.say(client, &["c", "b", "a", "b", "d"].map(eval).join("\r\n"));
    assert!(heard.starts_with(":1 :1 :4 :2 -ERR value is not an integer"), "{heard}");
    assert_eq!(gateways.say(client, "GET a\r\nSELECT 0\r\nMGET a b"), "$1 6 +OK *2 $1 0 $1 0");
}

#[test]
fn a_read_is_not_older_than_one_before_it_whose_slot_has_left() {
    let (mut gateways, client) = deserted();
    let other = gateways.connect(2);
    gateways.ask(client, "MGET c b\r\nGET a");
    gateways.lost = Some(b"HOLD");
    assert_eq!(gateways.hear(client), "");
    assert_eq!(gateways.say_briefly(other, "SET a 1"), "+OK");
    assert_eq!(released(&mut gateways, client), "*2 $-1 $1 0 $1 1");
}

#[test]
fn a_read_is_not_older_than_a_walk_through_the_slots_before_it() {
    for (command, lost, reply) in [
        ("DBSIZE", &b"COUNTSLOTS"[..], ":2"),
        ("KEYS b", b"SCANSLOTS", "*1 $1 b"),
        // The page ends before the slot of `b`.
        ("SCAN 0", b"SCANSLOTS", "*2 $4 3300 *0"),
    ] {
        let (mut gateways, client) = deserted();
        let other = gateways.connect(2);
        gateways.lost = Some(lost);
        gateways.ask(client, &format!("{command}\r\nGET a"));
        assert_eq!(gateways.hear(client), "");
        assert_eq!(gateways.say_briefly(other, "SET a 1"), "+OK");
        assert_eq!(released(&mut gateways, client), format!("{reply} $1 1"));
    }
}

#[test]
fn a_chain_that_stops_at_every_command_is_not_sent_whole_each_time() {
    let (mut gateways, client) = deserted();
    let replies = gateways.say(client, &lines(0..64, |n| format!("MSET a {n} b {n}")));
    assert_eq!(replies, ["+OK"; 64].join(" "));
    let sent = gateways.count_sent(b"LOCAL");
    assert!(sent < 64 * 11, "{sent}");
    assert_eq!(gateways.say(client, "MGET a b"), "*2 $2 63 $2 63");
}

#[test]
fn select_and_publish_do_not_cut_a_pipeline() {
    for mut gateways in [gathered(), Gateways::atomic(1)] {
        let (client, subscriber) = (gateways.connect(1), gateways.connect(2));
        gateways.say(subscriber, "SUBSCRIBE news");
        let step = |n| format!("SELECT {}\r\nSET k{n} {n}\r\nPUBLISH news {n}", n % 2);
        let (rounds, replies) = gateways.time(client, &lines(100..300, step));
        assert_eq!(replies, ["+OK +OK :1"; 200].join(" "));
        assert!(rounds < 100, "{rounds}");
        let messages = lines(100..300, |n| format!("*3 $7 message $4 news $3 {n}"));
        assert_eq!(gateways.heard(subscriber), messages.replace("\r\n", " "));
        assert_eq!(gateways.say(client, "DBSIZE\r\nGET k101\r\nGET k100"), ":100 $3 101 $-1");
    }
}

#[test]
fn a_message_waits_for_the_writes_before_it_even_if_its_client_leaves() {
    let (mut gateways, client, subscriber) = held();
    gateways.say_briefly(subscriber, "SUBSCRIBE news");
    gateways.say_briefly(client, "SET x 1\r\nSET h 1\r\nPUBLISH news 1");
    gateways.first.on_close(client);
    assert_eq!(gateways.hear(subscriber), "");
    assert_eq!(released(&mut gateways, subscriber), "*3 $7 message $4 news $1 1");
}

#[test]
fn a_blocked_client_goes_on_waiting_when_its_keys_part() {
    let mut gateways = gathered();
    let writer = gateways.connect(9);
    gateways.say(writer, "SELECT 3\r\nXADD {b}s 1-1 f old");
    let waits = [
        ("BLPOP a b 0", "*2 $1 b $1 x"),
        ("BLMOVE c {b}to LEFT LEFT 0", "$1 y"),
        ("XREAD BLOCK 0 STREAMS d {b}s $ $", "*1 *2 $4 {b}s *1 *2 $3 2-1 *2 $1 f $3 new"),
        ("BZPOPMIN e {b}z 2", "*-1"),
    ];
    let clients = [1, 2, 3, 4].map(|number| gateways.connect(number));
    for (client, (command, _)) in clients.into_iter().zip(waits) {
        gateways.ask(client, &format!("SELECT 3\r\n{command}\r\nPING"));
    }
    let (began, slot) = (gateways.cluster.now, Slot::of_key(b"b").number());
    gateways.pass(50);
    move_slots(&mut gateways, (slot, slot), GroupId(2));
    gateways.say(writer, "RPUSH b x\r\nRPUSH c y\r\nXADD {b}s 2-1 f new");
    for (client, (command, reply)) in clients.into_iter().zip(waits) {
        assert_eq!(gateways.heard(client), format!("+OK {reply} +PONG"), "{command}");
    }
    assert!(gateways.cluster.now.since(began).0 < 2_150_000, "the timeout has begun anew");
}

/// 0/0 has its sign bit set on x86-64, and clear on aarch64. `os.clock` shows what a script was charged.
#[test]
fn the_sign_of_nan_changes_no_charge() {
    let script = "local n, t = struct.unpack('>d', struct.pack('>BBHI4', ARGV[1], 248, 0, 0)), {} \
        for i = 1, 40 do t[i + 0.5] = t[n] or rawget(t, n) or pcall(next, t, n) end \
        for _, f in pairs(math) do pcall(f, n, n) end \
        for _, f in ipairs{tostring, cmsgpack.pack, cjson.encode, bit.tohex} do pcall(f, n) end \
        return tostring(os.clock())";
    let (mut gateways, client) = Gateways::new(1, true).with_client();
    let [positive, negative] = [127, 255].map(|byte| {
        gateways.exchange(client, format!("EVAL \"{script}\" 0 {byte}\r\n").as_bytes())
    });
    assert_eq!(positive, negative);
}
