//! The tail of a log, where some disk faults are undetectable.
//!
//! Let W be the last batch that the log itself records as durable. Damage at or below W is detected (`schema/log.md`),
//! but above W it may look like an unfinished write. So detection is guaranteed for lost or overwritten writes at or
//! below W, and for a single corrupt byte anywhere. Worse faults are not simulated: undetectable damage is undone when
//! the process ends. The `end_mark` module simulates the loss of a tail that the end marker covers.

use sunstar_base::CoreId;
use sunstar_reactor::LogWrite;
use sunstar_wal::{BLOCK, BatchNumber, LogView, SegmentId, SegmentView};

use super::startup::segments_in;
use super::volume::FileName;
use super::{CoreFiles, Disk, FilePosition, Operation, WriteFault};

/// The batches at the end of a core's log that the log does not yet record as durable.
#[derive(Debug)]
pub(super) struct LogTail {
    /// The last batch that the log itself records as durable.
    durable_upto: BatchNumber,
    /// The byte ranges of the batches after `durable_upto`, including the header of a segment that starts with one.
    ranges: Vec<(SegmentId, u64, u64)>,
}

impl LogTail {
    /// Whether the bytes `from..to` of `segment` overlap a batch after `durable_upto`.
    pub(super) fn overlaps(&self, segment: SegmentId, from: u64, to: u64) -> bool {
        self.ranges.iter().any(|&(id, begin, end)| id == segment && begin < to && from < end)
    }
}

impl CoreFiles {
    /// Locates the tail of this core's log. Only synced data proves a batch durable, since a power loss drops the cache.
    pub(super) fn locate_log_tail(&self) -> LogTail {
        let (mut view, mut medium) = (LogView::default(), LogView::default());
        for (segment, file) in segments_in(&self.volume) {
            let file = self.volume.file(file);
            let mut bytes = file.read_all().unwrap_or_default();
            view.push(SegmentView::parse(segment, &bytes));
            file.revert_unsynced(&mut bytes);
            medium.push(SegmentView::parse(segment, &bytes));
        }
        let durable_upto = medium.durable_upto();
        let above = view.batches().filter(|(_, batch)| batch.number > durable_upto);
        let place = |(segment, batch): (SegmentId, &sunstar_wal::BatchView)| {
            let head = if batch.offset == BLOCK as u64 { 0 } else { batch.offset };
            (segment, head, batch.offset + batch.disk_bytes)
        };
        LogTail { durable_upto, ranges: above.map(place).collect() }
    }

    /// Stops tracking injected lost writes and corruption once log recovery would be able to detect them.
    fn forget_detectable_faults(&mut self) {
        if self.missing_writes.is_empty() && self.corrupt_tail.is_none() {
            return;
        }
        let tail = self.locate_log_tail();
        self.missing_writes.retain(|write| BatchNumber(write.write_id.0) > tail.durable_upto);
        self.corrupt_tail =
            self.corrupt_tail.filter(|&(segment, at)| tail.overlaps(segment, at, at + 1));
    }

    /// Undoes injected lost-write faults that log recovery could not detect, by writing their data after all.
    pub(super) fn restore_missing_writes(&mut self) {
        self.forget_detectable_faults();
        for LogWrite { segment, offset, bytes, .. } in std::mem::take(&mut self.missing_writes) {
            let file = self.volume.open(FileName::Segment(segment)).expect("it was written to");
            self.volume.file_mut(file).write_durably(offset, &bytes);
        }
    }
}

impl Disk {
    /// Whether a bad write that reports success is pending, or is on disk where recovery could not yet notice it.
    /// Writes that report an error do not count, because they end the process.
    pub fn has_pending_damage(&mut self) -> bool {
        let has_silent_fault = |operation: &Operation| match operation {
            Operation::Write(_, fault) => fault.is_some_and(WriteFault::appears_successful),
            _ => false,
        };
        self.in_flight_operations.values().any(|(_, operation)| has_silent_fault(operation))
            || self.all_core_files_mut().iter_mut().any(|core| {
                core.forget_detectable_faults();
                core.write_faults.iter().any(|fault| fault.appears_successful())
                    || !core.missing_writes.is_empty()
            })
    }

    /// Whether the simulator may corrupt this byte: only if log recovery would not mistake that for a torn write. If
    /// the byte is in the log's tail, returning `true` also records it as corrupted.
    pub(super) fn may_corrupt(&mut self, place: FilePosition) -> bool {
        let (Some(core), FileName::Segment(segment)) = (place.core, place.file) else {
            return true;
        };
        let files = self.core_files_mut(core);
        if !files.missing_writes.is_empty() {
            return false;
        }
        if !files.locate_log_tail().overlaps(segment, place.offset, place.offset + 1) {
            return true;
        }
        files.forget_detectable_faults();
        let first = files.corrupt_tail.is_none();
        files.corrupt_tail.get_or_insert((segment, place.offset));
        first
    }

    /// Records an acknowledged write that was lost or misdirected.
    pub(super) fn record_missing_write(&mut self, core: CoreId, write: &LogWrite) {
        self.core_files_mut(core)
            .missing_writes
            .push(LogWrite { bytes: write.bytes.clone(), ..*write });
    }
}
