//! Consumer groups, through a gateway.

use sunstar::base::{GroupId, Slot};

use super::rivals::owner;
use crate::gateways::Gateways;

const CREATE: &str = "XGROUP CREATE {t}s g 0 MKSTREAM";
const READ: &str = "XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS {t}s >";

fn delivery(id: u8) -> String {
    format!("*1 *2 $4 {{t}}s *1 *2 $3 {id}-0 *2 $1 f $1 v")
}

#[test]
fn neither_a_failover_nor_a_move_forgets_a_delivery() {
    let (mut gateways, slot) = (Gateways::new(3, true), Slot::of_key(b"t"));
    let (client, producer) = (gateways.connect(1), gateways.connect(2));
    gateways.say(client, &format!("{CREATE}\r\nXADD {{t}}s 1 f v\r\nXADD {{t}}s 2 f v"));
    assert_eq!(
        [gateways.say(client, READ), gateways.say(client, READ)],
        [delivery(1), delivery(2)]
    );
    assert_eq!(gateways.say(client, "XACK {t}s g 1"), ":1");
    gateways.crash_leader_of(slot);
    assert_eq!(gateways.say(client, "XREADGROUP GROUP g c STREAMS {t}s 0"), delivery(2));
    assert_eq!(gateways.say_briefly(client, READ), "");
    gateways.cluster.move_slot(slot, GroupId(1));
    gateways.pass(2_500);
    assert_eq!(owner(&gateways, "t"), GroupId(1));
    gateways.say(producer, "XADD {t}s 3 f v");
    assert_eq!(gateways.heard(client), delivery(3));
    gateways.script(client, "XPENDING {t}s g => *4 :2 $3 2-0 $3 3-0 *1 *2 $1 c $1 2");
}

#[test]
fn a_waiter_hears_at_once_that_its_stream_or_group_is_gone() {
    let (mut gateways, [waiter, other]) = Gateways::new(1, true).with_clients();
    for (command, error) in [
        ("DEL {t}s", "-NOGROUP"),
        ("PEXPIRE {t}s 5", "-NOGROUP"),
        ("RENAME {t}s {t}other", "-NOGROUP"),
        ("FLUSHALL", "-NOGROUP"),
        ("XGROUP DESTROY {t}s g", "-NOGROUP"),
        ("SET {t}s text", "-WRONGTYPE"),
    ] {
        gateways.say(other, CREATE);
        assert_eq!(gateways.say_briefly(waiter, READ), "");
        gateways.ask(other, command);
        assert!(gateways.hear(waiter).starts_with(error), "{command}");
    }
}

#[test]
fn subcommands_run_in_transactions_scripts_and_once() {
    let (mut gateways, client) = Gateways::new(1, false).with_client();
    let session = gateways.open_session(client);
    let twice = |gateways: &mut Gateways, sequence: u8, command: &str| {
        [(); 2]
            .map(|()| gateways.say(client, &format!("ONCE {{t}} {session} {sequence} {command}")))
    };
    assert_eq!(twice(&mut gateways, 1, CREATE), ["+OK"; 2]);
    gateways.say(client, "XADD {t}s 1 f v\r\nXADD {t}s 2 f v");
    assert_eq!(twice(&mut gateways, 2, READ), [delivery(1), delivery(1)]);
    let script = "EVAL_RO \"return redis.call('xinfo', 'groups', KEYS[1])[1][6]\" 1 {t}s => :1
         EVAL_RO \"return redis.pcall('xgroup', 'destroy', KEYS[1], 'g')\" 1 {t}s => -ERR Write commands are not allowed from read-only scripts.
         XGROUP DESTROY {t}s => -ERR wrong number of arguments for 'xgroup|destroy' command
         MULTI => +OK
         xgroup delconsumer {t}s g c => +QUEUED
         XINFO CONSUMERS {t}s g => +QUEUED
         EXEC => *2 :1 *0";
    gateways.script(client, script);
    assert!(gateways.say(client, "XINFO HELP").contains("CONSUMERS <key>"));
}

/// `a`, `b` and `c` belong to three groups.
#[test]
fn streams_of_several_groups_deliver_together_or_not_at_all() {
    let (mut gateways, client) = Gateways::atomic(1).with_client();
    for key in ["a", "b"] {
        let setup = format!("XADD {key} 1 f v\r\nXADD {key} 2 f v\r\nXGROUP CREATE {key} g 0");
        gateways.say(client, &setup);
    }
    let script = "XREADGROUP GROUP g c STREAMS a b c > > > => -NOGROUP No such key 'c' or consumer group 'g' in XREADGROUP with GROUP option
         XREADGROUP GROUP g c STREAMS a b > x => -ERR Invalid stream ID specified as stream command argument
         XREADGROUP GROUP g c COUNT 1 STREAMS a b > > => *2 *2 $1 a *1 *2 $3 1-0 *2 $1 f $1 v *2 $1 b *1 *2 $3 1-0 *2 $1 f $1 v
         XACK a g 1 2 => :1";
    gateways.script(client, script);
    assert!(!gateways.has_sent(b"DUMP"));
    gateways.script(client, "RENAME b c => +OK\nXACK c g 1 2 => :1");
}

#[test]
fn each_stream_gives_as_many_entries_as_were_asked_for() {
    let (mut gateways, client) = Gateways::new(1, false).with_client();
    let fill = "EVAL \"for i = 1, 4 do redis.call('xadd', KEYS[1], i, 'f', ('x'):rep(3e5)) end\" 1 {t}long";
    gateways.say(client, &format!("{fill}\r\nXADD {{t}}s 1 f v\r\nXADD {{t}}s 2 f v"));
    let reply = gateways.say(client, "XREAD COUNT 3 STREAMS {t}long {t}s 0 +");
    assert_eq!(reply.matches('x').count(), 900_000);
    assert!(reply.ends_with(&delivery(2)[3..]));
}

/// A dump of Redis 6: the entries 1-0, 2-0 and 3-0, and a group that has been given those up to `last`.
fn old_stream(last: u8) -> Vec<u8> {
    let head = b"\x0f\x01\x10\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\x33\x33\0\0\0\x14\0\x03\x01\0\x01\x01\x01\x81f\x02\0\x01";
    let entry = |ms| [2, 1, ms, 1, 0, 1, 0x81, b'v', 2, 4, 1];
    let tail = [0xff, 3, 3, 0, 1, 1, b'g', last, 0, 0, 0, 9, 0];
    let mut payload = [&head[..], &entry(0), &entry(1), &entry(2), &tail].concat();
    let step = |crc: u64, _| crc >> 1 ^ (0x95ac_9329_ac4b_c9b5 * (crc & 1));
    let checksum = payload.iter().fold(0, |crc, &byte| (0..8).fold(crc ^ u64::from(byte), step));
    payload.extend(checksum.to_le_bytes());
    payload
}

#[test]
fn a_dump_without_counters_gets_the_counts_that_redis_works_out() {
    let group_after = |gateways: &mut Gateways, last| {
        let (client, payload) = (gateways.connect(u64::from(last) + 1), old_stream(last));
        let head =
            format!("*4\r\n$7\r\nRESTORE\r\n$1\r\n{last}\r\n$1\r\n0\r\n${}\r\n", payload.len());
        let reply = gateways.exchange(client, &[head.as_bytes(), &payload, b"\r\n"].concat());
        assert_eq!(reply, b"+OK\r\n");
        let info = gateways.say(client, &format!("XINFO GROUPS {last}"));
        info.split_once("entries-read ").expect(&info).1.replace(" $3 lag", "")
    };
    let mut gateways = Gateways::new(1, true);
    let counts = [0, 1, 2, 3, 4].map(|last| group_after(&mut gateways, last));
    assert_eq!(counts, [":0 :3", ":1 :2", "$-1 $-1", ":3 :0", "$-1 $-1"]);
}
