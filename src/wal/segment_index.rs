//! Tracks each group's records in the log, and the segments that those records pin.
//!
//! The writer and recovery share this code, so a restart rebuilds the same state.

use std::collections::VecDeque;
use std::ops::Range;

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::{GroupId, Index};

use super::damage::DamageId;
use super::locations::{EntryLocations, EntryRun};
use super::read_span::{BatchExtents, Extent, SegmentReadRange};
use super::record::{GroupRecord, Record};
use super::{BatchNumber, HardStateRecord, LossRecord, ReplicaRecord, SegmentId, SnapshotPosition};

/// The in-memory index of a log: its segments, per-group state and entry locations.
#[derive(Debug, Default)]
pub(super) struct SegmentIndex {
    /// Segments in use, oldest first. The last is the one being written.
    pub(super) segments: VecDeque<Segment>,
    /// Every group ever seen in the log.
    pub(super) groups: VecMap<GroupId, GroupLogState>,
    /// Where each group's entries are in the segments in use. Omits only the entries that were overwritten or dropped.
    locations: VecMap<GroupId, EntryLocations>,
    /// The oldest batch to keep readable. Its segment and all later ones are retained even if snapshots cover them.
    retain_from_batch: Option<BatchNumber>,
}

/// A segment in use.
#[derive(Debug, Default)]
pub(super) struct Segment {
    pub(super) id: SegmentId,
    /// The number of the segment's first batch (its preamble).
    pub(super) first_batch: BatchNumber,
    /// Whether the segment's first batch, which repeats each group's state, is damaged. The log cannot start with such
    /// a segment, so it is released together with the previous segment.
    preamble_damaged: bool,
    salt: u64,
    /// The positions of the segment's batches that contain entries.
    batch_extents: BatchExtents,
    /// The size of all entries that were written here. Most of the rest pads batches to whole blocks.
    pub(super) entry_bytes: u64,
    /// The groups that still need this segment. Grows only in the last segment.
    pinning_groups: VecMap<GroupId, SegmentPin>,
    /// The newest batch at the time when the segment was found to be unneeded. The segment is kept until that batch is
    /// durable, because the batch may hold the record that made it unneeded.
    unpinned_since_batch: Option<BatchNumber>,
    /// The number of reads in flight. The segment is not released until they complete.
    reads_in_flight: u32,
}

/// One group's live entries in a segment, which keep the segment from being released.
#[derive(Clone, Copy, Debug, Default)]
struct SegmentPin {
    /// The group's last entry in the segment that is not replaced, rewritten or covered by a snapshot.
    last: Index,
    /// The size of the group's entries that were live when written here: an upper bound on the cost of moving them.
    entry_bytes: usize,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GroupLogState {
    pub(super) hard_state: Option<HardStateRecord>,
    /// What the replica needs of other files, as last logged. `None` unless `hard_state` is set.
    pub(super) replica: Option<ReplicaRecord>,
    /// The snapshot position at which the group's log was last reset.
    pub(super) last_reset: Option<SnapshotPosition>,
    /// Whether the group has left this node, so that only its hard state still matters.
    is_retired: bool,
    /// The kind of data that the group's replica may have lost.
    pub(super) data_loss: Option<LossRecord>,
    /// The index of the group's last entry, if known. A new entry must follow it or replace an existing one.
    last_index: Option<Index>,
    /// The last index covered by a durable snapshot; advanced by `trim`. Cleared when the group retires, because its
    /// snapshots are removed and its entries start anew if it returns.
    snapshot_index: Index,
}

/// The error for an entry whose index would leave a gap after the group's last entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("entry {index} of {group} comes after entry {last}")]
pub(super) struct EntryIndexGapError {
    group: GroupId,
    index: Index,
    last: Index,
}

/// A group whose entries keep the log's oldest segment from being released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupPinningOldestSegment {
    /// The ID of the group whose entries keep the oldest segment in use.
    pub group: GroupId,
    /// The group's last needed entry in the oldest segment.
    pub last: Index,
    /// An upper bound on the bytes needed to rewrite the group's entries in the oldest segment.
    pub bytes_to_rewrite: usize,
}

impl GroupLogState {
    /// Whether the group's log was last reset to the snapshot position `mark`.
    fn was_reset_to_snapshot(&self, mark: SnapshotPosition) -> bool {
        !self.is_retired && self.last_reset == Some(mark)
    }

    /// Whether the entry at `index` was dropped, because the group left this node or its log was reset or truncated.
    fn is_entry_dropped(&self, index: Index) -> bool {
        self.is_retired
            || self.last_reset.is_some_and(|mark| index <= mark.index)
            || self.last_index.is_some_and(|last| index > last)
    }
}

impl SegmentIndex {
    /// Registers a new segment as the one being written.
    pub(super) fn begin_segment(&mut self, id: SegmentId, first_batch: BatchNumber, salt: u64) {
        self.segments.push_back(Segment { id, first_batch, salt, ..Segment::default() });
    }

    pub(super) fn mark_preamble_damaged(&mut self) {
        self.segments.back_mut().expect("a preamble lies in a segment").preamble_damaged = true;
    }

    /// Records the position of `batch` in the last segment.
    pub(super) fn record_batch_extent(&mut self, batch: BatchNumber, extent: Extent) {
        let current = self.segments.back_mut().expect("a batch lies in a segment");
        current.batch_extents.push(current.first_batch, batch, extent);
    }

    /// Whether `batch` may join the last segment: its number minus that of the segment's first batch must fit a `u32`.
    pub(super) fn batch_fits_last_segment(&self, batch: BatchNumber) -> bool {
        let first = self.segments.back().map_or(0, |segment| segment.first_batch.0);
        batch.0.checked_sub(first).is_some_and(|offset| u32::try_from(offset).is_ok())
    }

    /// Returns the oldest batch still needed. Earlier batches may be gone.
    pub(super) fn log_start_batch(&self) -> BatchNumber {
        self.segments.front().expect("a batch lies in a segment").first_batch
    }

    /// Updates the index for a record of `batch` in the newest segment. Returns false if nothing changes: the record is
    /// a copy of an entry that has since been dropped, or repeats a known log reset at the start of a segment.
    ///
    /// # Errors
    /// If entries are missing before the record.
    pub(super) fn apply_record(
        &mut self,
        batch: BatchNumber,
        written: &GroupRecord,
    ) -> Result<bool, EntryIndexGapError> {
        let group = written.group;
        let group_state = self.groups.entry(group).or_default();
        match &written.record {
            Record::Entry(entry) => {
                let index = entry.index;
                if let Some(last) = group_state.last_index
                    && index > last.next()
                {
                    return Err(EntryIndexGapError { group, index, last });
                }
                // An entry at or below the last index overwrites the log's tail. Assume that it does if the last index
                // is unknown, which happens when recovery has found only copies of old entries.
                let replaces =
                    group_state.last_index.replace(index).is_none_or(|last| index <= last);
                let is_needed = index > group_state.snapshot_index;
                self.record_entry(group, batch, index, replaces);
                if is_needed {
                    self.pin_last_segment(group, index, written.encoded_len());
                }
            }
            Record::EntryCopy(entry) if group_state.is_entry_dropped(entry.index) => {
                return Ok(false);
            }
            Record::EntryCopy(entry) => {
                self.record_entry_copy(group, batch, entry.index, written.encoded_len());
            }
            Record::HardState(state, replica) => {
                group_state.hard_state = Some(*state);
                group_state.replica = replica.or(group_state.replica);
            }
            Record::RepeatedReset(mark) if group_state.was_reset_to_snapshot(*mark) => {
                return Ok(false);
            }
            Record::Reset(mark) | Record::RepeatedReset(mark) => {
                // Each new segment repeats a group's last log reset. Apply such a copy, because the original was not
                // seen: the log starts in this segment, or the original and the records after it were lost.
                let is_original = matches!(written.record, Record::Reset(_));
                group_state.last_reset = Some(*mark);
                group_state.last_index = is_original.then_some(mark.index);
                group_state.is_retired = false;
                self.drop_entries(group);
            }
            Record::GroupRetired => {
                *group_state = GroupLogState {
                    hard_state: group_state.hard_state,
                    replica: group_state.replica.map(|it| it.truncated(Index::ZERO)),
                    data_loss: LossRecord::for_retired_group(group_state.data_loss),
                    is_retired: true,
                    ..GroupLogState::default()
                };
                self.drop_entries(group);
            }
            Record::DataLoss(data_loss, _) => {
                group_state.data_loss = Some(*data_loss);
                let last = data_loss.resume_after_index;
                group_state.last_reset.take_if(|mark| mark.index > last);
                group_state.replica = group_state.replica.map(|it| it.truncated(last));
                self.truncate_after(group, last);
            }
            Record::LossRepaired => group_state.data_loss = None,
        }
        Ok(true)
    }

    /// Whether the group has dropped its entry at `index`, so that rewriting it to a new segment would have no effect.
    pub(super) fn is_entry_dropped(&self, group: GroupId, index: Index) -> bool {
        self.groups.get(&group).is_some_and(|state| state.is_entry_dropped(index))
    }

    pub(super) fn truncate_after(&mut self, group: GroupId, index: Index) {
        let state = self.groups.entry(group).or_default();
        if state.last_index.is_none_or(|last| last <= index) {
            return;
        }
        state.last_index = Some(index);
        if let Some(locations) = self.locations.get_mut(&group) {
            locations.truncate_from(index.next());
        }
        (0..self.segments.len())
            .for_each(|at| self.recompute_last_needed_entry(at, group, index.next()));
    }

    /// Records an entry's location. If `replaces`, the entry supersedes all entries from `index` on.
    fn record_entry(&mut self, group: GroupId, batch: BatchNumber, index: Index, replaces: bool) {
        self.locations.entry(group).or_default().append(index, batch);
        if replaces {
            (0..self.segments.len())
                .for_each(|at| self.recompute_last_needed_entry(at, group, index));
        }
    }

    fn record_entry_copy(
        &mut self,
        group: GroupId,
        batch: BatchNumber,
        index: Index,
        bytes: usize,
    ) {
        let before = self.locations.entry(group).or_default().relocate(index, batch);
        if index > self.snapshot_index(group) {
            self.pin_last_segment(group, index, bytes);
        }
        let Some(at) = before.map(|before| self.segment_position_of(before)) else { return };
        // The group needs the old segment until its last entry there has been copied, so recheck only after that entry.
        if self.segments[at].pinning_groups.get(&group).is_some_and(|pin| pin.last == index) {
            self.recompute_last_needed_entry(at, group, index);
        }
    }

    /// Keeps the newest segment from being released, because no snapshot covers its entry of `group` at `index`.
    fn pin_last_segment(&mut self, group: GroupId, index: Index, bytes: usize) {
        let current = self.segments.back_mut().expect("an entry lies in a segment");
        current.entry_bytes += bytes as u64;
        let pin = current.pinning_groups.entry(group).or_default();
        pin.last = pin.last.max(index);
        pin.entry_bytes += bytes;
    }

    /// Recomputes the last entry that the group needs in segment `at`, after its entries from `from` on were dropped or
    /// moved.
    fn recompute_last_needed_entry(&mut self, at: usize, group: GroupId, from: Index) {
        let (batches, trimmed) = (self.batches_of_segment(at), self.snapshot_index(group));
        let held = &mut self.segments[at].pinning_groups;
        let Some(pin) = held.get_mut(&group).filter(|pin| pin.last >= from) else { return };
        let locations = self.locations.get(&group);
        match locations.and_then(|it| it.last_entry_in_batches(batches, trimmed)) {
            Some(last) => pin.last = last,
            None => _ = held.remove(&group),
        }
    }

    fn snapshot_index(&self, group: GroupId) -> Index {
        self.groups.get(&group).map_or(Index::ZERO, |state| state.snapshot_index)
    }

    /// Returns the position in `segments` of the segment that contains `batch`.
    fn segment_position_of(&self, batch: BatchNumber) -> usize {
        self.segments.partition_point(|segment| segment.first_batch <= batch) - 1
    }

    fn batches_of_segment(&self, at: usize) -> Range<BatchNumber> {
        let next = self.segments.get(at + 1).map(|next| next.first_batch);
        self.segments[at].first_batch..next.unwrap_or(BatchNumber(u64::MAX))
    }

    /// Records that a durable snapshot covers the entries of `group` up to `index`.
    pub(super) fn trim(&mut self, group: GroupId, index: Index) {
        let state = self.groups.entry(group).or_default();
        if index > state.snapshot_index {
            state.snapshot_index = index;
            self.unpin_if(group, |last| last <= index);
        }
    }

    /// Removes the state of groups that have left this node.
    pub(super) fn forget_retired_groups(&mut self) {
        self.groups.retain(|_, state| !state.is_retired);
    }

    fn drop_entries(&mut self, group: GroupId) {
        self.unpin_if(group, |_| true);
        self.locations.remove(&group);
    }

    /// Releases `group`'s hold on each segment where `is_free` is true for the index of the group's last live entry.
    fn unpin_if(&mut self, group: GroupId, is_free: impl Fn(Index) -> bool) {
        for segment in &mut self.segments {
            if segment.pinning_groups.get(&group).is_some_and(|pin| is_free(pin.last)) {
                segment.pinning_groups.remove(&group);
            }
        }
    }

    /// Returns how many of the oldest segments must be freed together. A segment whose first batch (a copy of each
    /// group's state) is damaged cannot become the log's start, so it is freed with the one before it.
    fn next_release_segment_count(&self) -> usize {
        1 + self.segments.iter().skip(1).take_while(|segment| segment.preamble_damaged).count()
    }

    /// Returns the first segment that a group still needs among the oldest ones, which are freed together, or the very
    /// oldest if none is needed. Never returns the segment being written.
    pub(super) fn oldest_needed_segment(&self) -> Option<&Segment> {
        self.oldest_needed_position().map(|at| &self.segments[at])
    }

    fn oldest_needed_position(&self) -> Option<usize> {
        let mut next = self.segments.iter().take(self.next_release_segment_count());
        let at = next.position(|segment| !segment.pinning_groups.is_empty()).unwrap_or_default();
        (at + 1 < self.segments.len()).then_some(at)
    }

    /// Keeps the segments that hold the entries in `needs`: for each group, those from the given index on. Replaces
    /// what earlier calls asked to keep. `next` is the number of the next batch to be written.
    pub(super) fn retain_entries(
        &mut self,
        needs: impl Iterator<Item = (GroupId, Index)>,
        next: BatchNumber,
    ) {
        let batch = |(group, from)| self.locations.get(&group)?.earliest_batch_from_index(from);
        self.retain_from_batch = needs.map(|need| batch(need).unwrap_or(next)).min();
    }

    /// Returns how many of the newest segments cannot be released because of a `retain_entries` request.
    pub(super) fn retained_segment_count(&self) -> usize {
        let from = self.retain_from_batch.filter(|_| !self.segments.is_empty());
        from.map_or(0, |batch| self.segments.len() - self.segment_position_of(batch))
    }

    /// Removes and returns the oldest segment, if no group needs it and the records that freed it are durable.
    pub(super) fn pop_free_segment(
        &mut self,
        issued: BatchNumber,
        durable: BatchNumber,
    ) -> Option<SegmentId> {
        let together = self.next_release_segment_count();
        if self.segments.len() < together + self.retained_segment_count().max(1) {
            return None;
        }
        for segment in self.segments.iter_mut().take(together) {
            if !segment.pinning_groups.is_empty() || segment.reads_in_flight > 0 {
                return None;
            }
            let since = *segment.unpinned_since_batch.get_or_insert(issued);
            if since > durable {
                return None;
            }
        }
        let released = self.segments.pop_front().map(|oldest| oldest.id);
        self.prune_locations();
        released
    }

    /// Drops the segments before `first`, where recovery found the log to start. Returns each group's last entry that
    /// was stored only in the dropped segments.
    pub(super) fn drop_segments_before(&mut self, first: SegmentId) -> VecMap<GroupId, Index> {
        while self.segments.pop_front_if(|oldest| oldest.id != first).is_some() {}
        let before = BatchNumber(0)..self.log_start_batch();
        let last = |(&group, locations): (&GroupId, &EntryLocations)| {
            Some((group, locations.last_entry_in_batches(before.clone(), Index::ZERO)?))
        };
        let released = self.locations.iter().filter_map(last).collect();
        self.prune_locations();
        released
    }

    /// Forgets the entry locations in released segments.
    fn prune_locations(&mut self) {
        let Some(start) = self.segments.front().map(|oldest| oldest.first_batch) else { return };
        self.locations.values_mut().for_each(|locations| locations.forget_before(start));
    }

    /// The first entry of `group` that is still in a segment.
    pub(super) fn first_stored_index(&self, group: GroupId) -> Option<Index> {
        self.locations.get(&group)?.first_index()
    }

    /// Locates the entries of `group` from `from` on, for one read of batches up to `durable`. The read spans at most
    /// `bytes_max`, but at least one batch. Returns `None` if the first entry is not stored.
    pub(super) fn locate_entries(
        &self,
        group: GroupId,
        from: Index,
        durable: BatchNumber,
        bytes_max: usize,
    ) -> Option<SegmentReadRange> {
        self.read_range_of(self.consecutive_runs(group, from, durable), bytes_max)
    }

    /// Like [`Self::locate_entries`] for several groups: the read starts at the earliest requested entry in the log,
    /// and includes the other groups' requested entries that lie within `bytes_max`.
    pub(super) fn locate_entries_of_groups(
        &self,
        wanted: &[(GroupId, Index)],
        durable: BatchNumber,
        bytes_max: usize,
    ) -> Option<SegmentReadRange> {
        let runs_of =
            |&(group, from): &(GroupId, Index)| self.consecutive_runs(group, from, durable);
        let first = wanted.iter().filter_map(|it| runs_of(it).next()).map(|it| it.1.batch).min()?;
        let (segment, begin) = self.locate_batch(first);
        let is_near = |(_, run): &(GroupId, EntryRun)| {
            let (run_segment, extent) = self.locate_batch(run.batch);
            run_segment.id == segment.id && extent.offset - begin.offset <= bytes_max as u64
        };
        let mut runs: Vec<_> =
            wanted.iter().flat_map(|it| runs_of(it).take_while(is_near)).collect();
        runs.cold_sort_by_key(|(group, run)| (run.batch, *group, run.first_index));
        self.read_range_of(runs.into_iter(), bytes_max)
    }

    /// Returns the runs that hold the entries of `group` from `from` on without a gap, in batches up to `durable`.
    fn consecutive_runs(
        &self,
        group: GroupId,
        from: Index,
        durable: BatchNumber,
    ) -> impl Iterator<Item = (GroupId, EntryRun)> {
        let runs =
            self.locations.get(&group).into_iter().flat_map(move |it| it.entry_runs_from(from));
        // Stop at an entry in an earlier batch than its (rewritten) predecessor, because reads only go forwards.
        runs.scan((from, BatchNumber(0)), move |(next, batch), run| {
            let follows = run.first_index == *next && (*batch..=durable).contains(&run.batch);
            (*next, *batch) = (run.last_index().next(), run.batch);
            follows.then_some((group, run))
        })
    }

    /// Returns one read of the first run, and of as many later ones as fit its segment and `bytes_max`.
    fn read_range_of(
        &self,
        mut runs: impl Iterator<Item = (GroupId, EntryRun)>,
        bytes_max: usize,
    ) -> Option<SegmentReadRange> {
        let (group, first) = runs.next()?;
        let (segment, extent) = self.locate_batch(first.batch);
        let mut span = SegmentReadRange::new(segment.id, segment.salt, extent, group, first);
        for (group, run) in runs {
            let (segment, extent) = self.locate_batch(run.batch);
            if !span.extend(segment.id, extent, group, run, bytes_max) {
                break;
            }
        }
        Some(span)
    }

    /// Returns the approximate log bytes from the group's entry at `from` to the end, or `None` if it is not stored.
    pub(super) fn log_bytes_since_entry(&self, group: GroupId, from: Index) -> Option<u64> {
        let first = self.locations.get(&group)?.entry_runs_from(from).next()?;
        let (_, extent) = self.locate_batch(first.batch);
        let segments = self.segments.range(self.segment_position_of(first.batch)..);
        let ends: u64 = segments.map(|segment| segment.batch_extents.last_batch_end_offset()).sum();
        Some(ends.saturating_sub(extent.offset))
    }

    /// Returns the segment and position of a batch that contains entries.
    fn locate_batch(&self, batch: BatchNumber) -> (&Segment, Extent) {
        let segment = &self.segments[self.segment_position_of(batch)];
        let extent = segment.batch_extents.find(segment.first_batch, batch);
        (segment, extent.unwrap_or_else(|| panic!("batch {batch} was not placed")))
    }

    /// Adds `change` to the segment's count of reads in flight.
    ///
    /// # Panics
    /// If the segment is not in use.
    pub(super) fn adjust_reads_in_flight(&mut self, segment: SegmentId, change: i32) {
        let found = self.segments.iter_mut().find(|found| found.id == segment);
        let readers = &mut found.expect("a segment that is read stays in use").reads_in_flight;
        *readers = readers.checked_add_signed(change).expect("as many ends as beginnings");
    }

    /// Appends the groups that need the oldest segment, ordered by id.
    pub(super) fn groups_pinning_oldest(&self, out: &mut Vec<GroupPinningOldestSegment>) {
        let held =
            self.oldest_needed_segment().into_iter().flat_map(|oldest| &oldest.pinning_groups);
        for (&group, &SegmentPin { last, entry_bytes }) in held {
            out.push(GroupPinningOldestSegment { group, last, bytes_to_rewrite: entry_bytes });
        }
    }

    /// Finds the next live entries to copy out of the oldest segment so that it can be freed, or `None`. The returned
    /// read starts at batch `from` or later, and covers at most `bytes_max`, but at least one batch.
    pub(super) fn locate_entries_to_rewrite(
        &self,
        from: BatchNumber,
        bytes_max: usize,
    ) -> Option<SegmentReadRange> {
        let at = self.oldest_needed_position()?;
        let oldest = &self.segments[at];
        let mut batches = self.batches_of_segment(at);
        batches.start = batches.start.max(from);
        let mut needed = VecMap::new();
        for &group in oldest.pinning_groups.keys() {
            let Some(locations) = self.locations.get(&group) else { continue };
            let runs = locations.entry_runs_from(self.snapshot_index(group).next());
            let in_segment = runs.filter(|run| batches.contains(&run.batch));
            needed.extend(in_segment.map(|run| ((run.batch, group, run.first_index), run)));
        }
        let runs = needed.into_iter().map(|((_, group, _), run)| (group, run));
        self.read_range_of(runs, bytes_max)
    }

    /// Appends each group's metadata records, such as its term and vote, which every new segment starts with.
    pub(super) fn build_preamble(&self, out: &mut Vec<GroupRecord>) {
        for (&group, state) in &self.groups {
            let reset = state.last_reset.map(Record::RepeatedReset);
            let retired = state.is_retired.then_some(Record::GroupRetired);
            let hard_state = state.hard_state.map(|it| Record::HardState(it, state.replica));
            let loss_record = |loss| {
                let loss = LossRecord { resume_after_index: Index(u64::MAX), ..loss };
                Record::DataLoss(loss, DamageId::NONE)
            };
            let loss = state.data_loss.map(loss_record);
            let records = hard_state.into_iter().chain(reset).chain(retired).chain(loss);
            out.extend(records.map(|record| GroupRecord { group, record }));
        }
    }
}
