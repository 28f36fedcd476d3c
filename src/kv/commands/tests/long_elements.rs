//! Tests of elements larger than 1 MiB, and of the work charged for long values.

use sunstar_base::limits::VALUE_MAX;
use sunstar_rdb::payload;

use super::*;
use crate::{Limits, SlotState, TimeSliceResult};

impl TestHost {
    /// Like [`Self::assert_replies`], but expands the words `A` and `B` to long strings, in commands and replies.
    fn assert_long_replies(&mut self, lines: &str) {
        let [a, b] = ["a", "b"].map(|letter| letter.repeat(VALUE_MAX + 1));
        let expand = |word| match word {
            "A" => &a,
            "B" => &b,
            word => word,
        };
        for (words, expected) in lines.lines().filter_map(|line| line.trim().split_once(" => ")) {
            let reply = self.call(&words.split(' ').map(expand).collect::<Vec<_>>());
            assert!(reply.split(' ').eq(expected.split(' ').map(expand)), "{words}: {reply:.99}");
        }
        self.check_invariants();
    }
}

#[test]
fn long_elements_of_every_type_move_and_are_backed_up() {
    let (mut source, (mut target, import_id)) = (TestHost::new(), TestHost::with_import_started());
    source.assert_long_replies(
        "RPUSH {t}l A x => :2
         LINSERT {t}l AFTER A y => :3
         SADD {t}s A m A => :2
         ZADD {t}z 1 A 1 a 1 m => :3
         HSET {t}h f v g B => :2
         XADD {t}x 1-1 f A => $3 1-1",
    );
    let earlier = source.export();
    assert!(target.import_slot_pieces(earlier.all_pieces(import_id)) < 5 * VALUE_MAX + 10_000);
    source.assert_long_replies(
        "LPUSH {t}l first => :4
         SREM {t}s A => :1
         ZINCRBY {t}z 0 m => ,1
         HSET {t}h f A => :0
         HDEL {t}h g => :1
         XADD {t}x 1-2 f v => $3 1-2",
    );
    let SlotState::Arriving(state) = target.machine.slot_state(slot()) else { panic!() };
    let round = source.export().changes_since(&earlier, import_id, state.next);
    assert!(target.import_slot_pieces(round) < 2 * VALUE_MAX + 10_000, "a member and a value");
    target.machine.force_serve_slot(slot());
    for mut host in [source.clone_via_snapshot(), source.restored_from_backup(), target] {
        host.assert_long_replies(
            "LRANGE {t}l 0 -1 => *4 $5 first $1048577 A $1 y $1 x
             SMEMBERS {t}s => ~1 $1 m
             ZRANK {t}z A => :1
             HGET {t}h f => $1048577 A
             XRANGE {t}x 1-1 1-1 => *1 *2 $3 1-1 *2 $1 f $1048577 A",
        );
    }
}

#[test]
fn snapshot_keeps_a_partly_imported_long_element() {
    let (mut source, (mut target, import_id)) = (TestHost::new(), TestHost::with_import_started());
    source.assert_long_replies("RPUSH {t}l A => :1");
    target.import_slot_pieces(source.export().all_pieces(import_id));
    target.machine.force_serve_slot(slot());
    target.assert_long_replies("LPOP {t}l => $1048577 A\nEXISTS {t}l => :0");
}

#[test]
fn long_elements_are_put_back_when_a_call_is_undone() {
    let mut host = TestHost::new();
    host.assert_long_replies("HSET {t}h A 1 f B => :2");
    let (before, long) = (host.export().content_hash(), "a".repeat(VALUE_MAX + 1));
    let changes = [call_of(["HDEL", "{t}h", &long]), call_of(["HSET", "{t}h", "f", &long])];
    let too_long = call_of(["SETRANGE", "{t}s", "536870912", "x"]);
    let reply = host.call(&[&b"EXEC"[..], b"0", &changes[0], &changes[1], &too_long]);
    assert!(reply.starts_with("-EXECABORT"), "{reply}");
    assert_eq!(host.export().content_hash(), before);
    host.assert_long_replies("HGET {t}h f => $1048577 B\nHGET {t}h A => $1 1");
}

#[test]
fn long_values_survive_dump_and_restore_from_version_4_on() {
    let mut host = TestHost::new();
    host.assert_long_replies("SET {t}s A => +OK\nRPUSH {t}l A => :1\nXADD {t}x 1-1 f A => $3 1-1");
    for key in ["{t}s", "{t}l", "{t}x"] {
        let (_, reply) = host.machine.run_read(slot(), &call_of(["DUMP", key])).unwrap();
        let dumped = reply[..reply.len() - 2].splitn(2, |&byte| byte == b'\n').nth(1).unwrap();
        assert!(key != "{t}s" || dumped == payload::dump_string(&vec![b'a'; VALUE_MAX + 1]));
        let restore = call_of([&b"RESTORE"[..], b"{t}copy", b"0", dumped, b"REPLACE"]);
        let restore = call_op(&restore);
        let mut old = TestHost::at_version(ClusterVersion::THIRD);
        assert_eq!(old.apply(restore).status, Status::ValueTooLarge);
        assert_eq!(host.apply(restore).status, Status::Ok);
        assert!(host.machine.run_read(slot(), &call_of(["DUMP", "{t}copy"])).unwrap().1 == reply);
    }
}

#[test]
fn long_result_is_rejected_without_enough_memory() {
    let mut host = TestHost::with_limits(Limits { undo_headroom_max: 1 << 10, ..Limits::STANDARD });
    host.assert_long_replies("SETBIT {t}b 4294967295 1 => :0");
    let dumped = payload::dump_string(&vec![7; 40 << 20]);
    let restore = call_of([&b"RESTORE"[..], b"{t}c", b"0", &dumped]);
    for call in [call_of(["BITOP", "NOT", "{t}c", "{t}b"]), restore] {
        host.begin_entry_with_limit(|used| used);
        assert_eq!(host.apply_in_entry(None, call_op(&call)).status, Status::MemoryFull);
        assert!(sunstar_meter::used() < 3_000_000, "it is refused before it is made");
    }
}

#[test]
fn scanning_a_long_string_yields_between_time_slices() {
    let mut host = TestHost::with_limits(Limits { time_slice_work: 10_000, ..Limits::STANDARD });
    host.send("SETBIT {t}b 16777215 1");
    for words in ["BITCOUNT {t}b", "BITPOS {t}b 1", "DUMP {t}b"] {
        host.machine.begin_time_slice();
        let call = encode(words);
        let (mut progress, mut slices) =
            (host.machine.read_in_time_slices(move |it| it.run_read(slot(), &call)), 1);
        while let TimeSliceResult::Suspended(rest) = progress {
            host.machine.begin_time_slice();
            (progress, slices) = (rest.resume(&mut host.machine), slices + 1);
        }
        assert!(slices > 20, "{words}: {slices}");
    }
}
