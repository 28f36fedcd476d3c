//! Tests of multi-slot calls during and after slot migrations.

use sunstar_base::limits::KEY_MAX;
use sunstar_base::scope::SLOT_ELSEWHERE;

use super::*;
use crate::SlotContent;

#[test]
fn multi_slot_call_has_no_effect_if_a_slot_has_migrated() {
    let mut host = TestHost::new();
    host.assert_replies("ACROSS MSET a 1 b 1 => +OK");
    assert!(host.send("BLOCK START 1 ACROSS BLPOP {t} {b}l 0").starts_with("+WAITING"));
    host.machine.freeze_slot(Slot::of_key(b"b")).unwrap();
    let frozen = host.machine.tables().slot_content_hash(Slot::of_key(b"b"));
    let (calls, refused) =
        (["a", "b"].map(|key| call_of(["INCR", key])), format!("-{SLOT_ELSEWHERE}"));
    assert_eq!(host.call(&[&b"ACROSS"[..], b"EXEC", b"0", &calls[0], &calls[1]]), refused);
    for call in ["ACROSS DEL a b", "ACROSS SWAPSLOTS 0 1", "BLOCK RENEW 1 ACROSS BLPOP {t} {b}l 0"]
    {
        assert_eq!(host.send(call), refused);
    }
    host.assert_replies("ACROSS GET a => $1 1");
    assert_eq!(host.machine.tables().slot_content_hash(Slot::of_key(b"b")), frozen);
}

#[test]
fn ttl_is_preserved_between_slots_with_different_clocks() {
    let mut host = TestHost::new();
    host.machine.tables_mut().set_clock_offset(Slot::of_key(b"b"), 60_000);
    host.assert_replies(
        "ACROSS SET a 1 PX 500 => +OK\nACROSS RENAME a b => +OK\nACROSS PTTL b => :500",
    );
}

#[test]
fn the_longest_key_keeps_its_database_in_snapshots_and_pieces() {
    let (mut host, key) = (TestHost::new(), format!("{:x<KEY_MAX$}", "{t}"));
    host.send(&format!("IN 15 SET {key} 1 EX 9"));
    host.send("SWAPSLOTS 15 4");
    let (host, mut sizes) = (host.clone_via_snapshot(), Default::default());
    host.machine.add_database_sizes(&mut sizes);
    assert_eq!((sizes[4], sizes[15]), ((1, 1), (0, 0)));
    let (mut content, export) = (SlotContent::new(slot()), host.export());
    content.apply(&export.all_pieces(Index::ZERO).next_piece(1 << 20).unwrap()).unwrap();
    assert!(content.strings(4).eq([(key.as_bytes(), b"1".into(), 10_000)]));
}
