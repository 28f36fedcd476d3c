//! Reads that take many calls: of all keys, or of very many. `a`, `b` and `c` belong to three groups.

use sunstar::base::ClusterVersion;

use crate::gateways::Gateways;

/// Runs `read` against each step of renaming `a` to `b`, and back.
fn check_renames(gateways: &mut Gateways, read: &str, expected: &[&str]) {
    let (reader, writer) = (gateways.connect(8), gateways.connect(9));
    for lead in 0..8 {
        for reads_first in [false, true] {
            for rename in ["RENAME a b", "RENAME b a"] {
                let mut both = [(writer, rename), (reader, read)];
                both.rotate_left(reads_first.into());
                gateways.ask_and_pass(both[0].0, both[0].1, lead);
                gateways.ask(both[1].0, both[1].1);
                let heard = gateways.hear_all(reader);
                assert!(expected.contains(&&heard[..]), "{both:?}, {lead} ms apart: {heard}");
                assert_eq!(gateways.heard(writer), "+OK");
            }
        }
    }
}

#[test]
fn a_key_that_changes_groups_is_seen_once() {
    for (read, expected) in [("KEYS *", &["*1 $1 a", "*1 $1 b"][..]), ("DBSIZE", &[":1"])] {
        let (mut gateways, _) = Gateways::atomic(1).with_setup("SET a 1");
        check_renames(&mut gateways, read, expected);
    }
}

#[test]
fn so_is_one_that_is_renamed_between_two_steps_in_one_group() {
    let (mut gateways, client) = Gateways::atomic_of(1, ClusterVersion::NEWEST).with_client();
    let setup = "SET a 1\r\nEVAL \"for i = 1, 21000 do redis.call('set', '{c}' .. i, 1) end\" 1 c";
    gateways.say(client, setup);
    check_renames(&mut gateways, "KEYS ?", &["*1 $1 a", "*1 $1 b"]);
    assert_eq!(gateways.first.cross_group_totals().committed, 0);
}

#[test]
fn keys_that_only_change_their_values_are_counted_without_a_hold() {
    let (mut gateways, [reader, writer]) = Gateways::atomic(1).with_clients();
    gateways.say(writer, "SET a 0");
    gateways.ask(reader, "DBSIZE");
    for _ in 0..30 {
        gateways.ask_and_pass(writer, "INCR a", 1);
    }
    assert_eq!(gateways.hear_all(reader), ":1");
    assert_eq!(gateways.first.cross_group_totals().committed, 0);
}

#[test]
fn commands_that_are_longer_than_a_call_are_answered() {
    let scattered: Vec<_> = (0..200).map(|number| format!("visitor:{number}")).collect();
    let tagged = scattered.iter().map(|key| format!("{{a}}{key}")).collect();
    for (keys, holds) in [(scattered, false), (tagged, true)] {
        let mut gateways = Gateways::atomic(1);
        gateways.first.set_piece_limits(400, 256);
        let (client, keys) = (gateways.connect(1), keys.join(" "));
        let reads =
            format!("SET b 1\r\nMGET {keys} b\r\nEXISTS b {keys} b\r\nTOUCH {keys} b\r\nGET b");
        let expected = format!("+OK *201{} $1 1 :2 :1 $1 1", " $-1".repeat(200));
        assert_eq!(gateways.say(client, &reads), expected);
        assert_eq!(gateways.first.cross_group_totals().committed > 0, holds);
        let others = format!(
            "SADD c x\r\nSUNION {keys} c\r\nSINTER c {keys}\r\nWATCH {keys} b\r\nMULTI\r\nINCR b\r\nEXEC\r\n\
             DEL {keys} b c\r\nGET b"
        );
        assert_eq!(gateways.say(client, &others), ":1 *1 $1 x *0 +OK +OK +QUEUED *1 :2 :2 $-1");
    }
}
