//! Simulates the file that records where each core's log ends, and losses of the last writes that only it can detect.

use sunstar_base::{CoreId, Time};
use sunstar_wal::{BLOCK, BatchNumber, EndMark, EndMarkWrite, LogConfig, LogView, SegmentView};

use super::contents::FileContents;
use super::startup::segments_in;
use super::volume::{FileName, Volume};
use super::{CoreFiles, Disk, Operation};

/// The maximum number of durable log batches that one injected loss of the log's tail destroys.
const LOST_BATCHES_MAX: u64 = 64;

impl Disk {
    /// Starts writing `end`, the core's last durable log batch, to its end marker file if an update is due. Call at
    /// each tick; no completion is reported.
    pub fn advance_end_mark(&mut self, now: Time, core: CoreId, end: BatchNumber) {
        let mark = self.core_files_mut(core).end_mark.as_mut();
        if let Some(write) = mark.and_then(|mark| mark.next_write_if_due(now, end)) {
            let took = self.speed.write_time(write.bytes.len(), false, &mut self.random);
            self.schedule_operation(now + took, core, Operation::WriteEndMark(write));
        }
    }

    /// Simulates losing each core's log tail, by zeroing it from a batch that is already recorded as durable. Returns
    /// whether any log had such a batch.
    ///
    /// # Panics
    /// If a process runs.
    pub fn lose_log_tail(&mut self) -> bool {
        assert!(self.in_flight_operations.is_empty(), "a process writes to it");
        let Ok(Some(superblock)) = self.superblock() else { return false };
        let Some(cores) = self.files_by_layout.get_mut(&superblock.generation) else {
            return false;
        };
        let mut is_lost = false;
        for (core, files) in (0..superblock.core_count).map(CoreId).zip(cores) {
            let marked = read_end_mark(&files.volume, superblock.log_config(core)).durable_batch();
            is_lost |= zero_tail(&mut files.volume, marked, &mut self.random);
        }
        is_lost
    }
}

impl CoreFiles {
    /// Opens the log's end marker file, or creates it durably.
    pub(super) fn open_end_mark(&mut self, config: LogConfig) {
        if self.volume.open(FileName::EndMark).is_none() {
            self.volume.create(FileName::EndMark.final_dir_entry(), FileContents::default());
            self.volume.sync();
        }
        self.end_mark = Some(read_end_mark(&self.volume, config));
    }

    /// Durably applies a write to the log's end marker.
    pub(super) fn write_end_mark(&mut self, write: &EndMarkWrite) {
        let file = self.volume.open(FileName::EndMark).expect("the start has created it");
        self.volume.file_mut(file).write_durably(write.offset, &write.bytes);
        self.end_mark.as_mut().expect("the start has opened it").write_completed();
    }
}

pub(super) fn read_end_mark(volume: &Volume, config: LogConfig) -> EndMark {
    let bytes = volume.open(FileName::EndMark).and_then(|file| volume.file(file).read_all().ok());
    EndMark::read(config, &bytes.unwrap_or_default())
}

/// Zeroes a log's tail, starting with a random batch at or before `marked`. Returns whether there was such a batch.
fn zero_tail(volume: &mut Volume, marked: BatchNumber, random: &mut fastrand::Rng) -> bool {
    let mut view = LogView::default();
    for (segment, file) in segments_in(volume) {
        let bytes = volume.file(file).read_all().unwrap_or_default();
        view.push(SegmentView::parse(segment, &bytes));
    }
    // Spare the first batch that records where the log now starts. Otherwise recovery would look for older segments,
    // which may have been overwritten.
    let start = view.log_start_batch();
    let numbers =
        || view.batches().filter(|it| it.1.log_start_batch == start).map(|it| it.1.number);
    let Some(kept) = numbers().min() else { return false };
    let kept = kept.max(BatchNumber(marked.0.saturating_sub(LOST_BATCHES_MAX)));
    let candidates: Vec<_> = numbers().filter(|&it| kept < it && it <= marked).collect();
    let Some(first) = random.choice(candidates) else { return false };
    for (segment, batch) in view.batches().filter(|(_, batch)| batch.number >= first) {
        let takes_header = batch.offset == BLOCK as u64 && random.bool();
        let from = if takes_header { 0 } else { batch.offset };
        let file = volume.open(FileName::Segment(segment)).expect("just listed");
        for offset in (from..batch.offset + batch.disk_bytes).step_by(BLOCK) {
            volume.file_mut(file).write_durably(offset, &[0; BLOCK]);
        }
    }
    true
}
