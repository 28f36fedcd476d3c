//! Scenario tests, each for one rule of the log.

use std::ops::Range;

use super::*;
use crate::RecoveredLog;

pub(super) const G1: GroupId = GroupId(1);
pub(super) const G2: GroupId = GroupId(2);

/// A log on a simulated disk. Writes complete immediately unless the test delays them.
pub(super) struct TestLog {
    pub(super) config: LogConfig,
    pub(super) log: Log,
    pub(super) disk: Disk,
    pub(super) writes: Vec<SegmentWrite>,
}

impl TestLog {
    pub(super) fn new(segment_blocks: u64) -> Self {
        let config = test_config(segment_blocks);
        let mut wal =
            Self { config, log: Log::new(config), disk: Disk::default(), writes: Vec::new() };
        wal.create_segments();
        wal
    }

    /// Resumes the log that was recovered from `disk`, without creating segments.
    pub(super) fn resume(config: LogConfig, disk: Disk, recovered: RecoveredLog) -> Self {
        Self { config, log: Log::resume(config, recovered.log_state), disk, writes: Vec::new() }
    }

    pub(super) fn create_segments(&mut self) {
        self.disk.create_segments(&mut self.log, self.config.segment_bytes);
    }

    pub(super) fn stage(&mut self, group: GroupId, index: u64, payload: &[u8]) {
        self.log.stage_entry(group, make_entry(index, payload));
    }

    /// Seals the staged records into a batch, and leaves its writes pending in `writes`.
    pub(super) fn seal_batch(&mut self) -> BatchNumber {
        let number =
            self.log.seal_batch(&mut self.writes).expect("something staged and a segment ready");
        self.create_segments();
        number
    }

    pub(super) fn perform_writes(&mut self) {
        self.disk.perform_writes(&mut self.log, &mut self.writes);
    }

    /// Stages one entry and seals its batch, without writing it.
    pub(super) fn seal_batch_of_one_entry(&mut self, group: GroupId, index: u64, payload: &[u8]) {
        self.stage(group, index, payload);
        self.seal_batch();
    }

    /// Seals one batch and makes it durable.
    pub(super) fn flush(&mut self) -> BatchNumber {
        let number = self.seal_batch();
        self.perform_writes();
        number
    }

    /// Durably writes one entry in its own batch.
    pub(super) fn append(&mut self, group: GroupId, index: u64, payload: &[u8]) -> BatchNumber {
        self.stage(group, index, payload);
        self.flush()
    }

    pub(super) fn append_each(
        &mut self,
        group: GroupId,
        indices: impl Iterator<Item = u64>,
        payload: &[u8],
    ) {
        for index in indices {
            self.append(group, index, payload);
        }
    }

    /// Appends one-block entries, and after each trims all but the last `kept` of them.
    pub(super) fn append_and_trim(&mut self, group: GroupId, indices: Range<u64>, kept: u64) {
        for index in indices {
            self.append(group, index, &[1; 3000]);
            self.log.trim(group, Index(index - kept));
        }
    }

    pub(super) fn stage_vote_loss_record(&mut self, group: GroupId, resume_after_index: Index) {
        let record = LossRecord { kind: LossRecord::LOST_VOTES, resume_after_index };
        self.log.stage_data_loss(group, record);
    }

    /// Simulates a power loss in which only the last pending write reaches the disk.
    fn lose_all_but_last_write(&mut self) {
        self.disk.write_sectors(self.writes.last().expect("a write is pending"), |_| true);
        self.writes.clear();
    }

    /// Writes entries of `G1` after `index` until `segments` segments are in use. Returns the last index.
    pub(super) fn fill_segments(&mut self, index: &mut u64, segments: usize) -> Index {
        while self.log.live_segment_count() < segments {
            *index += 1;
            self.append(G1, *index, &[1; 3000]);
        }
        Index(*index)
    }

    pub(super) fn write_closing_batch(&mut self) {
        self.log.seal_closing_batch(&mut self.writes).expect("something to tell");
        self.perform_writes();
    }

    pub(super) fn recover(&self) -> RecoveredLog {
        self.disk.recover(&self.config).expect("an undamaged log")
    }

    /// Simulates a process restart, and returns the recovered groups.
    pub(super) fn restart(&mut self) -> RecoveredGroups {
        let recovered = self.recover();
        self.log = Log::resume(self.config, recovered.log_state);
        self.writes.clear();
        self.create_segments();
        recovered.groups
    }

    pub(super) fn segment_file(&mut self, segment: SegmentId) -> &mut Vec<u8> {
        self.disk.files.get_mut(&segment).expect("the file exists")
    }
}

pub(super) type RecoveredGroups = std::collections::BTreeMap<GroupId, RecoveredGroup>;

pub(super) fn make_entry(index: u64, payload: &[u8]) -> EntryRecord {
    let (timestamp, payload) = (WallTime(1000 + index), Bytes::copy_of(payload));
    EntryRecord { term: Term(1), index: Index(index), timestamp, kind: 2, payload }
}

pub(super) fn entry_indices(group: &RecoveredGroup) -> Vec<u64> {
    group.entries.iter().map(|entry| entry.index.0).collect()
}

#[test]
fn written_records_are_recovered() {
    let mut wal = TestLog::new(16);
    let state = HardStateRecord { term: Term(4), vote: Some(NodeId(3)) };
    wal.log.stage_hard_state(G1, state);
    wal.stage(G1, 1, b"one");
    wal.stage(G2, 1, b"");
    wal.stage(G1, 2, &[9; 9000]);
    assert!(wal.log.has_staged());
    assert_eq!(wal.seal_batch(), BatchNumber(2));
    assert!(!wal.log.has_staged());
    assert_eq!(wal.log.in_flight(), 2);
    wal.perform_writes();
    assert_eq!(wal.log.durable_batch(), BatchNumber(2));

    let groups = wal.restart();
    let entries = vec![make_entry(1, b"one"), make_entry(2, &[9; 9000])];
    let expected = RecoveredGroup { hard_state: Some(state), entries, ..RecoveredGroup::default() };
    assert_eq!(groups[&G1], expected);
    assert_eq!(groups[&G2].entries, vec![make_entry(1, b"")]);
    assert_eq!(groups[&G2].hard_state, None);
}

#[test]
fn an_entry_replaces_everything_from_its_index_on() {
    let mut wal = TestLog::new(16);
    wal.append_each(G1, 1..=5, b"old");
    wal.append(G1, 3, b"new");
    let groups = wal.restart();
    assert_eq!(entry_indices(&groups[&G1]), [1, 2, 3]);
    assert_eq!(groups[&G1].entries[2], make_entry(3, b"new"));
    wal.append(G1, 4, b"next");
    assert_eq!(entry_indices(&wal.restart()[&G1]), [1, 2, 3, 4]);
}

#[test]
fn a_reset_drops_what_came_before_and_nothing_after() {
    let mut wal = TestLog::new(16);
    wal.append(G1, 1, b"gone");
    let mark = SnapshotPosition { index: Index(70), term: Term(3) };
    wal.log.stage_reset(G1, mark);
    wal.append(G1, 71, b"kept");
    let groups = wal.restart();
    assert_eq!((groups[&G1].last_reset, entry_indices(&groups[&G1])), (Some(mark), vec![71]));
}

#[test]
fn a_preamble_repeats_what_a_recycled_segment_held() {
    let mut wal = TestLog::new(16);
    let state = HardStateRecord { term: Term(9), vote: None };
    let mark = SnapshotPosition { index: Index(4), term: Term(3) };
    wal.log.stage_hard_state(G1, state);
    wal.log.stage_reset(G1, mark);
    wal.flush();
    wal.append_and_trim(G1, 5..200, 1);
    assert!(wal.disk.files.len() <= 4, "{} files", wal.disk.files.len());
    let groups = wal.restart();
    assert_eq!((groups[&G1].hard_state, groups[&G1].last_reset), (Some(state), Some(mark)));
    assert_eq!(groups[&G1].entries.last(), Some(&make_entry(199, &[1; 3000])));
}

#[test]
fn entries_of_a_released_segment_are_not_recovered() {
    let (mut wal, mut index) = (TestLog::new(16), 0);
    let first_kept = wal.fill_segments(&mut index, 2);
    wal.log.trim(G1, first_kept);
    wal.append(G1, index + 1, b"tells that the first segment is given up");
    assert_eq!(wal.log.live_segment_count(), 1);
    assert_eq!(entry_indices(&wal.restart()[&G1]), [index, index + 1]);
}

#[test]
fn a_retired_group_keeps_only_its_hard_state() {
    let mut wal = TestLog::new(16);
    let state = HardStateRecord { term: Term(9), vote: Some(NodeId(2)) };
    wal.log.stage_hard_state(G1, state);
    wal.append(G1, 1, b"gone");
    wal.log.trim(G1, Index(1));
    wal.log.stage_group_retirement(G1);
    wal.append_and_trim(G2, 1..200, 1);
    // The group's acknowledged entries are dropped too, so it is marked as having lost entries.
    let data_loss =
        Some(LossRecord { kind: LossRecord::LOST_ENTRIES, resume_after_index: Index(u64::MAX) });
    let hard_state = Some(state);
    let expected =
        RecoveredGroup { hard_state, data_loss, is_retired: true, ..RecoveredGroup::default() };
    assert_eq!(wal.restart()[&G1], expected);

    let mark = SnapshotPosition::default();
    wal.log.stage_reset(G1, mark);
    wal.append(G1, 1, b"back");
    wal.append_and_trim(G2, 200..400, 1);
    let entries = vec![make_entry(1, b"back")];
    let last_reset = Some(mark);
    let expected =
        RecoveredGroup { hard_state, last_reset, data_loss, entries, ..RecoveredGroup::default() };
    assert_eq!(wal.restart()[&G1], expected, "an old snapshot covers nothing of it");
    wal.log.stage_loss_repaired(G1);
    wal.append(G1, 2, b"and certain");
    assert_eq!(wal.restart()[&G1].data_loss, None);
}

#[test]
fn one_group_keeps_the_oldest_segment_and_is_named() {
    let mut wal = TestLog::new(16);
    wal.append(G2, 1, b"lagging");
    wal.append_each(G1, 1..100, &[1; 3000]);
    wal.log.trim(G1, Index(99));
    let segments = wal.log.live_segment_count();
    assert!(segments > 5, "{segments}");
    assert_eq!(wal.log.live_bytes(), segments as u64 * wal.config.segment_bytes);
    let mut pinning = Vec::new();
    wal.log.groups_pinning_oldest(&mut pinning);
    assert_eq!(pinning.iter().map(|holder| holder.group).collect::<Vec<_>>(), [G2]);
    wal.log.trim(G2, Index(1));
    assert_eq!(wal.log.live_segment_count(), 1);
}

/// Copies the entries that keep the oldest segment in use to the end of the log.
fn rewrite_oldest_entries(wal: &mut TestLog) {
    let mut from = BatchNumber(0);
    while let Some(span) = wal.log.begin_rewrite_read(from, 2 * BLOCK) {
        let start = usize::try_from(span.offset).expect("small");
        let bytes = wal.segment_file(span.segment)[start..start + span.length].to_vec();
        for (group, entry) in span.decode(&bytes).expect("as written") {
            wal.log.stage_entry_copy(group, entry);
        }
        from = span.last_batch().next();
        wal.log.end_read(&span);
    }
    wal.flush();
}

#[test]
fn a_lagging_groups_entries_are_rewritten_and_recovered() {
    let mut wal = TestLog::new(16);
    let kept: Vec<EntryRecord> = (1..=3).map(|index| make_entry(index, b"kept")).collect();
    for entry in &kept {
        wal.log.stage_entry(G2, entry.clone());
    }
    let mut most = 0;
    for index in 1..200 {
        wal.append(G1, index, &[1; 3000]);
        wal.log.trim(G1, Index(index));
        if wal.log.live_segment_count() > 2 {
            rewrite_oldest_entries(&mut wal);
        }
        most = most.max(wal.log.live_segment_count());
        if index % 20 == 0 {
            assert_eq!(wal.restart()[&G2].entries, kept, "after {index}");
            wal.log.trim(G1, Index(index));
        }
    }
    assert!(most <= 4, "{most} segments for three small entries");
    // Rewritten entries can be replaced and appended to like any others.
    wal.append(G2, 3, b"other");
    assert_eq!(entry_indices(&wal.restart()[&G2]), [1, 2, 3]);
    wal.append(G2, 4, b"next");
    assert_eq!(entry_indices(&wal.restart()[&G2]), [1, 2, 3, 4]);
}

#[test]
fn copies_that_are_replaced_after_a_restart_keep_no_segment() {
    let mut wal = TestLog::new(16);
    (1..=3).for_each(|index| wal.stage(G2, index, b"kept"));
    for index in 1..200 {
        if index == 100 {
            // Only rewritten copies of `G2`'s entries remain by now, and copies do not tell recovery where its log ended.
            wal.restart();
            wal.append(G2, 2, b"other");
        }
        wal.append(G1, index, &[1; 3000]);
        wal.log.trim(G1, Index(index));
        if wal.log.live_segment_count() > 2 {
            rewrite_oldest_entries(&mut wal);
        }
        assert!(wal.log.live_segment_count() <= 4, "after {index}");
    }
    assert_eq!(entry_indices(&wal.restart()[&G2]), [1, 2]);
}

#[test]
fn a_copy_of_an_entry_dropped_by_a_reset_is_ignored() {
    let mut wal = TestLog::new(16);
    wal.append(G1, 1, b"dropped");
    wal.log.stage_reset(G1, SnapshotPosition { index: Index(5), term: Term(1) });
    wal.stage(G1, 6, b"kept");
    wal.log.stage_entry_copy(G1, make_entry(1, b"dropped"));
    wal.log.stage_entry_copy(G1, make_entry(5, b"dropped"));
    wal.flush();
    assert_eq!(wal.log.first_stored_index(G1), Some(Index(6)));
    assert_eq!(entry_indices(&wal.restart()[&G1]), [6]);
}

#[test]
fn entries_are_read_back_only_while_their_segment_stays() {
    let mut wal = TestLog::new(16);
    wal.append_each(G1, 1..=4, &[1; 3000]);
    let span = wal.log.begin_read(G1, Index(2), 8192).expect("it is there");
    assert_eq!(span.length, 2 * BLOCK, "two batches of a block");
    wal.append_each(G1, 5..100, &[1; 3000]);
    wal.log.trim(G1, Index(99));
    assert!(wal.log.live_segment_count() > 5, "the read keeps it, and with it all that follow");
    let start = usize::try_from(span.offset).expect("small");
    let bytes = wal.segment_file(span.segment)[start..start + span.length].to_vec();
    let found = span.decode(&bytes).expect("as written");
    assert_eq!(found, [(G1, make_entry(2, &[1; 3000])), (G1, make_entry(3, &[1; 3000]))]);
    wal.log.end_read(&span);
    assert_eq!(wal.log.live_segment_count(), 1);
    assert!(wal.log.begin_read(G1, Index(2), 8192).is_none(), "it is gone");

    for position in 0..3000 {
        let mut bytes = bytes.clone();
        bytes[position] ^= 1;
        let refused = span.decode(&bytes).expect_err("a flipped bit");
        assert!(matches!(refused, LogError::Corrupt { .. }), "{refused}");
    }
    assert!(span.decode(&[]).is_err(), "a read that failed");
}

#[test]
fn what_is_not_durable_is_not_read_back() {
    let mut wal = TestLog::new(16);
    wal.append(G1, 1, b"durable");
    wal.seal_batch_of_one_entry(G1, 2, b"on its way");
    let span = wal.log.begin_read(G1, Index(1), usize::MAX).expect("durable");
    assert_eq!(span.length, BLOCK, "the batch that is durable");
    wal.log.end_read(&span);
    assert!(wal.log.begin_read(G1, Index(2), usize::MAX).is_none());
}

#[test]
fn batches_after_a_torn_write_are_never_recovered() {
    let mut wal = TestLog::new(16);
    wal.append(G1, 1, b"one");
    wal.seal_batch_of_one_entry(G1, 2, b"lost");
    wal.seal_batch_of_one_entry(G1, 3, b"arrived");
    wal.lose_all_but_last_write();
    assert!(wal.recover().torn_bytes > 0);
    assert_eq!(entry_indices(&wal.restart()[&G1]), [1]);

    // Overwrite the lost batch. The old batch after it is still on disk, and recovery must not replay it.
    wal.append(G1, 2, b"lost");
    assert_eq!(entry_indices(&wal.restart()[&G1]), [1, 2]);
    wal.append(G1, 3, b"new");
    assert_eq!(wal.restart()[&G1].entries[2], make_entry(3, b"new"));
}

#[test]
fn refilling_a_hole_identically_does_not_revive_later_batches() {
    // Only the restart counter in the header distinguishes the rewritten batch from the lost one in the checksum chain.
    let mut wal = TestLog::new(16);
    wal.append(G1, 1, b"one");
    wal.write_closing_batch();
    wal.seal_batch_of_one_entry(G1, 2, b"same");
    wal.seal_batch_of_one_entry(G1, 3, b"stale");
    wal.lose_all_but_last_write();
    wal.restart();
    wal.append(G1, 2, b"same");
    assert_eq!(entry_indices(&wal.restart()[&G1]), [1, 2]);
}

#[test]
fn many_staged_records_are_split_into_ordered_batches() {
    let mut wal = TestLog::new(64);
    for index in 1..=40 {
        wal.stage(G1, index, &[5; 8000]);
    }
    let mut batches = 0;
    while wal.log.has_staged() {
        wal.flush();
        batches += 1;
    }
    assert!((5..=8).contains(&batches), "{batches}");
    assert_eq!(wal.log.staged_bytes(), 0);
    assert_eq!(entry_indices(&wal.restart()[&G1]), (1..=40).collect::<Vec<_>>());
}

#[test]
fn one_entry_may_be_larger_than_a_batch() {
    let mut wal = TestLog::new(16);
    wal.append(G1, 1, b"small");
    wal.append(G1, 2, &vec![7; 12 * BLOCK]);
    wal.append(G1, 3, b"small");
    assert_eq!(entry_indices(&wal.restart()[&G1]), [1, 2, 3]);
}

#[test]
#[should_panic(expected = "do not fit an empty segment")]
fn an_entry_larger_than_a_segment_is_a_bug() {
    TestLog::new(16).seal_batch_of_one_entry(G1, 1, &vec![7; 16 * BLOCK]);
}

#[test]
#[should_panic(expected = "entry 3 of g1 comes after entry 1")]
fn a_gap_between_entries_is_a_bug() {
    let mut wal = TestLog::new(16);
    wal.stage(G1, 1, b"");
    wal.seal_batch_of_one_entry(G1, 3, b"");
}

#[test]
fn without_a_segment_everything_stays_staged() {
    let config = test_config(8);
    let mut log = Log::new(config);
    let (mut wanted, mut writes) = (Vec::new(), Vec::new());
    log.stage_entry(G1, make_entry(1, b"waits"));
    assert_eq!(log.seal_batch(&mut writes), None);
    assert!(log.has_staged() && writes.is_empty());

    log.segments_to_create(&mut wanted);
    log.segments_to_create(&mut wanted);
    assert_eq!(wanted, [SegmentId(0)], "named once");
    log.segment_creation_failed(SegmentId(0));
    log.segments_to_create(&mut wanted);
    assert_eq!(wanted, [SegmentId(0), SegmentId(0)], "and again after a failure");
    log.segment_ready(SegmentId(0));
    assert_eq!(log.seal_batch(&mut writes), Some(BatchNumber(2)));
    assert_eq!(writes.len(), 2);
    log.segments_to_create(&mut wanted);
    assert_eq!(wanted.last(), Some(&SegmentId(1)), "one ahead");
}

/// The disk fills up, so no segment can be created. Snapshots then free the existing segments.
#[test]
fn a_full_disk_heals_by_snapshots_alone() {
    let mut wal = TestLog::new(16);
    let mut index = 1;
    while wal.disk.files.len() < 4 {
        wal.append(G1, index, &[1; 3000]);
        index += 1;
    }
    let number = loop {
        wal.stage(G1, index, &[1; 3000]);
        match wal.log.seal_batch(&mut wal.writes) {
            Some(_) => wal.perform_writes(),
            None => break index,
        }
        index += 1;
    };
    assert_eq!(wal.writes.len(), 0);
    wal.log.trim(G1, Index(number - 1));
    assert_eq!(wal.log.seal_batch(&mut wal.writes), None, "only tells what was given up");
    wal.perform_writes();
    assert!(wal.log.seal_batch(&mut wal.writes).is_some());
    wal.perform_writes();
    assert!(!wal.log.has_staged());
    assert_eq!(wal.restart()[&G1].entries.last(), Some(&make_entry(number, &[1; 3000])));
}

/// The header write of a new segment is lost, but later writes to the segment reach the disk.
#[test]
fn a_segment_whose_beginning_was_lost_is_used_again() {
    let mut wal = TestLog::new(16);
    let mut index = 0;
    while wal.log.live_segment_count() < 2 {
        index += 1;
        wal.seal_batch_of_one_entry(G1, index, &[1; 3000]);
        if wal.log.live_segment_count() < 2 {
            wal.perform_writes();
        }
    }
    assert_eq!(wal.writes.len(), 2, "the head of the segment, and the batch");
    for keep in [0, 1] {
        let mut torn = wal.disk.clone();
        torn.write_sectors(&wal.writes[keep], |_| true);
        let recovered = torn.recover(&wal.config).expect("nothing was acknowledged there");
        let last = recovered.groups[&G1].entries.last().map(|entry| entry.index.0);
        assert_eq!(last, Some(index - 1));

        let mut resumed = TestLog::resume(wal.config, torn, recovered);
        for index in index..index + 30 {
            resumed.stage(G1, index, &[2; 3000]);
            resumed.log.seal_batch(&mut resumed.writes).expect("a segment is ready");
            resumed.perform_writes();
            resumed.create_segments();
        }
        let found = entry_indices(&resumed.recover().groups[&G1]);
        assert_eq!(found, (1..index + 30).collect::<Vec<_>>());
    }
}

/// The first process run crashes with nothing durable, and only writes to its second segment reach the disk.
#[test]
fn a_log_whose_first_segment_never_arrived_is_empty() {
    let mut wal = TestLog::new(16);
    let mut index = 0;
    while wal.log.live_segment_count() < 2 {
        index += 1;
        wal.seal_batch_of_one_entry(G1, index, &[1; 3000]);
    }
    let [.., head, batch] = &wal.writes[..] else { panic!("two segments were begun") };
    let mut header = head.clone();
    header.bytes.truncate(BLOCK);
    for arrived in [vec![header], vec![head.clone()], vec![head.clone(), batch.clone()]] {
        let mut disk = wal.disk.clone();
        disk.pending_writes = arrived;
        disk.lose_power(|| true);
        let recovered = disk.recover(&wal.config).expect("nothing was acknowledged");
        assert!(recovered.groups.is_empty());

        let mut resumed = TestLog::resume(wal.config, disk, recovered);
        resumed.append(G1, 1, b"anew");
        assert_eq!(resumed.recover().groups[&G1].entries, [make_entry(1, b"anew")]);
    }
}

/// A segment's header write was lost, so the file still starts with zeros or an old segment's header.
#[test]
fn a_lost_header_of_the_newest_segment_is_detected() {
    for segments in [1, 2, 9] {
        let mut wal = TestLog::new(16);
        let (mut index, mut started, mut before) = (0, 0, wal.disk.clone());
        while started < segments {
            index += 1;
            let newest = wal.log.head_segment();
            let files = wal.disk.clone();
            wal.append(G1, index, &[1; 3000]);
            if wal.log.head_segment() != newest {
                (started, before) = (started + 1, files);
            }
            wal.log.trim(G1, Index(index.saturating_sub(6)));
        }
        wal.append(G1, index + 1, b"acknowledged");
        wal.write_closing_batch();
        let newest = wal.log.head_segment().expect("one was begun");
        let head = before.files[&newest][..BLOCK].to_vec();
        assert_eq!(head.iter().all(|&byte| byte == 0), segments < 9, "used again in the end");
        wal.segment_file(newest)[..BLOCK].copy_from_slice(&head);
        match wal.disk.recover(&wal.config) {
            Ok(found) => assert!(found.groups[&G1].votes_lost, "{segments}: {found:?}"),
            Err(error) => assert_eq!(error, LogError::MissingSegment { start: BatchNumber(1) }),
        }
    }
}

/// All batches are gone, but the segment headers prove that durable batches existed.
#[test]
fn a_log_of_nothing_but_headers_is_refused() {
    let mut wal = TestLog::new(16);
    wal.fill_segments(&mut 0, 3);
    wal.disk.files.values_mut().for_each(|file| file[BLOCK..].fill(0));
    let error = wal.disk.recover(&wal.config).expect_err("all of it is gone");
    assert_eq!(error, LogError::MissingSegment { start: BatchNumber(1) });
    wal.disk.files.remove(&SegmentId(1));
    wal.disk.recover(&wal.config).expect_err("all of it is gone");
}

#[test]
fn a_missing_segment_file_is_detected() {
    let mut wal = TestLog::new(16);
    wal.append_each(G1, 1..60, &[1; 3000]);
    wal.write_closing_batch();
    let segments = wal.log.live_segment_count();
    assert!(segments > 3);
    for (position, (&segment, _)) in wal.disk.files.iter().enumerate() {
        let mut disk = wal.disk.clone();
        disk.files.remove(&segment);
        let result = disk.recover(&wal.config);
        // The absence of the last segment is undetectable, because nothing refers to it. A missing spare is harmless.
        assert_eq!(result.is_err(), position < segments - 1, "{segment}: {result:?}");
    }
}

#[test]
fn a_log_with_another_identity_is_rejected() {
    let mut wal = TestLog::new(16);
    wal.append(G1, 1, b"");
    let mut foreign = wal.config;
    foreign.owner.node = NodeId(7);
    let error = wal.disk.recover(&foreign).expect_err("another node's");
    assert_eq!(error.to_string(), "segment-0 belongs to node 2, not to node 7");

    wal.config.segment_bytes *= 2;
    let error = wal.disk.recover(&wal.config).expect_err("another length");
    assert_eq!(error.to_string(), "segment-0 has 65536 bytes instead of 131072");

    wal.config.segment_bytes /= 2;
    wal.segment_file(SegmentId(0))[8] = 9;
    let error = wal.disk.recover(&wal.config).expect_err("another version");
    assert!(error.to_string().contains("format version 9"), "{error}");
}

/// Two writers resume from the same log position, as if a restart had found the first one's writes unreadable.
#[test]
fn the_chain_refuses_a_successor_of_another_batch() {
    let mut wal = TestLog::new(16);
    wal.append(G1, 1, b"one");
    wal.restart();
    let mut twin = Log::resume(wal.config, wal.recover().log_state);

    let mut stale = Vec::new();
    for (index, payload) in [(2, b"lost"), (3, b"late")] {
        twin.stage_entry(G1, make_entry(index, payload));
        twin.seal_batch(&mut stale);
    }
    wal.append(G1, 2, b"kept");
    wal.disk.pending_writes.extend(stale.pop());
    wal.disk.lose_power(|| true);
    assert_eq!(entry_indices(&wal.restart()[&G1]), [1, 2]);
}

/// A crash loses one batch but keeps the next, which is the only record that the oldest segment was freed. That segment
/// must not be reused yet: if the batch written in the gap were lost too, the log would have no start.
#[test]
fn a_segment_released_by_a_lost_batch_is_not_overwritten() {
    let mut wal = TestLog::new(16);
    let mut index = 0;
    wal.fill_segments(&mut index, 2);
    wal.log.trim(G1, Index(index));
    assert_eq!(wal.log.live_segment_count(), 1);
    for index in index + 1..=index + 2 {
        wal.seal_batch_of_one_entry(G1, index, b"");
    }
    wal.lose_all_but_last_write();
    wal.disk.files.remove(&SegmentId(2)).expect("the spare");

    let mut log = Log::resume(wal.config, wal.recover().log_state);
    let mut wanted = Vec::new();
    log.segments_to_create(&mut wanted);
    assert_eq!(wanted, [SegmentId(2)], "the first segment is no spare yet");
    log.stage_entry(G1, make_entry(index + 1, b""));
    log.seal_batch(&mut wal.writes);
    wal.disk.perform_writes(&mut log, &mut wal.writes);
    log.segment_creation_failed(SegmentId(2));
    wanted.clear();
    log.segments_to_create(&mut wanted);
    assert_eq!(wanted, [], "now it is");
}

/// The I/O driver stops zeroing a new segment file when the log is blocked on it.
#[test]
fn the_log_waits_for_a_new_segment_only_when_it_is_out_of_space() {
    let mut wal = TestLog::new(16);
    assert_eq!(wal.log.awaited_segment(), None);
    let (mut wanted, mut index) = (Vec::new(), 0);
    // Fill the current and the spare segment without creating the next file, until the log has to wait for it.
    let awaited = loop {
        wal.log.segments_to_create(&mut wanted);
        index += 1;
        wal.log.stage_entry(G1, make_entry(index, &[1; 3000]));
        if wal.log.seal_batch(&mut wal.writes).is_none() {
            break wal.log.awaited_segment();
        }
        assert_eq!(wal.log.awaited_segment(), None, "entry {index} was sealed");
        wal.perform_writes();
    };
    assert_eq!(awaited, wanted.first().copied(), "the one that was asked for");
    assert!(awaited.is_some());
    wal.log.segment_ready(awaited.expect("just seen"));
    assert_eq!(wal.log.awaited_segment(), None);
    wal.log.seal_batch(&mut wal.writes).expect("a segment is ready");
}

#[test]
fn creating_the_first_segment_is_never_reported_as_blocking_the_log() {
    let mut log = Log::new(test_config(16));
    let mut wanted = Vec::new();
    log.segments_to_create(&mut wanted);
    log.stage_entry(G1, make_entry(1, b"first"));
    assert!(log.seal_batch(&mut Vec::new()).is_none() && wanted.len() == 1);
    assert_eq!(log.awaited_segment(), None, "every block of it is better written before the first");
}
