//! Raw views of segment files, for inspection tools. Nothing is replayed.
//!
//! [`super::Recovery`] interprets a log. This module lists every header and recognizable batch, current or stale, with
//! its defects. Distinguishing damage from a torn write requires all segments ([`LogView::durable_upto`]).

use sunstar_base::collections::ColdSort;
use sunstar_base::{GroupId, Index, Term, WallTime};

use super::batch::Batch;
use super::record::RecordDescriptor;
use super::segment::SegmentHeader;
use super::{BLOCK, BatchNumber, LogError, LogOwner, SegmentId};

/// The fields of a segment header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeaderView {
    /// The owner of the log.
    pub owner: LogOwner,
    /// The segment's sequence number in the log.
    pub sequence: u64,
    /// The salt that every batch in the segment must carry.
    pub salt: u64,
    /// The number of the segment's first batch (its preamble).
    pub first_batch: BatchNumber,
    /// The process run (counted over restarts) that started the segment.
    pub restart_count: u32,
}

/// A batch whose header and descriptor table are intact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchView {
    /// The batch's offset in its segment.
    pub offset: u64,
    /// The batch's sequence number.
    pub number: BatchNumber,
    /// All batches up to this number were durable when this batch was sealed.
    pub durable_upto: BatchNumber,
    /// Where the log started when this batch was written: the oldest batch that was still needed.
    pub log_start_batch: BatchNumber,
    /// The process run (counted over restarts) that wrote the batch.
    pub restart_count: u32,
    /// The checksum of the batch header.
    pub header_crc: u32,
    /// The header checksum of the previous batch.
    pub prev_crc: u32,
    /// Bytes on disk, padding included.
    pub disk_bytes: u64,
    /// Whether the payload matches its checksum.
    pub payload_is_intact: bool,
    /// The batch's records according to the descriptor table. Valid even if the payload is damaged.
    pub records: Vec<RecordView>,
}

/// A record, as described by its row in the descriptor table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordView {
    /// The Raft group that the record belongs to.
    pub group: GroupId,
    /// The name of the record's kind, such as `entry` or `hard state`.
    pub kind: &'static str,
    /// The entry's kind, if the record is an entry. Opaque to the log.
    pub entry_kind: Option<u8>,
    /// The kind of data that may be lost, if the record is a `LossRecord`.
    pub data_loss_kind: Option<u8>,
    /// The Raft term stored in the record.
    pub term: Term,
    /// The log index. For a hard state, the node voted for (0 for none); for a `LossRecord`, its `resume_after_index`.
    pub index: Index,
    /// The leader's timestamp, if the record is an entry.
    pub timestamp: Option<WallTime>,
    /// Bytes of payload.
    pub payload_bytes: u64,
}

/// The contents of one segment file, parsed independently of other segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentView {
    /// The id of the segment file.
    pub id: SegmentId,
    /// The segment header, or `None` if the file was never used. Batches cannot be read without a header.
    pub header: Result<Option<SegmentHeaderView>, LogError>,
    /// The segment's batches, in file order.
    pub batches: Vec<BatchView>,
}

impl SegmentView {
    /// Parses a whole segment file, or only its first block.
    pub fn parse(id: SegmentId, bytes: &[u8]) -> Self {
        let header = SegmentHeader::decode_any_owner(id, bytes);
        let batches = match &header {
            Ok(Some(header)) => scan_batches(bytes, header.salt),
            _ => Vec::new(),
        };
        Self { id, header: header.map(|header| header.as_ref().map(header_view)), batches }
    }
}

/// The raw contents of all segment files of one core's log, for inspection tools.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogView {
    /// The segments in log order, with unused ones last.
    pub segments: Vec<SegmentView>,
}

impl LogView {
    /// Adds a segment, keeping the segments sorted.
    pub fn push(&mut self, segment: SegmentView) {
        self.segments.push(segment);
        self.segments.cold_sort_by_key(|segment| match &segment.header {
            Ok(Some(header)) => (0, header.sequence, segment.id),
            Err(_) => (1, 0, segment.id),
            Ok(None) => (2, 0, segment.id),
        });
    }

    /// Returns the highest batch that any batch header reports as durable.
    pub fn durable_upto(&self) -> BatchNumber {
        self.batches().map(|(_, batch)| batch.durable_upto).max().unwrap_or_default()
    }

    /// Returns the oldest batch that the log still needs.
    pub fn log_start_batch(&self) -> BatchNumber {
        self.batches().map(|(_, batch)| batch.log_start_batch).max().unwrap_or_default()
    }

    /// Whether the batch numbered just before `batch` exists, with the checksum that `batch` records for it.
    pub fn has_previous_batch(&self, batch: &BatchView) -> bool {
        let before = |other: &BatchView| {
            other.number.next() == batch.number
                && other.header_crc == batch.prev_crc
                && other.restart_count <= batch.restart_count
        };
        batch.number <= BatchNumber(1) || self.batches().any(|(_, other)| before(other))
    }

    /// Every batch with its segment.
    pub fn batches(&self) -> impl Iterator<Item = (SegmentId, &BatchView)> {
        self.segments.iter().flat_map(|segment| segment.batches.iter().map(|b| (segment.id, b)))
    }
}

/// Scans every block for batches, because valid batches may follow a damaged one.
fn scan_batches(bytes: &[u8], salt: u64) -> Vec<BatchView> {
    let (mut found, mut offset) = (Vec::new(), BLOCK);
    while offset < bytes.len() {
        let Some(batch) = Batch::parse(&bytes[offset..], salt) else {
            offset += BLOCK;
            continue;
        };
        let whole = batch.payload_is_intact();
        found.push(batch_view(&batch, offset as u64, whole));
        offset += if whole { batch.disk_bytes() } else { BLOCK };
    }
    found
}

fn batch_view(batch: &Batch<'_>, offset: u64, payload_is_intact: bool) -> BatchView {
    let header = batch.header;
    BatchView {
        offset,
        number: header.number,
        durable_upto: header.durable_upto,
        log_start_batch: header.log_start,
        restart_count: header.restart_count,
        header_crc: batch.header_crc,
        prev_crc: header.prev_crc,
        disk_bytes: batch.disk_bytes() as u64,
        payload_is_intact,
        records: batch.record_descriptors().map(record_view).collect(),
    }
}

fn record_view(descriptor: RecordDescriptor<'_>) -> RecordView {
    let is_entry = descriptor.entry_index().is_some();
    RecordView {
        group: descriptor.group(),
        kind: descriptor.kind_name(),
        entry_kind: is_entry.then(|| descriptor.entry_kind()),
        data_loss_kind: descriptor.is_data_loss().then(|| descriptor.entry_kind()),
        term: descriptor.term(),
        index: descriptor.index(),
        timestamp: is_entry.then(|| descriptor.timestamp()),
        payload_bytes: descriptor.payload_length() as u64,
    }
}

fn header_view(header: &SegmentHeader) -> SegmentHeaderView {
    let SegmentHeader { owner, sequence, salt, first_batch, restart_count, .. } = *header;
    SegmentHeaderView { owner, sequence, salt, first_batch, restart_count }
}
