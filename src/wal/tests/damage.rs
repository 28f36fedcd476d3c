//! Tests which data is lost to damage, and how the log resumes.

use sunstar_base::checksum::crc32c;

use super::inspect::view_log;
use super::scenario::{G1, G2, TestLog, entry_indices, make_entry};
use super::*;
use crate::DamagedRange;
use crate::batch::{self, Batch, BatchHeader};

/// Returns the indices of the group's surviving entries, and the kind of data that it lost.
fn indexes_and_loss(group: &RecoveredGroup) -> (Vec<u64>, Option<u8>) {
    (entry_indices(group), group.loss_kind())
}

/// Returns the offset of a batch in the first segment, if each batch takes one block.
fn batch_offset(batch: BatchNumber) -> usize {
    usize::try_from(batch.0).expect("small") * BLOCK
}

/// Damages the header of a batch in the first segment, so that the batch's contents are unknown.
fn damage_header(wal: &mut TestLog, batch: BatchNumber) {
    wal.segment_file(SegmentId(0))[batch_offset(batch) + 20] ^= 1;
}

#[test]
fn a_closing_batch_distinguishes_damage_from_a_torn_write() {
    let mut wal = TestLog::new(16);
    wal.append(G1, 1, b"one");
    let segment = SegmentId(0);
    let offset = 3 * BLOCK;
    let last_batch = wal.append(G1, 2, b"two");
    let payload_at = offset + 64 + 40;
    assert_eq!(&wal.segment_file(segment)[payload_at..payload_at + 3], b"two");

    assert!(wal.log.needs_closing_batch());
    wal.segment_file(segment)[payload_at] ^= 1;
    let recovered = wal.recover();
    assert_eq!(entry_indices(&recovered.groups[&G1]), [1]);
    assert!(recovered.has_lost_unknown_batches, "one byte is wrong: the write was finished");
    for at in 0..40 {
        wal.segment_file(segment)[offset + at] ^= 0x5A;
    }
    let recovered = wal.recover();
    assert_eq!(entry_indices(&recovered.groups[&G1]), [1]);
    assert!(!recovered.has_lost_unknown_batches);
    for at in 0..40 {
        wal.segment_file(segment)[offset + at] ^= 0x5A;
    }
    wal.segment_file(segment)[payload_at] ^= 1;

    wal.write_closing_batch();
    assert!(!wal.log.needs_closing_batch());
    assert_eq!(wal.log.seal_closing_batch(&mut wal.writes), None);
    wal.segment_file(segment)[payload_at] ^= 1;
    let lost_entries = Some(vec![(G1, Index(2))]);
    let offset = offset as u64;
    let damage =
        DamagedRange { segment, offset, first_batch: last_batch, last_batch, lost_entries };
    let recovered = wal.recover();
    assert_eq!(recovered.damage, [damage]);
    assert_eq!(indexes_and_loss(&recovered.groups[&G1]), (vec![1], Some(LossRecord::LOST_ENTRIES)));
}

/// A recycled segment still holds the batches of its earlier use, with sound checksums.
#[test]
fn a_batch_with_another_salt_is_not_read() {
    let mut bytes = Vec::with_capacity(BLOCK);
    batch::encode_batch(&mut bytes, &BatchHeader { salt: 7, ..BatchHeader::default() }, &[]);
    assert!(Batch::parse(&bytes, 7).is_some());
    assert!(Batch::parse(&bytes, 8).is_none());
}

/// The last two batches are written concurrently, so no later header proves that the damaged one was durable.
#[test]
fn a_damaged_final_preamble_is_not_a_torn_write() {
    for at in [BLOCK, BLOCK + 24, BLOCK + 62] {
        let mut wal = TestLog::new(16);
        let mut index = 0;
        while wal.log.live_segment_count() < 2 {
            wal.perform_writes();
            index += 1;
            wal.seal_batch_of_one_entry(G1, index, &[1; 3000]);
        }
        wal.perform_writes();
        let newest = wal.log.head_segment().expect("just begun");
        wal.segment_file(newest)[at] ^= 1;
        let recovered = wal.recover();
        assert!(recovered.has_lost_unknown_batches, "byte {at}: {:?}", recovered.damage);
        let [damage] = &recovered.damage[..] else { panic!("{:?}", recovered.damage) };
        assert_eq!((damage.segment, damage.offset), (newest, BLOCK as u64));
    }
}

#[test]
fn a_damaged_log_is_repaired_by_appending() {
    let mut wal = TestLog::new(16);
    let state = HardStateRecord { term: Term(4), vote: Some(NodeId(3)) };
    wal.log.stage_hard_state(G2, state);
    wal.append(G1, 1, b"one");
    wal.append(G2, 1, b"other");
    let lost = wal.append(G1, 2, b"two");
    wal.append(G1, 3, b"three");
    wal.append(G2, 2, b"another");
    wal.write_closing_batch();
    damage_header(&mut wal, lost);
    let found = wal.restart();
    assert_eq!(indexes_and_loss(&found[&G1]), (vec![1], Some(LossRecord::LOST_VOTES)));
    assert_eq!(indexes_and_loss(&found[&G2]), (vec![1], Some(LossRecord::LOST_VOTES)));

    wal.stage_vote_loss_record(G1, Index(1));
    wal.stage_vote_loss_record(G2, Index(1));
    wal.append(G1, 2, b"two");
    let found = wal.restart();
    assert_eq!(indexes_and_loss(&found[&G1]), (vec![1, 2], Some(LossRecord::LOST_VOTES)));
    assert_eq!(indexes_and_loss(&found[&G2]), (vec![1], Some(LossRecord::LOST_VOTES)));
    wal.append(G2, 2, b"another");
    wal.log.stage_loss_repaired(G1);
    wal.append(G1, 3, b"three");
    let found = wal.restart();
    assert_eq!(indexes_and_loss(&found[&G1]), (vec![1, 2, 3], None));
    assert_eq!(indexes_and_loss(&found[&G2]), (vec![1, 2], Some(LossRecord::LOST_VOTES)));
}

/// The log must never start with a segment whose first batch is known to be damaged.
#[test]
fn a_damaged_preamble_is_released_with_the_previous_segment() {
    for at in [20, 64] {
        let mut wal = TestLog::new(16);
        wal.log.stage_hard_state(G1, HardStateRecord { term: Term(4), vote: Some(NodeId(3)) });
        let mut index = 0;
        let second_begins = wal.fill_segments(&mut index, 2);
        let third_begins = wal.fill_segments(&mut index, 3);
        wal.segment_file(SegmentId(1))[BLOCK + at] ^= 1;
        let found = wal.restart();
        let last = found[&G1].entries.last().map_or(Index::ZERO, |entry| entry.index);
        assert!(last < second_begins && found[&G1].loss_kind().is_some());
        wal.stage_vote_loss_record(G1, last);
        wal.append_each(G1, last.0 + 1..=third_begins.0 + 20, &[1; 3000]);
        wal.log.stage_loss_repaired(G1);
        wal.log.trim(G1, last);
        wal.append(G2, 1, b"");
        wal.write_closing_batch();
        let found = wal.restart();
        assert_eq!(found[&G1].loss_kind(), None);
        wal.log.trim(G1, Index(third_begins.0 + 20));
        wal.append_and_trim(G2, 2..40, 0);
        assert!(wal.log.live_segment_count() < 4, "{}", wal.log.live_segment_count());
        let state = wal.restart()[&G1].hard_state;
        assert_eq!(state, Some(HardStateRecord { term: Term(4), vote: Some(NodeId(3)) }));
    }
}

/// A logged data loss (`LossRecord`) must not hide new damage to the batches that were written before it.
#[test]
fn a_data_loss_record_does_not_cover_later_damage() {
    let mut wal = TestLog::new(32);
    let mut batches: Vec<_> = (1..=3).map(|index| wal.append(G1, index, b"first")).collect();
    wal.write_closing_batch();
    damage_header(&mut wal, batches[2]);
    assert_eq!(entry_indices(&wal.restart()[&G1]), [1, 2]);
    wal.stage_vote_loss_record(G1, Index(2));
    batches.push(wal.append(G1, 3, b"again"));
    wal.log.stage_loss_repaired(G1);
    wal.append(G1, 4, b"next");
    wal.write_closing_batch();
    assert_eq!(indexes_and_loss(&wal.recover().groups[&G1]), (vec![1, 2, 3, 4], None));

    damage_header(&mut wal, batches[1]);
    let found = wal.restart();
    let expected = (vec![1], Some(LossRecord::LOST_VOTES));
    assert_eq!(indexes_and_loss(&found[&G1]), expected, "its entry 2 was there then");
    wal.stage_vote_loss_record(G1, Index(1));
    wal.append(G1, 2, b"again");
    let expected = (vec![1, 2], Some(LossRecord::LOST_VOTES));
    assert_eq!(indexes_and_loss(&wal.recover().groups[&G1]), expected);
}

/// A group's reset record is lost, but the next segment repeats it. Entries from before the reset must stay dropped,
/// and the log must not resume from them.
#[test]
fn a_lost_reset_is_restored_from_the_next_preamble() {
    let mut wal = TestLog::new(16);
    wal.append_each(G2, 1..=3, b"dropped");
    let mark = SnapshotPosition { index: Index(70), term: Term(1) };
    wal.log.stage_reset(G2, mark);
    let restart = wal.append(G2, 71, b"lost");
    wal.fill_segments(&mut 0, 2);
    wal.write_closing_batch();
    damage_header(&mut wal, restart);
    let kept = |group: &RecoveredGroup| (group.last_reset, entry_indices(group), group.loss_kind());
    let found = wal.restart();
    assert_eq!(kept(&found[&G2]), (Some(mark), vec![], Some(LossRecord::LOST_VOTES)));

    wal.stage_vote_loss_record(G2, Index(70));
    wal.append(G2, 71, b"again");
    wal.log.stage_loss_repaired(G2);
    wal.append(G2, 72, b"next");
    wal.write_closing_batch();
    assert_eq!(kept(&wal.recover().groups[&G2]), (Some(mark), vec![71, 72], None));
}

/// A group leaves the node and returns, but that record is damaged. The next segment's first batch still lists it.
#[test]
fn a_returned_group_is_active_even_if_its_reset_is_lost() {
    let mut wal = TestLog::new(16);
    wal.append(G2, 1, b"of its first life");
    wal.log.stage_group_retirement(G2);
    wal.append(G1, 1, b"");
    wal.log.stage_reset(G2, SnapshotPosition::default());
    let back = wal.append(G2, 1, b"lost");
    wal.fill_segments(&mut 1, 2);
    wal.write_closing_batch();
    damage_header(&mut wal, back);
    let group = &wal.recover().groups[&G2];
    let kept = (group.is_retired, group.last_reset, entry_indices(group), group.loss_kind());
    let initial_reset = Some(SnapshotPosition::default());
    assert_eq!(kept, (false, initial_reset, vec![], Some(LossRecord::LOST_VOTES)));
}

/// A group that was repaired after damage in two segments stays repaired when one of them is released.
#[test]
fn a_repair_survives_the_release_of_a_damaged_segment() {
    let mut wal = TestLog::new(16);
    wal.fill_segments(&mut 0, 4);
    wal.write_closing_batch();
    let segments: Vec<SegmentId> = wal.disk.files.keys().copied().collect();
    for &segment in &segments[..2] {
        wal.segment_file(segment)[5 * BLOCK + 20] ^= 1;
    }
    let found = wal.restart();
    let last = found[&G1].entries.last().map_or(Index::ZERO, |entry| entry.index);
    assert!(last > Index::ZERO && found[&G1].loss_kind().is_some());
    wal.stage_vote_loss_record(G1, last);
    wal.append_each(G1, last.0 + 1..last.0 + 30, b"again");
    wal.log.stage_loss_repaired(G1);
    wal.append(G1, last.0 + 30, b"certain");
    wal.write_closing_batch();
    assert_eq!(wal.recover().damage.len(), 2);
    assert_eq!(wal.recover().groups[&G1].loss_kind(), None);
    wal.log.trim(G1, last);
    wal.append(G1, last.0 + 31, b"tells");
    wal.write_closing_batch();
    let recovered = wal.recover();
    assert_eq!(recovered.groups[&G1].loss_kind(), None, "{:?}", recovered.damage);
}

/// A new batch reuses the number of a discarded one. Recovery must not revive the old one when it skips damage.
#[test]
fn a_discarded_damaged_batch_is_not_revived() {
    let mut wal = TestLog::new(16);
    let early = wal.append(G1, 1, b"early");
    wal.append(G1, 2, b"kept");
    let discarded = wal.append(G1, 3, b"last");
    wal.segment_file(SegmentId(0))[batch_offset(discarded) + 64 + 40] ^= 1;
    let found = wal.restart();
    assert_eq!(entry_indices(&found[&G1]), [1, 2]);
    wal.stage_vote_loss_record(G1, Index(2));
    wal.append(G1, 3, b"again");
    wal.append(G1, 4, b"next");
    wal.write_closing_batch();

    damage_header(&mut wal, early);
    let recovered = wal.recover();
    let lost: Vec<_> = recovered.damage.iter().map(|it| (it.first_batch, it.last_batch)).collect();
    assert_eq!(lost, [(early, early)]);
    wal.restart();
    assert!(wal.log.begin_rewrite_read(BatchNumber(0), BLOCK).is_none(), "all of it is dropped");
}

#[test]
fn a_data_loss_record_outlives_its_segment() {
    let mut wal = TestLog::new(16);
    wal.stage_vote_loss_record(G1, Index(0));
    wal.append_and_trim(G2, 1..60, 0);
    assert_eq!(wal.restart()[&G1].loss_kind(), Some(LossRecord::LOST_VOTES));
}

#[test]
fn every_damaged_byte_is_detected_or_harmless() {
    let mut wal = TestLog::new(8);
    wal.log.stage_hard_state(G1, HardStateRecord { term: Term(1), vote: Some(NodeId(1)) });
    wal.append_each(G1, 1..8, &[3; 700]);
    wal.write_closing_batch();
    assert!(wal.log.live_segment_count() > 1);
    let good = wal.recover().groups;
    let segments: Vec<_> = wal.disk.files.keys().copied().collect();
    let (mut found, mut repaired, mut harmless) = (0, 0, 0);
    for segment in segments {
        for position in 0..wal.segment_file(segment).len() {
            let block = position - position % BLOCK;
            let blank =
                wal.segment_file(segment)[block..block + BLOCK].iter().all(|&byte| byte == 0);
            if blank && position % BLOCK > 0 {
                continue;
            }
            wal.segment_file(segment)[position] ^= 0x40;
            match wal.disk.recover(&wal.config) {
                Err(_) => found += 1,
                Ok(recovered) if !recovered.damage.is_empty() => {
                    let group = &recovered.groups[&G1];
                    assert!(good[&G1].entries.starts_with(&group.entries), "byte {position}");
                    assert!(group.loss_kind().is_some(), "{segment}, byte {position}");
                    repaired += 1;
                }
                Ok(recovered) => {
                    assert_eq!(recovered.groups, good, "{segment}, byte {position}");
                    harmless += 1;
                }
            }
            wal.segment_file(segment)[position] ^= 0x40;
        }
    }
    // Damage must be detected in all written bytes, except for padding and the final empty batch.
    println!("{found} refused, {repaired} to be repaired, {harmless} harmless");
    assert!(found + repaired > 7 * 800 && repaired > 5 * 800, "{found}, {repaired}");
}

/// Corrupts batch `copies`, which holds entries copied from an older segment, recovers `G2`, and undoes the damage.
fn recover_with_damaged_copies(wal: &mut TestLog, copies: BatchNumber) -> RecoveredGroup {
    let view = view_log(&wal.disk);
    let (segment, batch) =
        view.batches().find(|(_, batch)| batch.number == copies).expect("it was written");
    let table = 64 + 40 * batch.records.len();
    let payload = usize::try_from(batch.offset).expect("small") + table;
    wal.segment_file(segment)[payload] ^= 1;
    let recovered = wal.recover();
    wal.segment_file(segment)[payload] ^= 1;
    assert_eq!(recovered.damage.len(), 1);
    recovered.groups[&G2].clone()
}

/// Damage to an entry's rewritten copy loses data only if the original is gone and the group still needs the entry.
#[test]
fn a_damaged_copy_loses_an_entry_only_without_the_original() {
    let mut wal = TestLog::new(16);
    for index in 1..=3 {
        wal.stage(G2, index, b"kept");
    }
    let mut index = 0;
    let copies = |wal: &mut TestLog| {
        (1..=3).for_each(|index| wal.log.stage_entry_copy(G2, make_entry(index, b"kept")));
        let number = wal.flush();
        wal.write_closing_batch();
        number
    };
    let second_begins = wal.fill_segments(&mut index, 2);
    let first = copies(&mut wal);
    let found = recover_with_damaged_copies(&mut wal, first);
    assert_eq!(indexes_and_loss(&found), (vec![1, 2, 3], None), "the originals are there");

    // Release the segment with the original entries, then copy the entries forward a second time.
    wal.fill_segments(&mut index, 3);
    wal.log.trim(G1, second_begins.previous());
    assert_eq!(wal.log.live_segment_count(), 2);
    wal.fill_segments(&mut index, 3);
    let found = recover_with_damaged_copies(&mut wal, first);
    let expected = (vec![], Some(LossRecord::LOST_ENTRIES));
    assert_eq!(indexes_and_loss(&found), expected, "nothing else holds them");
    let second = copies(&mut wal);
    let found = recover_with_damaged_copies(&mut wal, second);
    assert_eq!(indexes_and_loss(&found), (vec![1, 2, 3], None), "the first copies are there");
    let found = recover_with_damaged_copies(&mut wal, first);
    assert_eq!(indexes_and_loss(&found), (vec![1, 2, 3], None), "the second ones are there");

    wal.log.stage_reset(G2, SnapshotPosition { index: Index(7), term: Term(1) });
    wal.append(G2, 8, b"next");
    let stale = copies(&mut wal);
    let found = recover_with_damaged_copies(&mut wal, stale);
    assert_eq!(indexes_and_loss(&found), (vec![8], None), "they counted for nothing");
}

/// An invalid batch with valid checksums comes from a faulty process. Recovery reports it and does not replay it.
#[test]
fn a_batch_number_outside_its_segment_is_rejected() {
    let mut wal = TestLog::new(16);
    wal.append(G1, 1, b"one");
    wal.append(G1, 2, b"two");
    let far = BatchNumber(1 << 40);
    let batch = &mut wal.segment_file(SegmentId(0))[3 * BLOCK..];
    for field in [16, 24] {
        batch[field..field + 8].copy_from_slice(&far.0.to_le_bytes());
    }
    let crc = crc32c(&batch[8..64 + 40]);
    batch[4..8].copy_from_slice(&crc.to_le_bytes());
    let error = wal.disk.recover(&wal.config).expect_err("nonsense");
    let reason = "its number is none of its segment".to_owned();
    assert_eq!(error, LogError::InvalidBatch { segment: SegmentId(0), batch: far, reason });
}

/// If a segment header is also written to another file, the two files cannot be told apart.
#[test]
fn two_segment_files_with_the_same_header_fail_recovery() {
    let mut wal = TestLog::new(16);
    wal.fill_segments(&mut 0, 2);
    let header = wal.segment_file(SegmentId(0))[..BLOCK].to_vec();
    wal.segment_file(SegmentId(1))[..BLOCK].copy_from_slice(&header);
    let error = wal.disk.recover(&wal.config).expect_err("two of one order");
    assert_eq!(error, LogError::DuplicateSegment { segment: SegmentId(1), other: SegmentId(0) });
}
