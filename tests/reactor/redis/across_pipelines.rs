//! The order of pipelined commands on keys of several groups. `a`, `b` and `c` belong to three groups.

use sunstar::base::{ConnectionId, GroupId, Slot};

use crate::gateways::Gateways;

const TAKE: &[u8] = b"\x04\0\0\0TAKE";

/// Marks the frame that brings the write of `b`.
const LATE: &[u8] = b"late";
const WRITES: &str = "SET a 1\r\nSET b late\r\nSET c 1\r\nSET d 1\r\nSET e 1";

/// A client whose next pipeline is deferred from its first command on.
fn pipelining(gateways: &mut Gateways, number: u64) -> ConnectionId {
    let client = gateways.connect(number);
    gateways.say(client, "GET a\r\nGET b\r\nGET c");
    client
}

/// Starts one node and connects clients 1 to `N`, of which client `number` is set up by `pipelining`.
fn gateways_with_pipelining<const N: usize>(number: u64) -> (Gateways, [ConnectionId; N]) {
    let mut gateways = Gateways::atomic(1);
    let mut connect =
        |id| if id == number { pipelining(&mut gateways, id) } else { gateways.connect(id) };
    let clients = std::array::from_fn(|index| connect(index as u64 + 1));
    (gateways, clients)
}

pub(super) fn lines(numbers: std::ops::Range<usize>, line: impl Fn(usize) -> String) -> String {
    numbers.map(line).collect::<Vec<_>>().join("\r\n")
}

#[test]
fn a_command_waits_for_an_earlier_one_whose_slot_is_held() {
    for (is_ordered, seen) in [(false, "$1 1"), (true, "$-1")] {
        let cases = ["SET b 1\r\nSET c 1", "SET d 1\r\nSET e 1\r\nSET b 1\r\nSET c 1\r\nSET f 1"];
        for commands in cases {
            let mut gateways = Gateways::atomic(1);
            if !is_ordered {
                gateways.first.relax_pipeline_order();
            }
            let (holder, writer, reader) =
                (gateways.connect(1), pipelining(&mut gateways, 2), gateways.connect(3));
            gateways.lost = Some(b"\x03\0\0\0RUN");
            gateways.say_briefly(holder, "MSET a 0 b 0");
            gateways.say_briefly(writer, commands);
            gateways.pass(300);
            assert_eq!(gateways.say_briefly(reader, "GET c"), seen, "`b` is held: {commands}");
            gateways.settle_without_loss();
            assert_eq!(gateways.say(reader, "MGET b c"), "*2 $1 1 $1 1");
        }
    }
}

#[test]
fn whoever_has_seen_a_later_write_waits_for_the_earlier_one() {
    let (mut gateways, [writer, reader]) = gateways_with_pipelining(1);
    gateways.lost = Some(LATE);
    gateways.say_briefly(writer, WRITES);
    assert_eq!(gateways.say_briefly(reader, "GET c"), "$1 1");
    assert_eq!(gateways.say_briefly(reader, "GET b"), "");
    gateways.settle_without_loss();
    let (written, read) = (gateways.heard(writer), gateways.heard(reader));
    assert_eq!(written.contains("TRYAGAIN"), read == "$-1", "{written}; {read}");
}

#[test]
fn a_command_whose_lock_has_lapsed_does_not_run() {
    let (mut gateways, [writer, reader]) = gateways_with_pipelining(1);
    gateways.lost = Some(LATE);
    gateways.ask_and_pass(writer, WRITES, 2_200);
    assert_eq!(gateways.say_briefly(reader, "GET c\r\nGET b"), "$1 1 $-1");
    gateways.settle_without_loss();
    assert!(!gateways.heard(writer).starts_with("+OK +OK"));
    assert_eq!(gateways.say(reader, "GET b"), "$-1");
}

#[test]
fn the_locks_of_a_dead_gateway_lapse_and_leave_nothing() {
    let (mut gateways, [writer]) = gateways_with_pipelining(1);
    gateways.deaf_after = Some(TAKE);
    gateways.say_briefly(writer, WRITES);
    gateways.deaf_after = None;
    gateways.restart(false);
    let client = gateways.connect(2);
    assert_eq!(gateways.say_briefly(client, "MSET a 2 b 2"), "");
    assert_eq!(gateways.hear_all(client), "+OK");
    assert_eq!(gateways.say(client, "DBSIZE\r\nFLUSHALL\r\nDBSIZE"), ":2 +OK :0");
}

#[test]
fn a_locked_slot_stays_and_a_flush_waits() {
    let (mut gateways, [writer, other]) = gateways_with_pipelining(1);
    gateways.say(other, "SET b late");
    gateways.lost = Some(b"\x07\0\0\0RELEASE");
    gateways.say_briefly(writer, WRITES);
    let slot = Slot::of_key(b"b");
    let to = GroupId(gateways.cluster.map().group_of(slot).0 % 3 + 1);
    gateways.cluster.move_slot(slot, to);

    gateways.pass(500);
    assert!(!gateways.cluster.serves(to, slot));
    gateways.lost = None;
    gateways.pass(4_000);
    assert!(gateways.cluster.serves(to, slot));
    assert_eq!(gateways.say(other, "GET b\r\nFLUSHALL\r\nDBSIZE"), "$4 late +OK :0");
}

#[test]
fn reads_behind_one_that_has_found_a_new_value_are_repeated() {
    let (mut gateways, [holder, reader, writer]) = gateways_with_pipelining(2);
    gateways.lost = Some(b"\x03\0\0\0RUN");
    gateways.say_briefly(holder, "MSET a 0 b 0");
    // `c` is read at once, and `b` only after `c` has been written.
    assert_eq!(gateways.say_briefly(reader, "GET b\r\nGET c"), "");
    assert_eq!(gateways.say_briefly(writer, "SET c 1"), "+OK");
    gateways.settle_without_loss();
    assert_eq!(gateways.heard(reader), "$1 0 $1 1");
}

#[test]
fn long_pipelines_take_a_few_rounds() {
    let (mut gateways, [client]) = gateways_with_pipelining(1);
    let (round, _) = gateways.time(client, "SET a 1\r\nSET b 1");
    let script = "EVAL \"return redis.call('incr', KEYS[1])\" 1";
    for _ in 0..20 {
        gateways.say(client, &format!("{script} s"));
    }
    for (line, reply) in [
        ("SET k# 1", "+OK"),
        ("GET k#", "$1 1"),
        ("LLEN k#", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("INCR k#\r\nGET k#", ":2 $1 2"),
        (&format!("{script} k#"), ":3"),
        ("MULTI\r\nINCR k#\r\nEXEC", "+OK +QUEUED *1 :4"),
    ] {
        let commands = lines(0..200, |number| line.replace('#', &number.to_string()));
        let (took, replies) = gateways.time(client, &commands);
        assert_eq!(replies, [reply; 200].join(" "));
        assert!(took <= 10 * round, "{line}: {took} ms, and {round} for two commands");
    }
}

#[test]
fn short_pipelines_reads_and_single_slots_lock_nothing() {
    let (mut gateways, [client]) = gateways_with_pipelining(1);
    gateways.say(client, "HSET a f v\r\nRPUSH b x\r\nGET c");
    gateways.say(client, &lines(0..100, |number| format!("GET k{number}")));
    gateways.say(client, &lines(0..100, |number| format!("SET {{a}}{number} 1")));
    assert!(!gateways.has_sent(TAKE));
}

#[test]
fn pipelines_that_share_a_lock_have_one_order_in_all_groups() {
    let mut gateways = Gateways::atomic(1);
    let clients: Vec<_> = (1..=6).map(|number| pipelining(&mut gateways, number)).collect();
    for (number, &client) in clients.iter().enumerate() {
        let keys = if number % 2 == 0 { ["a", "b", "c", "d"] } else { ["d", "c", "b", "a"] };
        let command =
            |key| if number < 4 { format!("APPEND {key} {number}") } else { format!("GET {key}") };
        gateways.ask(client, &format!("{}\r\nINCR own{number}", keys.map(command).join("\r\n")));
    }
    gateways.settle();
    for &reader in &clients[4..] {
        let heard = gateways.heard(reader);
        let words: Vec<_> = heard.split(' ').filter(|word| !word.starts_with(['$', ':'])).collect();
        assert!(words.len() == 4 && words.iter().all(|word| *word == words[0]), "{heard}");
    }
}

#[test]
fn a_group_that_does_not_answer_costs_a_pipeline_one_wait() {
    let (mut gateways, [client, other]) = gateways_with_pipelining(1);
    gateways.lost = Some(LATE);
    let commands = lines(0..30, |number| format!("SET {{b}}{number} late\r\nSET {{c}}{number} 1"));
    gateways.ask_and_pass(client, &format!("{commands}\r\nSET {{b}} late\r\nSET a 1"), 500);
    assert_eq!(gateways.say_briefly(other, "SET c 1"), "+OK");
    assert!(gateways.hear_after(client, 12_000).ends_with("+OK"));
}

#[test]
fn a_script_that_uses_other_slots_of_its_group_is_not_confined_by_a_lock() {
    let (mut gateways, client) = Gateways::atomic(1).with_client();
    let group_of = |key: &str| gateways.cluster.group_of(key);
    let near =
        (0..100).map(|number| format!("k{number}")).find(|key| group_of(key) == group_of("a"));
    let script = format!("EVAL \"return redis.call('incr', '{}')\" 1 a", near.unwrap());
    for run in 1..=40 {
        let replies = gateways
            .say(client, &format!("GET b\r\nGET c\r\nSET d 1\r\n{script}\r\nSET e 1\r\nSET f 1"));
        assert_eq!(replies, format!("$-1 $-1 +OK :{run} +OK +OK"));
    }
}

#[test]
fn two_gateways_lock_different_keys_of_a_slot_but_not_the_same_key() {
    let mut gateways = Gateways::atomic(1);
    let mut try_lock = |keys: &str, is_left: bool| {
        gateways.restart(false);
        let client = gateways.connect(1);
        gateways.say(client, "GET x\r\nGET z\r\nGET w");
        gateways.deaf_after = is_left.then_some(TAKE);
        let commands: Vec<_> = keys.split(' ').map(|key| format!("INCR {key}")).collect();
        let replies = gateways.say_briefly(client, &commands.join("\r\n"));
        gateways.deaf_after = None;
        replies
    };
    try_lock("a b c d", true);
    assert_eq!(try_lock("{a}1 {b}1 {c}1 {d}1", false), ":1 :1 :1 :1");
    assert_eq!(try_lock("{a}1 {b}1 c {d}1", false), ":2 :2");
    try_lock("e f g {d}2", true);
    assert_eq!(try_lock("{a}1 {b}1 {c}1 {d}3", false), ":3 :3 :2 :1");
}

#[test]
fn a_survey_waits_for_a_pipeline_that_has_begun_to_take_effect() {
    for survey in ["DBSIZE", "KEYS *", "SCAN 0 COUNT 100"] {
        let (mut gateways, [writer, reader]) = gateways_with_pipelining(1);
        gateways.lost = Some(LATE);
        gateways.say_briefly(writer, WRITES);
        assert_eq!(gateways.say_briefly(reader, survey), "");
        gateways.settle_without_loss();
        assert_ne!(gateways.heard(reader), "");
    }
}

#[test]
fn a_reply_to_a_read_does_not_wait_for_later_ones_and_counts_once() {
    let (mut gateways, [holder, reader, writer]) = gateways_with_pipelining(2);
    gateways.lost = Some(b"\x03\0\0\0RUN");
    gateways.say_briefly(holder, "MSET a 0 b 0");
    let before = gateways.first.totals();
    assert_eq!(gateways.say_briefly(reader, "GET x\r\nGET b\r\nGET c"), "$-1");
    gateways.say_briefly(writer, "SET c 1");
    gateways.settle_without_loss();
    let after = gateways.first.totals();
    assert_eq!((after.hits - before.hits, after.misses - before.misses), (2, 1));
}

/// The simulator lowers the piece size in the middle of a run.
#[test]
fn a_deferred_command_does_not_become_a_long_one_that_others_overtake() {
    let (mut gateways, [client]) = gateways_with_pipelining(1);
    gateways.ask(client, &format!("SET a 1\r\nAPPEND b {}\r\nAPPEND b y", "x".repeat(300)));
    gateways.first.set_piece_limits(200, 64);
    assert_eq!(gateways.hear_all(client), "+OK :300 :301");
}
