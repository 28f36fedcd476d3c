//! Tests of streams in the state machine. `tests/system/types/streams.py` compares replies and payloads with Redis'.

use super::*;

#[test]
fn ids_only_rise_even_after_the_last_entry_is_gone() {
    let mut host = TestHost::new();
    host.assert_replies(
        "XADD {t}s NOMKSTREAM * a 1 => _
         XADD {t}s * a 1 => $6 1000-0
         XADD {t}s * a 2 => $6 1000-1
         XADD {t}s MAXLEN 2 2000-* a 3 => $6 2000-0
         XRANGE {t}s - 1000 => *1 *2 $6 1000-1 *2 $1 a $1 2
         XREVRANGE {t}s + (1000-1 => *1 *2 $6 2000-0 *2 $1 a $1 3
         XDEL {t}s 0 2000 2000 => :1
         XTRIM {t}s MINID 5000 => :1",
    );
    host.clone_via_snapshot().assert_replies(
        "TYPE {t}s => +stream
         XLEN {t}s => :0
         XSETID {t}s 1999 => -ERR The ID specified in XSETID is smaller than current max_deleted_entry_id
         XADD {t}s * a 4 => $6 2000-1",
    );
}

#[test]
fn approximate_trimming_removes_whole_blocks() {
    let mut host = TestHost::new();
    for _ in 0..350 {
        host.send("XADD {t}s * a 1");
    }
    host.assert_replies(
        "XTRIM {t}s MAXLEN ~ 251 => :0
         XTRIM {t}s MAXLEN ~ 0 LIMIT 199 => :100
         XTRIM {t}s MAXLEN ~ 1 => :200
         XTRIM {t}s MAXLEN ~ 0 => :50",
    );
}

/// The expected trim counts for cluster version 5 match Redis.
#[test]
fn trim_blocks_are_aligned_and_shrink_for_large_entries() {
    let cases = [(ClusterVersion::FOURTH, [":0", ":0"]), (ClusterVersion::FIFTH, [":70", ":16"])];
    for (version, counts) in cases {
        let mut host = TestHost::at_version(version);
        for _ in 0..120 {
            host.send("XADD {t}s * a 1");
            host.call(&["XADD", "{t}large", "*", "a", &"x".repeat(1_000)]);
        }
        host.send("XTRIM {t}s MAXLEN 90");
        let trimmed =
            [host.send("XTRIM {t}s MAXLEN ~ 5"), host.send("XTRIM {t}large MAXLEN ~ 101")];
        assert_eq!(trimmed, counts);
    }
}

#[test]
fn every_reader_gets_what_was_added_since_it_began_to_wait() {
    let (mut host, read) = (TestHost::new(), "XREAD BLOCK 0 STREAMS {t}none {t}s $ $");
    host.send("XADD {t}s 1 a old");
    for id in 0..3 {
        assert!(host.send(&format!("BLOCK START {id} {read}")).starts_with("+WAITING"));
    }
    host.machine.suspend_waiter(slot(), b"0");
    let mut host = host.clone_via_snapshot();
    host.send("XADD {t}s 2 a new");
    assert_eq!(host.machine.take_wakeups().len(), 2);
    for id in 0..3 {
        let reply = host.send(&format!("BLOCK RENEW {id} {read}"));
        assert_eq!(reply, "%+1 $4 {t}s *1 *2 $3 2-0 *2 $1 a $3 new");
    }
    assert_eq!(host.send(read), "*-1");
}

#[test]
fn xread_truncates_the_reply_for_a_reader_far_behind() {
    let mut host = TestHost::new();
    for _ in 0..3 {
        host.call(&["XADD", "{t}s", "*", "a", &"x".repeat(900_000)]);
    }
    assert!(host.send("XREAD STREAMS {t}s 0").starts_with("%+1 $4 {t}s *1 *2 $6 1000-0 "));
    assert!(host.send("XRANGE {t}s - +").starts_with("-ERR the reply would exceed"));
}

#[test]
fn entries_and_the_last_id_survive_dump_and_restore() {
    let mut host = TestHost::new();
    for number in 1..200 {
        let (id, value) = (format!("{}-{}", number << 33, 200 - number), "x".repeat(number));
        host.call(&["XADD", "{t}s", &id, ["a", "b"][number % 2], &value]);
    }
    host.send("XSETID {t}s 9999999999999-7");
    assert_eq!(host.call(&[&b"RESTORE"[..], b"{t}copy", b"0", &host.dump("{t}s")]), "+OK");
    assert_eq!(host.send("XRANGE {t}copy - +"), host.send("XRANGE {t}s - +"));
    assert_eq!(host.send("XADD {t}copy * a 1"), "$15 9999999999999-8");
}
