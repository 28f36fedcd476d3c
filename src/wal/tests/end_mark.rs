//! A log that ends before its end mark, and the mark itself.

use sunstar_base::checksum::crc32c;
use sunstar_base::{CoreId, Index, NodeId, Term, Time};

use super::scenario::{Bench, G1, indices};
use crate::testing::{Disk, config};
use crate::{
    BLOCK, BatchNumber, DoubtRecord, EndMark, EndMarkFault, HardStateRecord, LogError, SegmentId,
};

fn mark(bench: &mut Bench) {
    bench.disk.mark(bench.config, bench.log.durable_end());
}

/// A marked log with a vote, whose entries reach four batches into `segment-1`. Returns its last index too.
fn marked() -> (Bench, u64) {
    let (mut bench, mut index) = (Bench::new(16), 0);
    bench.log.stage_hard_state(G1, HardStateRecord { term: Term(1), vote: Some(NodeId(3)) });
    bench.fill(&mut index, 2);
    for index in index + 1..=index + 3 {
        bench.write(G1, index, b"late");
    }
    bench.seal_idle();
    mark(&mut bench);
    (bench, index + 3)
}

/// Restarts a log that has lost its end, and seals the doubt. Returns the last index that is left.
fn begin_repair(bench: &mut Bench) -> u64 {
    let found = bench.restart();
    assert_eq!(found[&G1].doubt_kind(), Some(DoubtRecord::VOTES));
    let left = indices(&found[&G1]).len() as u64;
    let doubt = DoubtRecord { kind: DoubtRecord::VOTES, resume_after: Index(left) };
    bench.log.stage_doubt(G1, doubt);
    bench.seal();
    left
}

fn assert_is_repaired(bench: &mut Bench, last: u64) {
    let left = begin_repair(bench);
    assert!(left < last, "nothing was lost");
    for index in left + 1..=last {
        bench.write(G1, index, b"again");
    }
    bench.log.stage_certainty(G1);
    bench.write(G1, last + 1, b"certain");
    mark(bench);
    let found = bench.restart();
    assert_eq!((indices(&found[&G1]), found[&G1].doubt_kind()), ((1..=last + 1).collect(), None));
}

#[test]
fn a_log_that_ends_before_its_mark_is_in_doubt_until_it_is_repaired() {
    // Blocks of both segments in a row, from the third batch to the last one with records.
    for block in 3..16 + 6 {
        let (mut bench, last) = marked();
        let blocks = bench.disk.files.values_mut().flat_map(|file| file.chunks_mut(BLOCK));
        blocks.skip(block).for_each(|bytes| bytes.fill(0));
        println!("zeros from block {block}");
        assert_is_repaired(&mut bench, last);
    }
}

#[test]
fn stale_batches_and_a_missing_newest_segment_are_a_lost_end_too() {
    let (mut bench, last) = marked();
    let stale = bench.file(SegmentId(0))[3 * BLOCK..].to_vec();
    bench.file(SegmentId(1))[3 * BLOCK..].copy_from_slice(&stale);
    assert_is_repaired(&mut bench, last);

    let (mut bench, last) = marked();
    bench.disk.files.remove(&SegmentId(1));
    assert_is_repaired(&mut bench, last);
}

#[test]
fn a_marked_log_of_which_nothing_is_left_is_refused() {
    let (mut bench, _) = marked();
    let missing = Some(LogError::Missing { start: BatchNumber(1) });
    bench.disk.files.values_mut().for_each(|file| file.fill(0));
    assert_eq!(bench.disk.recover(&bench.config).err(), missing);
    bench.disk.files.clear();
    assert_eq!(bench.disk.recover(&bench.config).err(), missing);
}

/// The repair begins with three blocks: a segment's header, its preamble, and the doubt.
#[test]
fn a_crash_during_the_repair_leaves_the_votes_in_doubt() {
    for arrived in 0..8 {
        let (mut bench, last) = marked();
        bench.file(SegmentId(1))[3 * BLOCK..].fill(0);
        begin_repair(&mut bench);
        bench.disk.in_flight.append(&mut bench.writes);
        let mut sectors = 0..;
        bench.disk.lose_power(|| sectors.next().is_some_and(|it| (arrived >> (it / 8)) & 1 == 1));
        // Another life gets no further than to mark what it has found.
        bench.restart();
        mark(&mut bench);
        println!("blocks {arrived:03b}");
        assert_is_repaired(&mut bench, last);
    }
}

#[test]
fn neither_a_lost_closing_batch_nor_an_old_mark_is_damage() {
    let (mut bench, last) = marked();
    assert!(bench.file(SegmentId(1))[6 * BLOCK..].starts_with(b"SBAT"));
    bench.file(SegmentId(1))[6 * BLOCK..].fill(0);
    assert_eq!(bench.restart()[&G1].doubt_kind(), None);
    // A program that knows no mark recycles every segment.
    for index in last + 1..last + 80 {
        bench.write(G1, index, &[1; 3000]);
        bench.log.trim(G1, Index(index));
    }
    assert!(bench.recover().damage.is_empty());
}

#[test]
fn a_slot_that_is_damaged_or_anothers_is_ignored_and_replaced() {
    let (config, mut disk) = (config(16), Disk::default());
    disk.mark(config, BatchNumber(5));
    disk.mark(config, BatchNumber(9));
    let read = |config, file: &[u8]| {
        let mark = EndMark::read(config, file);
        (mark.batch().0, mark.fault())
    };
    for at in 0..40 {
        let mut disk = disk.clone();
        disk.end_mark[at] ^= 0x10;
        assert_eq!(read(config, &disk.end_mark), (5, Some(EndMarkFault::Damaged)), "byte {at}");
        assert_eq!(read(config, &disk.end_mark[..at]).0, 0);
        disk.mark(config, BatchNumber(2));
        assert_eq!(read(config, &disk.end_mark), (5, None));
    }
    let mut other = config;
    other.identity.core = CoreId(0);
    assert_eq!(read(other, &disk.end_mark), (0, Some(EndMarkFault::Stranger)));

    let slot = |version: u32| {
        let fields = [3, 0x0001_0000_0000_5EED, 9].map(u64::to_le_bytes).concat();
        let checked = [&version.to_le_bytes()[..], &fields].concat();
        [&b"SUNSTEND"[..], &crc32c(&checked).to_le_bytes(), &checked].concat()
    };
    assert_eq!(disk.end_mark[..40], slot(1), "the table in the schema");
    assert_eq!(read(config, &slot(2)), (0, Some(EndMarkFault::Version(2))));
}

#[test]
fn the_mark_is_written_once_a_period_and_only_while_the_log_grows() {
    let mut mark = EndMark::read(config(16), &[]);
    let mut writes = Vec::new();
    for millis in (0..5_000).step_by(10) {
        let (now, end) = (Time(millis * 1_000), BatchNumber(millis.min(1_000)));
        if let Some(write) = mark.poll(now, end) {
            assert_eq!(mark.poll(now + EndMark::PERIOD, end), None, "one is in flight");
            writes.push((millis, write.offset));
            if millis == 1_200 {
                mark.failed();
            } else {
                mark.written();
            }
        }
    }
    assert_eq!(writes, [(0, 0), (400, 4096), (800, 0), (1_200, 4096), (1_600, 4096)]);
    assert_eq!(mark.batch(), BatchNumber(1_000));
}
