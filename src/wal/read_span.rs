//! Locates and decodes entries that are read back from a running log.
//!
//! [`super::Log::begin_read`] returns a span of whole, durable batches in one segment. The caller reads the bytes, and
//! the span decodes them. Checksums, salt and batch number are verified, to detect stale or misdirected data.

use std::collections::BTreeMap;

use sunstar_base::{GroupId, Index};

use super::batch::Batch;
use super::locations::EntryRun;
use super::record::Record;
use super::{BLOCK, BatchNumber, EntryRecord, LogError, SegmentId};

/// A byte range of a segment to read entries from. Pins the segment until [`super::Log::end_read`].
#[derive(Debug)]
pub struct SegmentReadRange {
    /// The segment file to read.
    pub segment: SegmentId,
    /// The offset in the file; a multiple of [`BLOCK`].
    pub offset: u64,
    /// The number of bytes to read, in whole blocks.
    pub length: usize,
    salt: u64,
    /// The entries to decode from the bytes that are read, in batch order.
    wanted_entries: Vec<BatchEntries>,
}

/// The entries of one group that a read must extract from one batch.
#[derive(Clone, Copy, Debug)]
struct BatchEntries {
    /// The batch's offset from the start of the span.
    offset: usize,
    group: GroupId,
    /// The range of entries to read. The group's other entries in the batch may have been replaced since.
    entry_run: EntryRun,
}

/// Where a batch lies in its segment: byte offset and length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) offset: u64,
    pub(super) bytes: usize,
}

impl SegmentReadRange {
    /// Creates a read of one batch's byte range in `segment`.
    pub(super) fn new(
        segment: SegmentId,
        salt: u64,
        extent: Extent,
        group: GroupId,
        entry_run: EntryRun,
    ) -> Self {
        let Extent { offset, bytes: length } = extent;
        let wanted_entries = vec![BatchEntries { offset: 0, group, entry_run }];
        Self { segment, offset, length, salt, wanted_entries }
    }

    /// Adds `entry_run` to this disk read, if it is in the read's last batch, or in a later one within `bytes_max`.
    /// Returns whether it did.
    pub(super) fn extend(
        &mut self,
        segment: SegmentId,
        extent: Extent,
        group: GroupId,
        entry_run: EntryRun,
        bytes_max: usize,
    ) -> bool {
        if segment != self.segment || entry_run.batch < self.last_batch() {
            return false;
        }
        let offset = usize::try_from(extent.offset - self.offset).expect("a segment fits memory");
        if entry_run.batch > self.last_batch() && offset + extent.bytes > bytes_max {
            return false;
        }
        self.length = offset + extent.bytes;
        self.wanted_entries.push(BatchEntries { offset, group, entry_run });
        true
    }

    /// Returns the number of the last batch that this read covers.
    pub fn last_batch(&self) -> BatchNumber {
        self.wanted_entries.last().expect("at least one").entry_run.batch
    }

    /// Decodes the wanted entries from `bytes`. Each group's entries are in order.
    ///
    /// # Errors
    /// If `bytes` are corrupt.
    pub fn decode(&self, bytes: &[u8]) -> Result<Vec<(GroupId, EntryRecord)>, LogError> {
        let mut entries = Vec::new();
        let mut last: Option<(usize, Batch<'_>)> = None;
        for part in &self.wanted_entries {
            // Reuse the parsed batch, so that its checksums are verified once for all groups.
            let batch = match last.filter(|(at, _)| *at == part.offset) {
                Some((_, batch)) => Some(batch),
                None => self.verified_batch(part, bytes),
            };
            let batch = batch.ok_or_else(|| self.corruption_error(part))?;
            last = Some((part.offset, batch));
            entries.extend(part.entries(&batch).ok_or_else(|| self.corruption_error(part))?);
        }
        Ok(entries)
    }

    fn verified_batch<'a>(&self, part: &BatchEntries, bytes: &'a [u8]) -> Option<Batch<'a>> {
        let batch = Batch::parse(bytes.get(part.offset..)?, self.salt)?;
        (batch.header.number == part.entry_run.batch && batch.payload_is_intact()).then_some(batch)
    }

    fn corruption_error(&self, part: &BatchEntries) -> LogError {
        let run = part.entry_run;
        LogError::Corrupt {
            segment: self.segment,
            offset: self.offset + part.offset as u64,
            batch: run.batch,
            entries: (run.first_index.0..=run.last_index().0)
                .map(|i| (part.group, Index(i)))
                .collect(),
        }
    }
}

impl BatchEntries {
    /// Extracts the wanted entries from `batch`. Returns `None` if any is missing.
    fn entries(
        &self,
        batch: &Batch<'_>,
    ) -> Option<impl Iterator<Item = (GroupId, EntryRecord)> + use<>> {
        let mut entries = BTreeMap::new();
        for record in batch.records(|group| group == self.group) {
            match record.ok()?.record {
                Record::Entry(entry) => {
                    entries.split_off(&entry.index);
                    entries.insert(entry.index, entry);
                }
                Record::EntryCopy(entry) => {
                    entries.insert(entry.index, entry);
                }
                Record::Reset(_) | Record::GroupRetired => entries.clear(),
                Record::HardState(..)
                | Record::RepeatedReset(_)
                | Record::DataLoss(..)
                | Record::LossRepaired => {}
            }
        }
        let (group, first, last) =
            (self.group, self.entry_run.first_index, self.entry_run.last_index());
        let wanted = entries.split_off(&first).into_values().take_while(|e| e.index <= last);
        let wanted: Vec<_> = wanted.collect();
        let complete = wanted.len() as u64 == last.0 + 1 - first.0;
        complete.then(|| wanted.into_iter().map(move |entry| (group, entry)))
    }
}

/// The positions of a segment's batches that contain entries, in ascending order.
#[derive(Debug, Default)]
pub(super) struct BatchExtents {
    batches: Vec<PackedExtent>,
}

/// The position of one batch, packed into twelve bytes.
#[derive(Clone, Copy, Debug)]
struct PackedExtent {
    /// The batch's number, relative to the segment's first batch.
    relative_batch_number: u32,
    first_block: u32,
    block_count: u32,
}

impl BatchExtents {
    /// Appends the position of batch `number`. `first` is the segment's first batch.
    pub(super) fn push(&mut self, first: BatchNumber, number: BatchNumber, extent: Extent) {
        let small = |value: u64| u32::try_from(value).expect("within a segment");
        self.batches.push(PackedExtent {
            relative_batch_number: small(number.0 - first.0),
            first_block: small(extent.offset / BLOCK as u64),
            block_count: small(extent.bytes as u64 / BLOCK as u64),
        });
    }

    pub(super) fn last_batch_end_offset(&self) -> u64 {
        let end = |line: &PackedExtent| {
            (u64::from(line.first_block) + u64::from(line.block_count)) * BLOCK as u64
        };
        self.batches.last().map_or(0, end)
    }

    /// Returns the position of batch `number`. `first` is the segment's first batch.
    pub(super) fn find(&self, first: BatchNumber, number: BatchNumber) -> Option<Extent> {
        let wanted = number.0.checked_sub(first.0)?;
        let number_of = |batch: &PackedExtent| u64::from(batch.relative_batch_number);
        let at = self.batches.binary_search_by_key(&wanted, number_of).ok()?;
        let PackedExtent { first_block, block_count, .. } = self.batches[at];
        let bytes = block_count as usize * BLOCK;
        Some(Extent { offset: u64::from(first_block) * BLOCK as u64, bytes })
    }
}
