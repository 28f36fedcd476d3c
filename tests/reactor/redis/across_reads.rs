//! Reads that take many calls: of all keys, or of very many. `a`, `b` and `c` belong to three groups.

use sunstar::base::ClusterVersion;

use crate::front_door::Door;

/// Runs `read` against each step of renaming `a` to `b`, and back.
fn check_renames(door: &mut Door, read: &str, expected: &[&str]) {
    let (reader, writer) = (door.connect(8), door.connect(9));
    for lead in 0..8 {
        for reads_first in [false, true] {
            for rename in ["RENAME a b", "RENAME b a"] {
                let mut both = [(writer, rename), (reader, read)];
                both.rotate_left(reads_first.into());
                door.ask_and_pass(both[0].0, both[0].1, lead);
                door.ask(both[1].0, both[1].1);
                let heard = door.hear_all(reader);
                assert!(expected.contains(&&heard[..]), "{both:?}, {lead} ms apart: {heard}");
                assert_eq!(door.heard(writer), "+OK");
            }
        }
    }
}

#[test]
fn a_key_that_changes_groups_is_seen_once() {
    for (read, expected) in [("KEYS *", &["*1 $1 a", "*1 $1 b"][..]), ("DBSIZE", &[":1"])] {
        let (mut door, _) = Door::atomic(1).with_setup("SET a 1");
        check_renames(&mut door, read, expected);
    }
}

#[test]
fn so_is_one_that_is_renamed_between_two_steps_in_one_group() {
    let (mut door, client) = Door::atomic_of(1, ClusterVersion::NEWEST).with_client();
    let setup = "SET a 1\r\nEVAL \"for i = 1, 21000 do redis.call('set', '{c}' .. i, 1) end\" 1 c";
    door.say(client, setup);
    check_renames(&mut door, "KEYS ?", &["*1 $1 a", "*1 $1 b"]);
    assert_eq!(door.gateway.cross_group_totals().committed, 0);
}

#[test]
fn keys_that_only_change_their_values_are_counted_without_a_hold() {
    let (mut door, [reader, writer]) = Door::atomic(1).with_clients();
    door.say(writer, "SET a 0");
    door.ask(reader, "DBSIZE");
    for _ in 0..30 {
        door.ask_and_pass(writer, "INCR a", 1);
    }
    assert_eq!(door.hear_all(reader), ":1");
    assert_eq!(door.gateway.cross_group_totals().committed, 0);
}

#[test]
fn commands_that_are_longer_than_a_call_are_answered() {
    let scattered: Vec<_> = (0..200).map(|number| format!("visitor:{number}")).collect();
    let tagged = scattered.iter().map(|key| format!("{{a}}{key}")).collect();
    for (keys, holds) in [(scattered, false), (tagged, true)] {
        let mut door = Door::atomic(1);
        door.gateway.set_chunk_limits(400, 256);
        let (client, keys) = (door.connect(1), keys.join(" "));
        let reads =
            format!("SET b 1\r\nMGET {keys} b\r\nEXISTS b {keys} b\r\nTOUCH {keys} b\r\nGET b");
        let expected = format!("+OK *201{} $1 1 :2 :1 $1 1", " $-1".repeat(200));
        assert_eq!(door.say(client, &reads), expected);
        assert_eq!(door.gateway.cross_group_totals().committed > 0, holds);
        let others = format!(
            "SADD c x\r\nSUNION {keys} c\r\nSINTER c {keys}\r\nWATCH {keys} b\r\nMULTI\r\nINCR b\r\nEXEC\r\n\
             DEL {keys} b c\r\nGET b"
        );
        assert_eq!(door.say(client, &others), ":1 *1 $1 x *0 +OK +OK +QUEUED *1 :2 :2 $-1");
    }
}
