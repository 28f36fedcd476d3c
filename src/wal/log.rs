//! The writing side of a core's log.

mod reading;

use sunstar_base::{GroupId, Index};

use super::batch::{self, BatchHeader};
use super::damage::DamageId;
use super::pool::{SPARES_MAX, SegmentPool, WritePosition};
use super::read_span::Extent;
use super::record::{GroupRecord, Record};
use super::segment::SegmentHeader;
use super::segment_index::{GroupPinningOldestSegment, SegmentIndex};
use super::window::InFlightWrites;
use super::{
    BATCH_BYTES_MAX, BLOCK, BatchNumber, EntryRecord, HardStateRecord, LogConfig, LogState,
    LossRecord, ReplicaRecord, SegmentId, SnapshotPosition, WriteId,
};

/// A write to perform durably.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentWrite {
    /// The id to pass to [`Log::write_completed`].
    pub id: WriteId,
    /// The segment file to write to.
    pub segment: SegmentId,
    /// The offset in the file; a multiple of [`BLOCK`].
    pub offset: u64,
    /// The data to write, in whole blocks.
    pub bytes: Vec<u8>,
}

/// The writing side of a core's log.
///
/// *In*: `stage_*` (records, in the order of replay), `write_completed`, `segment_ready`, `segment_creation_failed`, `trim`.
/// *Out*: `seal_batch`, `seal_closing_batch` (writes), `segments_to_create` (files). *Reading*: `begin_read`, `end_read` (entries). The
/// rest are queries. Once per event-loop turn: stage, then `seal_batch` until nothing is staged or it returns nothing, then
/// `segments_to_create`.
#[derive(Debug)]
pub struct Log {
    config: LogConfig,
    /// This process's restart counter, written into the log's headers. Higher than any found on disk.
    restart_count: u32,
    /// The IDs of the damaged log ranges that recovery found, for the data-loss records that report them.
    damage_ids: Vec<DamageId>,
    /// The in-memory index of all records that are in a batch. Excludes the records buffered for the next batch.
    segment_index: SegmentIndex,
    /// The records that are buffered in memory for the next batches, in order.
    staged_records: Vec<GroupRecord>,
    staged_bytes: usize,
    /// How many of the records waiting to be written are copies of old entries, made to free their segment.
    staged_entry_copy_count: usize,
    /// A reusable buffer for the records of a segment's first batch.
    segment_preamble_buffer: Vec<GroupRecord>,
    /// The position of the next batch, or `None` before the first segment.
    write_head: Option<WriteHead>,
    /// The sequence number of the next segment. Higher than any found on disk.
    next_sequence: u64,
    /// The header checksum of the last batch issued.
    last_header_crc: u32,
    /// Each batch's header names the highest earlier batch that was durable. This is that value in the newest header.
    logged_durable_upto: BatchNumber,
    /// The last issued batch with new records, as opposed to those repeated at the start of each segment.
    last_data_batch: BatchNumber,
    /// Tracks which batches are durable and which are in flight.
    write_window: InFlightWrites,
    /// Segment files not in use.
    spare_pool: SegmentPool,
}

/// The position of the next batch, in the last segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct WriteHead {
    pub(super) segment: SegmentId,
    pub(super) salt: u64,
    pub(super) offset: u64,
}

impl Log {
    /// Creates an empty log without any segments.
    ///
    /// # Panics
    /// If the configuration breaks the rules its fields state.
    pub fn new(config: LogConfig) -> Self {
        Self::resume(config, LogState::default())
    }

    /// Resumes a log at the end that [`super::Recovery`] found.
    ///
    /// # Panics
    /// If the configuration breaks the rules its fields state.
    pub fn resume(config: LogConfig, recovered: LogState) -> Self {
        assert!(config.segment_bytes >= SEGMENT_BLOCKS_MIN * BLOCK as u64, "{config:?}");
        assert!(config.segment_bytes.is_multiple_of(BLOCK as u64), "{config:?}");
        let mut log = Self {
            config,
            restart_count: recovered.restart_count + 1,
            damage_ids: recovered.damage_ids,
            segment_index: recovered.segment_index,
            staged_records: Vec::new(),
            staged_bytes: 0,
            staged_entry_copy_count: 0,
            segment_preamble_buffer: Vec::new(),
            write_head: recovered.write_head,
            next_sequence: recovered.next_sequence,
            last_header_crc: recovered.last_header_crc,
            logged_durable_upto: recovered.logged_durable_upto,
            last_data_batch: recovered.last_data_batch,
            write_window: InFlightWrites::new(recovered.last_batch),
            spare_pool: SegmentPool::new(recovered.spare_segments, recovered.next_segment_id),
        };
        for segment in recovered.released_segments {
            log.spare_pool.release(segment, recovered.last_batch.next());
        }
        log.release_segments();
        log
    }

    /// Stages a group's hard state.
    pub fn stage_hard_state(&mut self, group: GroupId, record: HardStateRecord) {
        self.stage_record(group, Record::HardState(record, None));
    }

    /// Stages what a group's replica needs of other files, with its current hard state. Every new segment repeats it.
    pub fn stage_replica(&mut self, group: GroupId, state: HardStateRecord, record: ReplicaRecord) {
        self.stage_record(group, Record::HardState(state, Some(record)));
    }

    /// Returns the group's `ReplicaRecord`, without regard to staged records.
    pub fn replica_record(&self, group: GroupId) -> Option<ReplicaRecord> {
        self.segment_index.groups.get(&group)?.replica
    }

    /// Stages an entry. If its index is already in the log, it replaces that entry and all later ones.
    pub fn stage_entry(&mut self, group: GroupId, record: EntryRecord) {
        self.stage_record(group, Record::Entry(record));
    }

    /// Stages a copy of an entry that is already in the log, so that the entry no longer pins its old segment. The
    /// entry must be current: committed, or not replaced by a staged record.
    pub fn stage_entry_copy(&mut self, group: GroupId, record: EntryRecord) {
        self.stage_record(group, Record::EntryCopy(record));
    }

    /// Stages the reset of a group's log after an installed snapshot, which drops all its entries.
    pub fn stage_reset(&mut self, group: GroupId, mark: SnapshotPosition) {
        self.stage_record(group, Record::Reset(mark));
    }

    /// Stages that a group has left this node: its entries are dropped, and its snapshots may be removed once the
    /// record is durable. Its hard state is kept, so that a returning replica cannot vote twice in a term. A reset,
    /// even at index 0, readmits the group, marked as possibly missing entries until [`Self::stage_loss_repaired`].
    pub fn stage_group_retirement(&mut self, group: GroupId) {
        self.stage_record(group, Record::GroupRetired);
    }

    /// Stops copying the Raft state of groups that have left this node into each new segment, where it would pile up
    /// forever. Takes effect once their removal is in a sealed batch. Their votes and data-loss records then vanish
    /// with the old segments, so the caller must start a returning group afresh.
    pub fn forget_retired_groups(&mut self) {
        self.segment_index.forget_retired_groups();
    }

    /// Stages a record that the group's replica may have lost data. Every new segment repeats the record until
    /// [`Self::stage_loss_repaired`].
    pub fn stage_data_loss(&mut self, group: GroupId, record: LossRecord) {
        // Record each damaged part of the log that is already known, so that a restart does not take it for new damage.
        let known_loss = LossRecord { resume_after_index: Index(u64::MAX), ..record };
        for loss in self.damage_ids.clone() {
            self.stage_record(group, Record::DataLoss(known_loss, loss));
        }
        self.stage_record(group, Record::DataLoss(record, DamageId::NONE));
    }

    /// Stages a record that the group's replica has recovered from possible data loss.
    pub fn stage_loss_repaired(&mut self, group: GroupId) {
        self.stage_record(group, Record::LossRepaired);
    }

    pub(super) fn stage_record(&mut self, group: GroupId, record: Record) {
        let record = GroupRecord { group, record };
        self.staged_bytes += record.encoded_len();
        self.staged_entry_copy_count += usize::from(record.is_entry_copy());
        self.staged_records.push(record);
    }

    /// Returns the approximate encoded size of the staged records.
    pub fn staged_bytes(&self) -> usize {
        self.staged_bytes
    }

    /// Whether any records are staged for the next batch.
    pub fn has_staged(&self) -> bool {
        !self.staged_records.is_empty()
    }

    /// Whether entries that are being copied out of an old segment still await a batch. Until then, it cannot be freed.
    pub fn has_staged_entry_copies(&self) -> bool {
        self.staged_entry_copy_count > 0
    }

    /// Encodes staged records as one batch and appends its write to `writes`, preceded by the header write of a new
    /// segment if one is started. Returns the batch's number.
    ///
    /// Records beyond [`BATCH_BYTES_MAX`] stay staged, in order; check [`Self::has_staged`] afterwards. If no segment
    /// is available, all records stay staged and `None` is returned, although a write that makes a released segment
    /// reusable may still be appended.
    ///
    /// # Panics
    /// If entries of a group are not consecutive, or one entry is too large for a segment.
    pub fn seal_batch(&mut self, writes: &mut Vec<SegmentWrite>) -> Option<BatchNumber> {
        let count = self.next_batch_record_count();
        if count == 0 {
            return None;
        }
        let length = batch::encoded_len(&self.staged_records[..count]);
        if !self.ensure_space(length + RESERVED_TAIL_BYTES, writes) {
            self.persist_segment_release(writes);
            return None;
        }
        let mut staged = std::mem::take(&mut self.staged_records);
        self.index_batch(&staged[..count], length);
        let number = self.queue_batch_write(Vec::with_capacity(length), &staged[..count], writes);
        // Reads rely on the byte range recorded in the segment index, so the write must have exactly that length.
        let written = writes.last().map(|write| write.bytes.len());
        assert_eq!(written, Some(length), "batch {number} differs from its extent");
        self.last_data_batch = number;
        for record in staged.drain(..count) {
            self.staged_bytes -= record.encoded_len();
            self.staged_entry_copy_count -= usize::from(record.is_entry_copy());
        }
        self.staged_records = staged;
        if self.staged_records.is_empty() {
            let counted = (self.staged_bytes, self.staged_entry_copy_count);
            assert_eq!(counted, (0, 0), "counted, but not staged");
        }
        Some(number)
    }

    /// Writes an empty batch to record that all earlier batches are durable, if needed. Call it when the log has been
    /// idle for a while: until then, damage to the last batch is indistinguishable from a torn write.
    pub fn seal_closing_batch(&mut self, out: &mut Vec<SegmentWrite>) -> Option<BatchNumber> {
        if !self.needs_closing_batch() || !self.ensure_space(BLOCK, out) {
            return None;
        }
        Some(self.queue_batch_write(Vec::with_capacity(BLOCK), &[], out))
    }

    /// Whether to write an empty batch ([`Self::seal_closing_batch`]) whose header records that the last data is
    /// durable. True if no write is in flight and no header records that yet.
    pub fn needs_closing_batch(&self) -> bool {
        self.write_window.durable_upto() == self.write_window.last_issued()
            && self.logged_durable_upto < self.last_data_batch
    }

    /// Records a completed write and returns [`Self::durable_batch`]. Writes may complete in any order.
    ///
    /// # Panics
    /// If no such write is in flight.
    pub fn write_completed(&mut self, write: WriteId) -> BatchNumber {
        let durable = self.write_window.complete_write(BatchNumber(write.0));
        self.release_segments();
        durable
    }

    /// The highest batch such that it and all before it are durable.
    pub fn durable_batch(&self) -> BatchNumber {
        self.write_window.durable_upto()
    }

    /// Returns the last durable batch that holds data, for storing in the [`super::EndMark`]. Unlike
    /// [`Self::durable_batch`], it ignores trailing empty batches, whose loss is harmless.
    pub fn last_durable_data_batch(&self) -> BatchNumber {
        self.write_window.durable_upto().min(self.last_data_batch)
    }

    /// How many writes have not completed.
    #[inline]
    pub fn in_flight(&self) -> usize {
        self.write_window.writes_in_flight()
    }

    /// Appends the segment files to create, so that spares are ready when the current one is full.
    ///
    /// Each file is requested once. After a failure the next call requests it again, so the caller must back off.
    pub fn segments_to_create(&mut self, out: &mut Vec<SegmentId>) {
        out.extend(self.spare_pool.request_if_low(self.write_position()));
    }

    /// Returns the segment file being created, if staged records are blocked on it, which makes it urgent. Returns
    /// `None` while the log has no segment at all, because no client is being served yet.
    pub fn awaited_segment(&self) -> Option<SegmentId> {
        let has_begun = self.next_sequence > 0;
        let blocked = has_begun && self.has_staged() && !self.has_spare() && {
            let length = batch::encoded_len(&self.staged_records[..self.next_batch_record_count()]);
            self.segment_free_bytes() < length + RESERVED_TAIL_BYTES
        };
        if blocked { self.spare_pool.requested_segment() } else { None }
    }

    /// Returns the segment file being created, if any.
    pub fn requested_segment(&self) -> Option<SegmentId> {
        self.spare_pool.requested_segment()
    }

    /// Records that a segment file has been created at full length, with every block written.
    ///
    /// # Panics
    /// If the segment was not requested.
    pub fn segment_ready(&mut self, segment: SegmentId) {
        let at = self.write_position();
        self.spare_pool.segment_ready(segment, at);
    }

    /// Records that a segment file could not be created.
    ///
    /// # Panics
    /// If the segment was not requested.
    pub fn segment_creation_failed(&mut self, segment: SegmentId) {
        self.spare_pool.segment_creation_failed(segment);
    }

    /// Returns a spare segment to delete because disk space is short. Never returns the last spare.
    pub fn discard_spare(&mut self) -> Option<SegmentId> {
        self.spare_pool.discard_spare(1)
    }

    /// Restores a discarded spare segment whose file could not be deleted.
    pub fn restore_spare(&mut self, segment: SegmentId) {
        self.spare_pool.restore_spare(segment);
    }

    /// Returns a spare segment to delete, if many spares have been unused since the last call.
    pub fn discard_idle_spare(&mut self) -> Option<SegmentId> {
        self.spare_pool.discard_idle_spare()
    }

    /// Returns a spare segment to delete, if the log has more than `files_max` files plus the usual spares.
    pub fn discard_excess_spare(&mut self, files_max: u64) -> Option<SegmentId> {
        self.spare_pool.discard_spare(self.allowed_spare_count(files_max))
    }

    /// Whether there are surplus segment files that cannot be deleted until the log records that they are unused.
    /// [`Self::seal_release_batch`] records that, and [`Self::discard_excess_spare`] then returns them.
    pub fn has_excess_released_segments(&self, files_max: u64) -> bool {
        self.spare_pool.has_unlogged_segment_release(self.write_window.last_issued())
            && self.spare_pool.unused_count() > self.allowed_spare_count(files_max)
    }

    /// Writes an empty batch if the log is idle. Released segments become spares once that batch is durable.
    pub fn seal_release_batch(&mut self, writes: &mut Vec<SegmentWrite>) -> Option<BatchNumber> {
        let is_idle = self.in_flight() == 0 && !self.has_staged();
        (is_idle && self.ensure_space(BLOCK + RESERVED_TAIL_BYTES, writes))
            .then(|| self.queue_batch_write(Vec::with_capacity(BLOCK), &[], writes))
    }

    fn allowed_spare_count(&self, files_max: u64) -> usize {
        let spares = files_max.saturating_sub(self.live_segment_count() as u64);
        // Allow one spare less while a segment file is being created: it already has its full size on disk, and zeroing
        // it takes long while the log is idle.
        let base = SPARES_MAX - u64::from(self.spare_pool.requested_segment().is_some());
        usize::try_from(spares.saturating_add(base)).unwrap_or(usize::MAX)
    }

    /// Records that a durable snapshot covers the entries of `group` up to `index`, and releases unneeded segments.
    pub fn trim(&mut self, group: GroupId, index: Index) {
        self.segment_index.trim(group, index);
        self.release_segments();
    }

    /// Returns roughly how many bytes can be written without creating another segment file.
    pub fn free_bytes(&self) -> u64 {
        self.segment_free_bytes() as u64
            + self.spare_pool.spare_count() as u64 * self.config.segment_bytes
    }

    /// Whether a segment is ready for when the current one is full.
    pub fn has_spare(&self) -> bool {
        self.spare_pool.spare_count() > 0
    }

    /// Returns the size of each segment file.
    pub fn segment_bytes(&self) -> u64 {
        self.config.segment_bytes
    }

    /// Bytes of the segments in use.
    pub fn live_bytes(&self) -> u64 {
        self.live_segment_count() as u64 * self.config.segment_bytes
    }

    /// Returns the mean size of the entries in a full segment, if one is in use.
    pub fn entry_bytes_per_segment(&self) -> Option<u64> {
        let full = self.segment_index.segments.iter().rev().skip(1);
        full.clone().map(|it| it.entry_bytes).sum::<u64>().checked_div(full.len() as u64)
    }

    /// How many segments are in use.
    pub fn live_segment_count(&self) -> usize {
        self.segment_index.segments.len()
    }

    /// Adds to `out`, in order, the groups that still need entries in the oldest segment. The segment can be freed once
    /// each of them has taken a snapshot or has had those entries rewritten.
    pub fn groups_pinning_oldest(&self, out: &mut Vec<GroupPinningOldestSegment>) {
        self.segment_index.groups_pinning_oldest(out);
    }

    /// The oldest segment that is needed, if it is not the one being written.
    pub fn oldest_needed_segment(&self) -> Option<SegmentId> {
        self.segment_index.oldest_needed_segment().map(|oldest| oldest.id)
    }

    /// The segment being written.
    pub(super) fn head_segment(&self) -> Option<SegmentId> {
        self.write_head.map(|head| head.segment)
    }

    /// How many of the staged records go into the next batch: at least one, if there is any.
    #[inline]
    fn next_batch_record_count(&self) -> usize {
        let bytes_max = BATCH_BYTES_MAX.min(self.segment_length() / 4);
        if self.staged_bytes <= bytes_max {
            return self.staged_records.len();
        }
        let mut bytes = 0;
        let fitting = self.staged_records.iter().take_while(|record| {
            bytes += record.encoded_len();
            bytes <= bytes_max
        });
        fitting.count().max(1)
    }

    /// Ensures that `length` bytes fit, starting a new segment if necessary. Returns false if there is no spare.
    fn ensure_space(&mut self, length: usize, writes: &mut Vec<SegmentWrite>) -> bool {
        self.segment_free_bytes() >= length || self.begin_segment(length, writes)
    }

    fn segment_free_bytes(&self) -> usize {
        usize::try_from(self.write_position().free_bytes).expect("a segment fits memory")
    }

    fn begin_segment(&mut self, length: usize, writes: &mut Vec<SegmentWrite>) -> bool {
        let Some(segment) = self.spare_pool.take_spare() else { return false };
        assert_ne!(Some(segment), self.head_segment(), "overwrites the log's end");
        let header = SegmentHeader {
            owner: self.config.owner,
            sequence: self.next_sequence,
            salt: self.config.salt(self.next_sequence, self.restart_count),
            first_batch: self.write_window.last_issued().next(),
            restart_count: self.restart_count,
            durable_upto: self.write_window.durable_upto(),
        };
        self.next_sequence += 1;
        let mut records = std::mem::take(&mut self.segment_preamble_buffer);
        self.segment_index.build_preamble(&mut records);
        self.segment_index.begin_segment(segment, header.first_batch, header.salt);
        self.write_head = Some(WriteHead { segment, salt: header.salt, offset: 0 });

        let mut bytes = Vec::with_capacity(BLOCK + batch::encoded_len(&records));
        header.encode(&mut bytes);
        let preamble = self.queue_batch_write(bytes, &records, writes);
        assert_eq!(preamble, header.first_batch, "a segment's header names another batch");
        assert!(
            length <= self.segment_free_bytes(),
            "{length} bytes do not fit an empty segment of {} bytes, whose preamble has {} records",
            self.config.segment_bytes,
            records.len()
        );
        records.clear();
        self.segment_preamble_buffer = records;
        true
    }

    /// Adds the next batch, which contains `records` and occupies `bytes`, to the segment index.
    fn index_batch(&mut self, records: &[GroupRecord], bytes: usize) {
        let number = self.write_window.last_issued().next();
        let offset = self.write_head.expect("room was made").offset;
        self.segment_index.record_batch_extent(number, Extent { offset, bytes });
        for record in records {
            let applied = self.segment_index.apply_record(number, record);
            applied.unwrap_or_else(|gap| panic!("staged out of order: {gap}"));
        }
    }

    /// Encodes `records` as a batch at the end of `bytes`, and queues the buffer as the log's next write.
    fn queue_batch_write(
        &mut self,
        mut bytes: Vec<u8>,
        records: &[GroupRecord],
        writes: &mut Vec<SegmentWrite>,
    ) -> BatchNumber {
        let durable_upto = self.write_window.durable_upto();
        let number = self.write_window.issue_batch();
        let log_start = self.segment_index.log_start_batch();
        let is_ordered = durable_upto < number && log_start <= number;
        assert!(is_ordered, "{log_start} {durable_upto} {number}");
        let head = self.write_head.as_mut().expect("room was made");
        let (salt, restart_count, prev_crc) = (head.salt, self.restart_count, self.last_header_crc);
        let header = BatchHeader { salt, number, durable_upto, log_start, restart_count, prev_crc };
        self.last_header_crc = batch::encode_batch(&mut bytes, &header, records);
        self.logged_durable_upto = durable_upto;
        let id = WriteId(number.0);
        let write = SegmentWrite { id, segment: head.segment, offset: head.offset, bytes };
        // The write must be aligned, because recovery looks for batches only at block boundaries.
        assert!(write.offset.is_multiple_of(BLOCK as u64), "batch {number} at {}", write.offset);
        head.offset += write.bytes.len() as u64;
        assert!(head.offset <= self.config.segment_bytes, "{write:?} reaches past its segment");
        writes.push(write);
        number
    }

    /// A released segment can be reused only once a later batch records the release, so this writes an empty batch if
    /// none has. Every segment reserves a block for it, so that the log can recover from a full disk.
    pub fn persist_segment_release(&mut self, writes: &mut Vec<SegmentWrite>) {
        if self.spare_pool.has_unlogged_segment_release(self.write_window.last_issued())
            && self.segment_free_bytes() >= BLOCK
        {
            self.queue_batch_write(Vec::with_capacity(BLOCK), &[], writes);
        }
    }

    /// Releases unneeded segments, and recycles those whose release is durable.
    fn release_segments(&mut self) {
        let (issued, durable) = (self.write_window.last_issued(), self.write_window.durable_upto());
        while let Some(segment) = self.segment_index.pop_free_segment(issued, durable) {
            self.spare_pool.release(segment, issued.next());
        }
        self.spare_pool.recycle(durable);
    }

    fn write_position(&self) -> WritePosition {
        let segment_bytes = self.config.segment_bytes;
        let free_bytes = self.write_head.map_or(0, |head| segment_bytes - head.offset);
        WritePosition { segment_bytes, segments_started: self.next_sequence, free_bytes }
    }

    fn segment_length(&self) -> usize {
        usize::try_from(self.config.segment_bytes).expect("a segment fits memory")
    }
}

/// The bytes reserved at the end of each segment for the empty batch that `Log::persist_segment_release` writes.
const RESERVED_TAIL_BYTES: usize = BLOCK;

/// The minimum segment size in blocks: twice that of a header, the first two batches and the reserved last block.
const SEGMENT_BLOCKS_MIN: u64 = 8;
