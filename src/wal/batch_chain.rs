//! Replays a chain of batches linked by their header checksums.
//!
//! Recovery may find several chains: the log itself, batches that an earlier process wrote after a torn write, and
//! remains of partly overwritten segments. It replays each separately, and picks the log at the end.

use std::collections::BTreeMap;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, Index};

use super::batch::{Batch, BatchHeader};
use super::damage::{self, DamageId, DamagedRange};
use super::log::WriteHead;
use super::read_span::Extent;
use super::record::{GroupRecord, Record};
use super::rewrites::RewrittenEntries;
use super::segment::SegmentHeader;
use super::segment_index::SegmentIndex;
use super::{
    BLOCK, BatchNumber, EntryRecord, LogError, LossRecord, PayloadBudget, RecoveredGroup, SegmentId,
};

/// A sequence of batches linked by their header checksums, and the state replayed from them.
#[derive(Debug, Default)]
pub(super) struct BatchChain {
    /// The segments that hold these batches, and which groups still need entries in each.
    pub(super) segment_index: SegmentIndex,
    /// Each group's state as replayed so far. Entries that were rewritten to free old segments are kept separately.
    recovered_groups: BTreeMap<GroupId, RecoveredGroup>,
    payload_budget: PayloadBudget,
    /// The groups whose entries are currently ignored, because earlier entries are lost.
    gaps_by_group: VecMap<GroupId, GroupLogGap>,
    /// For each group, the damaged log ranges that a `LossRecord` already covers. Replay does not count them as new.
    reported_damage_ids: VecMap<GroupId, VecSet<DamageId>>,
    pub(super) damaged_ranges: Vec<DamagedRange>,
    /// Whether batches with unknown contents are lost, so that any group may have lost data.
    pub(super) has_lost_unknown_batches: bool,
    /// The segment and offset of the batch after the last replayed one, if it was fully written and then damaged.
    pub(super) damaged_next_batch_at: Option<(SegmentId, u64)>,
    rewritten_entries: VecMap<GroupId, RewrittenEntries>,
    /// Each group's last index in the segments that were released for reuse. Recovery drops the entries up to it, or a
    /// replica that lost its snapshot would rely on entries that are about to be overwritten.
    pub(super) last_released_indices: VecMap<GroupId, Index>,
    pub(super) last_batch: BatchNumber,
    pub(super) last_header_crc: u32,
    /// The restart counter of the process that wrote the last replayed batch.
    restart_count: u32,
    /// The last batch that contains records.
    pub(super) last_data_batch: BatchNumber,
    pub(super) write_head: Option<WriteHead>,
    /// If replay stopped at a damaged batch: the group and index of each of that batch's entries, if known.
    pub(super) damaged_entries: Vec<(GroupId, Index)>,
    pub(super) batch_count: u64,
    pub(super) replayed_bytes: u64,
    /// The error from replaying these batches, if any. It rules them out as the real log, despite valid checksums.
    pub(super) replay_error: Option<LogError>,
}

/// The results of the first recovery pass, which the second pass needs to read past damage in the log.
pub(super) struct FirstRecoveryPassResult {
    pub(super) durable_upto: BatchNumber,
    /// For each segment newer than the one being read: its first batch, and which process start wrote it.
    pub(super) later_segments: Vec<(BatchNumber, u32)>,
}

impl FirstRecoveryPassResult {
    /// Whether an earlier recovery discarded this batch as torn or damaged. That shows in a segment written after a
    /// restart, whose batch numbers start at or below this batch's.
    fn was_discarded_at_restart(&self, header: &BatchHeader) -> bool {
        self.later_segments
            .iter()
            .any(|&(first, run)| first <= header.number && run > header.restart_count)
    }
}

/// A gap in one group's records, caused by damage, that makes recovery ignore the group's later entries.
#[derive(Clone, Copy, Debug)]
enum GroupLogGap {
    /// The entry at this index is lost. Replay resumes with a new entry at or before this index.
    LostEntry(Index),
    /// Some log writes were lost, and it is unknown whether they overwrote this group's entries. The group's entries
    /// are ignored until a record says at which index its log resumes.
    LostUnknownBatches,
}

impl BatchChain {
    pub(super) fn new(payload_budget: PayloadBudget) -> Self {
        Self { payload_budget, ..Self::default() }
    }

    pub(super) fn is_valid_next_batch(&self, header: &BatchHeader) -> bool {
        header.number == self.last_batch.next()
            && header.prev_crc == self.last_header_crc
            && header.restart_count >= self.restart_count
    }

    pub(super) fn contains_segment(&self, segment: SegmentId) -> bool {
        self.segment_index.segments.iter().any(|held| held.id == segment)
    }

    /// Replays a segment until the checksum chain breaks, calling `seen` for each batch. The segment's first batch must
    /// be intact, and must continue or start this chain.
    pub(super) fn replay_segment(
        &mut self,
        segment: SegmentId,
        header: &SegmentHeader,
        bytes: &[u8],
        mut seen: impl FnMut(&Batch<'_>),
    ) {
        self.segment_index.begin_segment(segment, header.first_batch, header.salt);
        let salt = header.salt;
        let mut offset = BLOCK;
        loop {
            self.write_head = Some(WriteHead { segment, salt, offset: offset as u64 });
            self.damaged_entries.clear();
            let Some(batch) = Batch::parse(&bytes[offset..], salt) else { break };
            if self.batch_count > 0 && !self.is_valid_next_batch(&batch.header) {
                break;
            }
            if !batch.payload_is_intact() {
                self.damaged_entries = batch.entry_indices();
                break;
            }
            if let Err(reason) = self.replay_batch(offset as u64, &batch, true) {
                let batch = batch.header.number;
                self.replay_error = Some(LogError::InvalidBatch { segment, batch, reason });
                break;
            }
            seen(&batch);
            offset += batch.disk_bytes();
        }
        self.damaged_next_batch_at = None;
        self.detect_damaged_next_batch(segment, salt, bytes, offset);
    }

    /// Records `offset` as damaged if the next expected batch was fully written there and corrupted afterwards.
    pub(super) fn detect_damaged_next_batch(
        &mut self,
        segment: SegmentId,
        salt: u64,
        bytes: &[u8],
        offset: usize,
    ) {
        let rest = bytes.get(offset..).unwrap_or_default();
        if self.batch_count > 0
            && damage::is_batch_damaged(rest, salt, self.last_batch.next(), self.last_header_crc)
        {
            self.damaged_next_batch_at = Some((segment, offset as u64));
        }
    }

    /// Replays a segment of a damaged log. Records unreadable durable batches as lost, and continues after them.
    pub(super) fn salvage_segment(
        &mut self,
        segment: SegmentId,
        header: &SegmentHeader,
        bytes: &[u8],
        bounds: &FirstRecoveryPassResult,
    ) {
        let (salt, upto) = (header.salt, bounds.durable_upto);
        let (mut offset, mut suspect) = (BLOCK, None);
        let mut started = false;
        while offset < bytes.len() && self.replay_error.is_none() {
            let batch = Batch::parse(&bytes[offset..], salt);
            let Some(batch) = batch.filter(|batch| self.can_salvage(batch, bounds)) else {
                suspect.get_or_insert(offset);
                offset += BLOCK;
                continue;
            };
            if !std::mem::replace(&mut started, true) {
                self.segment_index.begin_segment(segment, header.first_batch, salt);
                if batch.header.number != header.first_batch || !batch.payload_is_intact() {
                    self.segment_index.mark_preamble_damaged();
                }
            }
            let (number, before) = (batch.header.number, suspect.take().unwrap_or(offset));
            if self.batch_count > 0 && number > self.last_batch.next() {
                self.mark_batches_lost(segment, before as u64, number.0 - 1);
            }
            if let Err(reason) = self.salvage_batch(segment, offset, &batch, upto) {
                self.replay_error = Some(LogError::InvalidBatch { segment, batch: number, reason });
            }
            offset += batch.disk_bytes();
            self.write_head = Some(WriteHead { segment, salt, offset: offset as u64 });
            self.damaged_next_batch_at = None;
            self.detect_damaged_next_batch(segment, salt, bytes, offset);
        }
    }

    /// Whether recovery of a damaged log may replay `batch` next, either directly or by skipping lost batches.
    fn can_salvage(&self, batch: &Batch<'_>, bounds: &FirstRecoveryPassResult) -> bool {
        let (header, upto) = (&batch.header, bounds.durable_upto);
        let follows = self.batch_count == 0 || self.is_valid_next_batch(header);
        let behind = header.number > self.last_batch.next() && header.number <= upto.next();
        let readable = header.number <= upto || batch.payload_is_intact();
        let counts = readable && !bounds.was_discarded_at_restart(header);
        counts && (follows || behind && header.restart_count >= self.restart_count)
    }

    fn salvage_batch(
        &mut self,
        segment: SegmentId,
        offset: usize,
        batch: &Batch<'_>,
        upto: BatchNumber,
    ) -> Result<(), String> {
        let at = offset as u64;
        if batch.payload_is_intact() {
            return self.replay_batch(at, batch, batch.header.number <= upto);
        }
        let number = batch.header.number;
        let lost_entries = Some(batch.entry_indices());
        let (first_batch, last_batch) = (number, number);
        let damage = DamagedRange { segment, offset: at, first_batch, last_batch, lost_entries };
        self.damaged_ranges.push(damage);
        self.record_batch_extent(at, batch)?;
        for descriptor in batch.record_descriptors() {
            if let Some(index) = descriptor.entry_index() {
                self.mark_entry_lost(descriptor.group(), index, descriptor.is_entry_copy());
                continue;
            }
            let record = descriptor.decode_record(&[]).ok_or("a record of unknown kind")?;
            self.replay_record(number, record, true)?;
        }
        self.advance_past_batch(batch);
        Ok(())
    }

    /// Records the batches up to `last_batch` as lost. Their contents are unknown, so every group is affected.
    pub(super) fn mark_batches_lost(&mut self, segment: SegmentId, offset: u64, last_batch: u64) {
        let (first_batch, last_batch) = (self.last_batch.next(), BatchNumber(last_batch));
        let damage = DamagedRange { segment, offset, first_batch, last_batch, lost_entries: None };
        self.damaged_ranges.push(damage);
        self.has_lost_unknown_batches = true;
        for (&group, recovered) in &mut self.recovered_groups {
            self.gaps_by_group.insert(group, GroupLogGap::LostUnknownBatches);
            recovered.entries_lost = true;
            recovered.votes_lost = true;
        }
    }

    /// Records that an entry is unreadable. If `copy`, the damaged record is a rewrite of an earlier entry.
    fn mark_entry_lost(&mut self, group: GroupId, index: Index, copy: bool) {
        if copy {
            self.group_or_insert(group);
            if !self.segment_index.is_entry_dropped(group, index) {
                self.rewritten_entries.entry(group).or_default().add_damaged(index);
            }
            return;
        }
        self.group_or_insert(group).entries_lost = true;
        match self.gaps_by_group.get(&group) {
            Some(GroupLogGap::LostUnknownBatches) => return,
            Some(GroupLogGap::LostEntry(first)) if *first <= index => return,
            _ => _ = self.gaps_by_group.insert(group, GroupLogGap::LostEntry(index)),
        }
        self.truncate_after(group, index.previous());
    }

    fn truncate_after(&mut self, group: GroupId, index: Index) {
        self.segment_index.truncate_after(group, index);
        self.rewritten_entries.entry(group).or_default().truncate_from(index.next());
        let entries = &mut self.group_or_insert(group).entries;
        entries.truncate(entries.partition_point(|entry| entry.index <= index));
    }

    fn group_or_insert(&mut self, group: GroupId) -> &mut RecoveredGroup {
        let lost = self.has_lost_unknown_batches;
        if lost && !self.recovered_groups.contains_key(&group) {
            self.gaps_by_group.insert(group, GroupLogGap::LostUnknownBatches);
        }
        self.recovered_groups.entry(group).or_insert_with(|| RecoveredGroup {
            entries_lost: lost,
            votes_lost: lost,
            ..RecoveredGroup::default()
        })
    }

    fn replay_batch(
        &mut self,
        offset: u64,
        batch: &Batch<'_>,
        durable: bool,
    ) -> Result<(), String> {
        let number = batch.header.number;
        self.record_batch_extent(offset, batch)?;
        for record in batch.records(|_| true) {
            self.replay_record(number, record?, durable)?;
        }
        self.advance_past_batch(batch);
        Ok(())
    }

    /// Records where the batch lies in its segment file. Fails if its number, read from disk, cannot be in that segment.
    fn record_batch_extent(&mut self, offset: u64, batch: &Batch<'_>) -> Result<(), String> {
        let number = batch.header.number;
        if !self.segment_index.batch_fits_last_segment(number) {
            return Err("its number is none of its segment".to_owned());
        }
        self.segment_index
            .record_batch_extent(number, Extent { offset, bytes: batch.disk_bytes() });
        Ok(())
    }

    /// Replays one record, unless it depends on lost records. `durable` is whether it is known to have been durable.
    fn replay_record(
        &mut self,
        batch: BatchNumber,
        record: GroupRecord,
        durable: bool,
    ) -> Result<(), String> {
        self.group_or_insert(record.group);
        if let Record::DataLoss(_, loss) = &record.record {
            self.reported_damage_ids.entry(record.group).or_default().insert(*loss);
        }
        if !self.accept_record_after_loss(&record) {
            return Ok(());
        }
        if self.segment_index.apply_record(batch, &record).map_err(|gap| gap.to_string())? {
            self.apply_record(record, durable);
        }
        Ok(())
    }

    /// Whether every damaged log range found so far that may affect `group` is already noted in a `LossRecord`.
    fn is_all_damage_reported(&self, group: GroupId) -> bool {
        let reported = self.reported_damage_ids.get(&group);
        let mut ranges = self.damaged_ranges.iter().filter(|damage| damage.may_affect(group));
        ranges.all(|damage| reported.is_some_and(|ids| ids.contains(&damage.damage_id())))
    }

    /// Whether a record can be replayed although earlier records of its group are lost. Clears the group's `GroupLogGap`
    /// if the record closes the gap.
    fn accept_record_after_loss(&mut self, written: &GroupRecord) -> bool {
        let group = written.group;
        let Some(&gap) = self.gaps_by_group.get(&group) else { return true };
        let closes = match (&written.record, gap) {
            (Record::Entry(entry), GroupLogGap::LostEntry(index)) if entry.index <= index => true,
            (Record::EntryCopy(copy), GroupLogGap::LostEntry(index)) if copy.index < index => false,
            (Record::Entry(_) | Record::EntryCopy(_), _) => return false,
            (Record::DataLoss(loss, _), GroupLogGap::LostEntry(index)) => {
                loss.resume_after_index < index
            }
            (Record::DataLoss(loss, _), GroupLogGap::LostUnknownBatches) => {
                loss.resume_after_index < Index(u64::MAX) && self.is_all_damage_reported(group)
            }
            (Record::Reset(_) | Record::GroupRetired, _) => true,
            (Record::HardState(..) | Record::RepeatedReset(_) | Record::LossRepaired, _) => false,
        };
        if closes {
            self.gaps_by_group.remove(&group);
            self.group_or_insert(group).entries_lost = false;
        }
        true
    }

    fn advance_past_batch(&mut self, batch: &Batch<'_>) {
        let number = batch.header.number;
        self.last_batch = number;
        self.last_header_crc = batch.header_crc;
        self.restart_count = batch.header.restart_count;
        if !batch.is_empty() {
            self.last_data_batch = self.last_batch;
        }
        self.batch_count += 1;
        self.replayed_bytes += batch.disk_bytes() as u64;
    }

    fn apply_record(&mut self, mut record: GroupRecord, durable: bool) {
        if let Record::Entry(entry) | Record::EntryCopy(entry) = &mut record.record {
            self.payload_budget.charge_entry(entry);
        }
        let known = matches!(record.record, Record::DataLoss(..))
            && self.is_all_damage_reported(record.group);
        let group = self.recovered_groups.entry(record.group).or_default();
        let copies = self.rewritten_entries.entry(record.group).or_default();
        match record.record {
            Record::Entry(entry) => {
                copies.truncate_from(entry.index);
                append_entry(&mut group.entries, entry);
            }
            Record::EntryCopy(entry) => copies.add_intact_copy(entry),
            Record::HardState(state, _) => {
                group.hard_state = Some(state);
                group.votes_lost &= !durable;
            }
            // A new segment repeats a group's last log reset. The repeat gets here only if the original is missing.
            Record::RepeatedReset(mark) | Record::Reset(mark) => {
                group.last_reset = Some(mark);
                group.is_retired = false;
                group.entries.clear();
                *copies = RewrittenEntries::default();
            }
            Record::GroupRetired => {
                group.last_reset = None;
                group.is_retired = true;
                group.data_loss = LossRecord::for_retired_group(group.data_loss);
                group.entries.clear();
                *copies = RewrittenEntries::default();
            }
            Record::DataLoss(loss, _) => {
                group.data_loss = Some(loss);
                if loss.resume_after_index < Index(u64::MAX) {
                    if known {
                        // The damage found so far was already recorded by this record, so do not report it as new.
                        (group.entries_lost, group.votes_lost) = (false, false);
                        copies.clear_damaged_indices();
                    }
                    group.last_reset.take_if(|mark| mark.index > loss.resume_after_index);
                    let kept = |entry: &EntryRecord| entry.index <= loss.resume_after_index;
                    group.entries.truncate(group.entries.partition_point(kept));
                    copies.truncate_from(loss.resume_after_index.next());
                }
            }
            Record::LossRepaired => group.data_loss = None,
        }
    }

    /// Takes each group's replayed state, including the entries that were copied forward to free old segments.
    pub(super) fn take_groups(&mut self) -> BTreeMap<GroupId, RecoveredGroup> {
        for (group, copies) in std::mem::take(&mut self.rewritten_entries) {
            let recovered = self.recovered_groups.entry(group).or_default();
            recovered.entries_lost |= copies.prepend_to(&mut recovered.entries);
        }
        for (group, last) in std::mem::take(&mut self.last_released_indices) {
            let entries = &mut self.recovered_groups.entry(group).or_default().entries;
            entries.drain(..entries.partition_point(|entry| entry.index <= last));
        }
        for (group, recovered) in &mut self.recovered_groups {
            recovered.replica = self.segment_index.groups.get(group).and_then(|it| it.replica);
        }
        std::mem::take(&mut self.recovered_groups)
    }
}

/// Appends `entry`, replacing all entries from its index on.
fn append_entry(entries: &mut Vec<EntryRecord>, entry: EntryRecord) {
    let first = entries.first().map_or(entry.index, |first| first.index);
    let keep = entry.index.0.saturating_sub(first.0);
    entries.truncate(usize::try_from(keep).expect("an index within memory"));
    entries.push(entry);
}
