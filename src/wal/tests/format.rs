//! Golden-file tests: a format change shows up in `schema/*.hex`, and those files must stay readable.

use expect_test::expect_file;
use sunstar_base::hex_dump;
use sunstar_base::{ClusterId, Incarnation};

use super::scenario::TestLog;
use super::*;
use crate::Superblock;

#[test]
fn the_log_matches_its_golden_file() {
    let mut wal = TestLog::new(8);
    let vote = Some(NodeId(3));
    wal.log.stage_reset(GroupId(6), SnapshotPosition { index: Index(0x50), term: Term(8) });
    let hard_state = HardStateRecord { term: Term(9), vote };
    wal.log.stage_hard_state(GroupId(7), hard_state);
    let entry = |index, payload| EntryRecord {
        term: Term(9),
        index: Index(index),
        timestamp: WallTime(0x0001_0203_0405_0607),
        kind: 1,
        payload: Bytes::copy_of(payload),
    };
    let entries = [entry(0x1234, b"first payload "), entry(0x1235, b"second")];
    for entry in entries.clone() {
        wal.log.stage_entry(GroupId(7), entry);
    }
    wal.log.stage_entry_copy(GroupId(7), entries[0].clone());
    wal.flush();
    wal.write_closing_batch();
    let written = &wal.disk.files[&SegmentId(0)];
    expect_file!["../../../schema/log.hex"].assert_eq(&hex_dump::of(written));

    let file = hex_dump::bytes(include_str!("../../../schema/log.hex"), written.len());
    let disk = Disk { files: [(SegmentId(0), file)].into(), ..Disk::default() };
    let recovered = disk.recover(&wal.config).expect("undamaged");
    assert_eq!(recovered.groups[&GroupId(7)].entries, entries);
    assert_eq!(recovered.groups[&GroupId(7)].hard_state, Some(hard_state));
    assert_eq!(recovered.groups[&GroupId(6)].last_reset.map(|mark| mark.index), Some(Index(0x50)));
}

#[test]
fn the_superblock_matches_its_golden_file() {
    let old = Superblock {
        sequence: 4,
        cluster: ClusterId(0x0102_0304_0506_0708),
        node: NodeId(2),
        incarnation: Incarnation(0x1112_1314_1516_1718),
        core_count: 3,
        initial_group_count: 12,
        segment_bytes: 64 << 20,
        generation: 5,
        segment_salt_seed: 0x2122_2324_2526_2728,
        is_born_closed: false,
    };
    let new = Superblock { sequence: 5, core_count: 4, ..old };
    let written = [old.encode(0), new.encode(1)].concat();
    expect_file!["../../../schema/superblock.hex"].assert_eq(&hex_dump::of(&written));

    let file = hex_dump::bytes(include_str!("../../../schema/superblock.hex"), 2 * BLOCK);
    assert_eq!(Superblock::decode([&file[..BLOCK], &file[BLOCK..]]), Ok((new, 1)));
    assert_eq!(Superblock::decode([&file[..BLOCK], &[]]), Ok((old, 0)));
}
