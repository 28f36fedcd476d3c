//! Tests the end mark file, which records the last durable batch, and logs that end before that batch.

use sunstar_base::checksum::crc32c;
use sunstar_base::{CoreId, Time};

use super::scenario::{G1, TestLog, entry_indices};
use super::*;
use crate::{EndMark, EndMarkFault};

fn write_end_mark(wal: &mut TestLog) {
    wal.disk.write_end_mark(wal.config, wal.log.last_durable_data_batch());
}

/// Returns a log and its last index. It has a vote, entries up to the fourth batch of `segment-1`, and an end mark file
/// that records them as durable.
fn log_with_end_mark() -> (TestLog, u64) {
    let (mut wal, mut index) = (TestLog::new(16), 0);
    wal.log.stage_hard_state(G1, HardStateRecord { term: Term(1), vote: Some(NodeId(3)) });
    wal.fill_segments(&mut index, 2);
    wal.append_each(G1, index + 1..=index + 3, b"late");
    wal.write_closing_batch();
    write_end_mark(&mut wal);
    (wal, index + 3)
}

/// Restarts a log that lost its tail, and seals a `LossRecord`. Returns the last surviving index.
fn begin_repair(wal: &mut TestLog) -> u64 {
    let found = wal.restart();
    assert_eq!(found[&G1].loss_kind(), Some(LossRecord::LOST_VOTES));
    let left = entry_indices(&found[&G1]).len() as u64;
    wal.stage_vote_loss_record(G1, Index(left));
    wal.seal_batch();
    left
}

fn assert_is_repaired(wal: &mut TestLog, last: u64) {
    let left = begin_repair(wal);
    assert!(left < last, "nothing was lost");
    wal.append_each(G1, left + 1..=last, b"again");
    wal.log.stage_loss_repaired(G1);
    wal.append(G1, last + 1, b"certain");
    write_end_mark(wal);
    let found = wal.restart();
    assert_eq!(entry_indices(&found[&G1]), (1..=last + 1).collect::<Vec<_>>());
    assert_eq!(found[&G1].loss_kind(), None);
}

#[test]
fn a_log_ending_before_its_mark_reports_loss_until_repaired() {
    // Zero the log from each block in turn, from the third batch to the last non-empty one, across both segments.
    for block in 3..16 + 6 {
        let (mut wal, last) = log_with_end_mark();
        let blocks = wal.disk.files.values_mut().flat_map(|file| file.chunks_mut(BLOCK));
        blocks.skip(block).for_each(|bytes| bytes.fill(0));
        println!("zeros from block {block}");
        assert_is_repaired(&mut wal, last);
    }
}

#[test]
fn stale_batches_or_a_missing_last_segment_are_tail_loss() {
    let (mut wal, last) = log_with_end_mark();
    let stale = wal.segment_file(SegmentId(0))[3 * BLOCK..].to_vec();
    wal.segment_file(SegmentId(1))[3 * BLOCK..].copy_from_slice(&stale);
    assert_is_repaired(&mut wal, last);

    let (mut wal, last) = log_with_end_mark();
    wal.disk.files.remove(&SegmentId(1));
    assert_is_repaired(&mut wal, last);
}

#[test]
fn an_empty_log_with_an_end_mark_is_rejected() {
    let (mut wal, _) = log_with_end_mark();
    let missing = Some(LogError::MissingSegment { start: BatchNumber(1) });
    wal.disk.files.values_mut().for_each(|file| file.fill(0));
    assert_eq!(wal.disk.recover(&wal.config).err(), missing);
    wal.disk.files.clear();
    assert_eq!(wal.disk.recover(&wal.config).err(), missing);
}

/// Repairing the truncated log first writes three blocks: a segment header, its first batch and the `LossRecord`.
#[test]
fn a_crash_during_repair_still_reports_lost_votes() {
    for arrived in 0..8 {
        let (mut wal, last) = log_with_end_mark();
        wal.segment_file(SegmentId(1))[3 * BLOCK..].fill(0);
        begin_repair(&mut wal);
        wal.disk.pending_writes.append(&mut wal.writes);
        let mut sectors = 0..;
        wal.disk.lose_power(|| sectors.next().is_some_and(|it| (arrived >> (it / 8)) & 1 == 1));
        // Restart, and write only the end mark file before the next crash.
        wal.restart();
        write_end_mark(&mut wal);
        println!("blocks {arrived:03b}");
        assert_is_repaired(&mut wal, last);
    }
}

#[test]
fn neither_a_lost_closing_batch_nor_an_old_mark_is_damage() {
    let (mut wal, last) = log_with_end_mark();
    assert!(wal.segment_file(SegmentId(1))[6 * BLOCK..].starts_with(b"SBAT"));
    wal.segment_file(SegmentId(1))[6 * BLOCK..].fill(0);
    assert_eq!(wal.restart()[&G1].loss_kind(), None);
    // Simulate an older program that recycles every segment without updating the end mark.
    wal.append_and_trim(G1, last + 1..last + 80, 0);
    assert_eq!(wal.recover().damage, []);
}

#[test]
fn a_damaged_or_foreign_slot_is_ignored_and_replaced() {
    let (config, mut disk) = (test_config(16), Disk::default());
    disk.write_end_mark(config, BatchNumber(5));
    disk.write_end_mark(config, BatchNumber(9));
    let read = |config, file: &[u8]| {
        let mark = EndMark::read(config, file);
        (mark.durable_batch().0, mark.ignored_copy_reason())
    };
    for at in 0..40 {
        let mut disk = disk.clone();
        disk.end_mark_file[at] ^= 0x10;
        assert_eq!(
            read(config, &disk.end_mark_file),
            (5, Some(EndMarkFault::Damaged)),
            "byte {at}"
        );
        assert_eq!(read(config, &disk.end_mark_file[..at]).0, 0);
        disk.write_end_mark(config, BatchNumber(2));
        assert_eq!(read(config, &disk.end_mark_file), (5, None));
    }
    let mut other = config;
    other.owner.core = CoreId(0);
    assert_eq!(read(other, &disk.end_mark_file), (0, Some(EndMarkFault::ForeignLog)));

    let slot = |version: u32| {
        let fields = [3, 0x0001_0000_0000_5EED, 9].map(u64::to_le_bytes).concat();
        let checked = [&version.to_le_bytes()[..], &fields].concat();
        [&b"SUNSTEND"[..], &crc32c(&checked).to_le_bytes(), &checked].concat()
    };
    assert_eq!(disk.end_mark_file[..40], slot(1), "the table in the schema");
    assert_eq!(read(config, &slot(2)), (0, Some(EndMarkFault::UnknownVersion(2))));
}

#[test]
fn the_mark_is_written_once_a_period_and_only_while_the_log_grows() {
    let mut mark = EndMark::read(test_config(16), &[]);
    let mut writes = Vec::new();
    for millis in (0..5_000).step_by(10) {
        let (now, end) = (Time(millis * 1_000), BatchNumber(millis.min(1_000)));
        if let Some(write) = mark.next_write_if_due(now, end) {
            let later = now + EndMark::WRITE_INTERVAL;
            assert_eq!(mark.next_write_if_due(later, end), None, "one is in flight");
            writes.push((millis, write.offset));
            if millis == 1_200 {
                mark.write_failed();
            } else {
                mark.write_completed();
            }
        }
    }
    assert_eq!(writes, [(0, 0), (400, 4096), (800, 0), (1_200, 4096), (1_600, 4096)]);
    assert_eq!(mark.durable_batch(), BatchNumber(1_000));
}
