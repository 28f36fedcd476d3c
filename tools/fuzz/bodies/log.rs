//! Fuzzes the recovery of a log with changed bytes, misplaced blocks and lost sectors.

use std::collections::BTreeMap;

use sunstar::base::checksum::crc32c;
use sunstar::base::{Bytes, GroupId, Index, NodeId, Term, WallTime};
use sunstar::wal::testing::{Disk, test_config};
use sunstar::wal::{
    BLOCK, EntryRecord, HardStateRecord, Log, LogView, Recovery, SegmentId, SegmentView,
    SnapshotPosition,
};

use super::cursor::Cursor;

const SEGMENT_BLOCKS: usize = 8;
const SEGMENT_BYTES: usize = SEGMENT_BLOCKS * BLOCK;

type Files = BTreeMap<SegmentId, Vec<u8>>;

/// Checks that recovery terminates and is deterministic after any damage.
pub(super) fn recover(input: &[u8]) {
    let mut cursor = Cursor(input);
    let reseals = cursor.flag();
    let config = test_config(SEGMENT_BLOCKS as u64);
    let mut disk = written(Log::new(config));
    while !cursor.is_empty() {
        damage(&mut disk.files, &mut cursor);
    }
    if reseals {
        for file in disk.files.values_mut() {
            reseal(file);
        }
    }
    let mut view = LogView::default();
    for (&segment, bytes) in &disk.files {
        view.push(SegmentView::parse(segment, bytes));
    }
    let _ = view.durable_upto();
    let read_back = || disk.recover_with(Recovery::new(config));
    match (read_back(), read_back()) {
        (Ok(recovered), Ok(again)) => {
            assert_eq!(recovered.groups.len(), again.groups.len());
            for (group, found) in &recovered.groups {
                for pair in found.entries.windows(2) {
                    assert_eq!(pair[1].index, pair[0].index.next(), "a gap in {group}");
                }
            }
        }
        (Err(error), Err(again)) => assert_eq!(error.to_string(), again.to_string()),
        (one, other) => panic!("read twice: {one:?}, {other:?}"),
    }
}

/// A small log with a record of most kinds, over several segments.
fn written(mut log: Log) -> Disk {
    let (mut disk, mut writes) = (Disk::default(), Vec::new());
    for turn in 1..=12 {
        let group = GroupId(1 + turn % 2);
        if turn % 5 == 0 {
            let vote = Some(NodeId(1));
            log.stage_hard_state(group, HardStateRecord { term: Term(u64::from(turn)), vote });
        }
        if turn == 9 {
            log.stage_reset(GroupId(3), SnapshotPosition { index: Index(40), term: Term(1) });
        }
        let record = EntryRecord {
            index: Index(u64::from(turn.div_ceil(2))),
            term: Term(1),
            timestamp: WallTime(u64::from(turn)),
            kind: 0,
            payload: Bytes::copy_of(&[b'e'; 900]),
        };
        log.stage_entry(group, record);
        for _ in 0..4 {
            disk.create_segments(&mut log, SEGMENT_BYTES as u64);
            log.seal_batch(&mut writes);
            disk.perform_writes(&mut log, &mut writes);
        }
    }
    log.seal_closing_batch(&mut writes);
    disk.perform_writes(&mut log, &mut writes);
    disk
}

fn damage(files: &mut Files, cursor: &mut Cursor<'_>) {
    let kind = cursor.below(7);
    let at = usize::from(cursor.byte()) * files.len() / 256;
    let segment = *files.keys().nth(at).expect("one of them");
    let block = usize::from(cursor.below(8)) * BLOCK;
    let file = files.get_mut(&segment).expect("one of them");
    match kind {
        0 | 1 => {
            // Recovery parses headers and descriptors, most of which lie at the start of a block.
            let offset = block + usize::from(cursor.byte());
            file[offset] ^= cursor.byte();
        }
        2 => {
            let offset = block + usize::from(cursor.below(32)) * 4;
            let number = u32::try_from(cursor.number() & 0xFFFF_FFFF).expect("masked");
            file[offset..offset + 4].copy_from_slice(&number.to_le_bytes());
        }
        3 => {
            let sector = block + usize::from(cursor.below(8)) * 512;
            file[sector..sector + 512].fill(0);
        }
        4 => {
            let other = usize::from(cursor.below(8)) * BLOCK;
            file.copy_within(block..block + BLOCK, other);
        }
        5 => file.truncate(block.max(BLOCK)),
        _ => _ = files.remove(&segment),
    }
    if files.is_empty() {
        files.insert(SegmentId(0), vec![0; SEGMENT_BYTES]);
    }
    for file in files.values_mut() {
        file.resize(SEGMENT_BYTES, 0);
    }
}

/// Makes checksums right: of the header, and of each batch with sensible lengths (`schema/log.md`).
fn reseal(file: &mut [u8]) {
    let header = crc32c(&file[16..512]);
    file[12..16].copy_from_slice(&header.to_le_bytes());
    for start in (BLOCK..file.len()).step_by(BLOCK) {
        let batch = &mut file[start..];
        let word = |at: usize| {
            let bytes = batch[at..at + 4].try_into().expect("four bytes");
            usize::try_from(u32::from_le_bytes(bytes)).expect("32 bits")
        };
        if &batch[..4] != b"SBAT" {
            continue;
        }
        let table = word(48).saturating_mul(40).saturating_add(64);
        let end = table.saturating_add(word(52));
        if end > batch.len() {
            continue;
        }
        let payload = crc32c(&batch[table..end]);
        batch[56..60].copy_from_slice(&payload.to_le_bytes());
        let header = crc32c(&batch[8..table]);
        batch[4..8].copy_from_slice(&header.to_le_bytes());
    }
}

/// Nothing damaged, and one damage of each kind, with checksums right and wrong.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = vec![vec![0]];
    for kind in 0..7 {
        for reseals in 0..2 {
            seeds.push(vec![reseals, kind, 0, 2, 24, 1]);
            seeds.push(vec![reseals, kind, 200, 1, 40, 1]);
        }
    }
    seeds
}
