//! Builds a new log from recovered groups, to change the number of cores or the segment size.
//!
//! ```text
//!   RecoveredLog::groups of any logs ──▶ LogBuilder ──▶ create, write, write, … ──▶ RecoveredLog::groups
//! ```
//! The new log has everything that the old ones have of the groups given to it, whether snapshots cover it or not:
//! recovery yields the same state from both. Resets are written as *repeated* resets, as in a preamble, because a
//! snapshot may cover a gap between a reset and the first entry.
//!
//! The new logs take effect only once the caller has synced every file and durably switched to them. So batches claim
//! all before them to be durable, and an empty batch ends the log, so that damage is never mistaken for a torn write.

use std::collections::VecDeque;

use sunstar_base::{GroupId, Index};

use super::damage::DamageId;
use super::record::{GroupRecord, Record};
use super::{BATCH_BYTES_MAX, Log, LogConfig, LossRecord, RecoveredGroup, SegmentId, SegmentWrite};

/// An I/O operation that a [`LogBuilder`] needs. Steps must be performed in order.
#[derive(Debug, PartialEq, Eq)]
pub enum BuildStep {
    /// Create the segment's file, full of zeros.
    CreateSegment(SegmentId),
    /// Write to a segment. The write need not be durable until the log is complete.
    Write(SegmentWrite),
}

/// Writes recovered groups into a new log, as a sequence of [`BuildStep`]s.
#[derive(Debug)]
pub struct LogBuilder<I> {
    log: Log,
    /// The groups whose records have yet to be added to the new log.
    remaining_groups: I,
    /// The records of the group being copied that have yet to be added to the new log.
    remaining_records: VecDeque<GroupRecord>,
    /// The file operations (segment creations and writes) that the iterator has yet to yield.
    pending_steps: VecDeque<BuildStep>,
    /// A reusable buffer that collects segment writes until they are queued as `BuildStep`s.
    segment_writes: Vec<SegmentWrite>,
}

impl<I: Iterator<Item = (GroupId, RecoveredGroup)>> LogBuilder<I> {
    /// Starts a log for `groups`, which must be distinct. Without groups, no segment is created.
    ///
    /// # Panics
    /// If the configuration breaks the rules its fields state, or an entry fits no segment.
    pub fn new(config: LogConfig, groups: impl IntoIterator<IntoIter = I>) -> Self {
        Self {
            log: Log::new(config),
            remaining_groups: groups.into_iter(),
            remaining_records: VecDeque::new(),
            pending_steps: VecDeque::new(),
            segment_writes: Vec::new(),
        }
    }

    /// Stages enough records for one batch. Returns false if no records are left.
    fn stage_batch(&mut self) -> bool {
        while self.log.staged_bytes() < BATCH_BYTES_MAX {
            if let Some(record) = self.remaining_records.pop_front() {
                self.log.stage_record(record.group, record.record);
            } else if let Some((group, found)) = self.remaining_groups.next() {
                let records = records_for_recovered_group(found);
                self.remaining_records.extend(records.map(|record| GroupRecord { group, record }));
            } else {
                break;
            }
        }
        self.log.has_staged()
    }

    /// Encodes the buffered records as one batch, or requests a new segment file if there is no space for it.
    fn seal_batch(&mut self) {
        if self.log.seal_batch(&mut self.segment_writes).is_none() {
            let mut wanted = Vec::new();
            self.log.segments_to_create(&mut wanted);
            assert!(!wanted.is_empty(), "what is staged fits a segment, and none is there");
            for segment in wanted {
                self.pending_steps.push_back(BuildStep::CreateSegment(segment));
                self.log.segment_ready(segment);
            }
        }
        self.queue_writes();
    }

    /// Queues the segment writes for the caller. They count as complete at once, because it performs them in order.
    fn queue_writes(&mut self) {
        for write in self.segment_writes.drain(..) {
            self.log.write_completed(write.id);
            self.pending_steps.push_back(BuildStep::Write(write));
        }
    }
}

impl<I: Iterator<Item = (GroupId, RecoveredGroup)>> Iterator for LogBuilder<I> {
    type Item = BuildStep;

    fn next(&mut self) -> Option<BuildStep> {
        while self.pending_steps.is_empty() {
            if self.stage_batch() {
                self.seal_batch();
            } else if self.log.seal_closing_batch(&mut self.segment_writes).is_some() {
                self.queue_writes();
            } else {
                return None;
            }
        }
        self.pending_steps.pop_front()
    }
}

/// Returns the log records that, when replayed, reproduce the recovered group state `found`.
fn records_for_recovered_group(found: RecoveredGroup) -> impl Iterator<Item = Record> {
    let kind = found.loss_kind();
    let RecoveredGroup { hard_state, replica, last_reset, is_retired, entries, .. } = found;
    let loss = kind.map(|kind| LossRecord { kind, resume_after_index: Index(u64::MAX) });
    let loss = loss.map(|loss| Record::DataLoss(loss, DamageId::NONE));
    let state = hard_state.map(|it| Record::HardState(it, replica)).into_iter();
    let reset = last_reset.map(Record::RepeatedReset).into_iter();
    let is_retired = is_retired.then_some(Record::GroupRetired).into_iter();
    let entries = entries.into_iter().map(Record::Entry);
    state.chain(reset).chain(is_retired).chain(entries).chain(loss)
}
