//! A disk of segment files that can lose power, and the whole path of reading a log back from it.
//!
//! The tests of the log and of the reactor share it with the fuzz targets.
#![expect(clippy::missing_panics_doc, reason = "misuse of the disk fails the test")]

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{ClusterId, CoreId, Incarnation, NodeId};

use crate::{
    BLOCK, BatchNumber, EndMark, Log, LogConfig, LogError, LogOwner, RecoveredLog, Recovery,
    SegmentId, SegmentWrite, WriteId,
};

/// The number of bytes that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// Returns an arbitrary, fixed owner of a log.
pub fn sample_log_owner() -> LogOwner {
    let (cluster, node) = (ClusterId(0xC1), NodeId(2));
    LogOwner { cluster, node, incarnation: Incarnation(3), core: CoreId(1) }
}

/// Returns the configuration of a log whose segments have `segment_blocks` blocks.
pub fn test_config(segment_blocks: u64) -> LogConfig {
    LogConfig {
        owner: sample_log_owner(),
        segment_bytes: segment_blocks * BLOCK as u64,
        salt_seed: 0x5EED,
    }
}

/// A simulated disk: segment files, and in-flight writes that a power loss may discard.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// The contents of each segment file.
    pub files: BTreeMap<SegmentId, Vec<u8>>,
    /// The contents of the end mark file, which records the log's last durable batch.
    pub end_mark_file: Vec<u8>,
    /// The writes that were issued and have not completed.
    pub pending_writes: Vec<SegmentWrite>,
}

impl Disk {
    /// Creates the segment files that the log requests.
    pub fn create_segments(&mut self, log: &mut Log, segment_bytes: u64) {
        let mut wanted = Vec::new();
        log.segments_to_create(&mut wanted);
        for segment in wanted {
            let bytes = vec![0; usize::try_from(segment_bytes).expect("it fits in memory")];
            assert!(self.files.insert(segment, bytes).is_none(), "{segment} exists");
            log.segment_ready(segment);
        }
    }

    /// Performs all of `writes`, in order.
    pub fn perform_writes(&mut self, log: &mut Log, writes: &mut Vec<SegmentWrite>) {
        for write in writes.drain(..) {
            self.write_sectors(&write, |_| true);
            log.write_completed(write.id);
        }
    }

    /// Writes `end` to the end mark file as the last durable batch.
    pub fn write_end_mark(&mut self, config: LogConfig, end: BatchNumber) {
        let mut mark = EndMark::read(config, &self.end_mark_file);
        self.end_mark_file.resize(2 * BLOCK, 0);
        while let Some(write) = mark.next_write(end) {
            let start = usize::try_from(write.offset).expect("it fits in memory");
            self.end_mark_file[start..start + BLOCK].copy_from_slice(&write.bytes);
            mark.write_completed();
        }
    }

    /// Completes the write at `position` of those in flight.
    pub fn complete_write(&mut self, position: usize) -> WriteId {
        let write = self.pending_writes.swap_remove(position);
        self.write_sectors(&write, |_| true);
        write.id
    }

    /// Simulates a power loss. `survives` decides for each sector in flight whether it reached the disk.
    pub fn lose_power(&mut self, mut survives: impl FnMut() -> bool) {
        for write in std::mem::take(&mut self.pending_writes) {
            self.write_sectors(&write, |_| survives());
        }
    }

    /// Stores each sector of `write` for whose number `survives` returns true.
    pub fn write_sectors(&mut self, write: &SegmentWrite, mut survives: impl FnMut(usize) -> bool) {
        assert!(write.offset.is_multiple_of(BLOCK as u64));
        assert!(write.bytes.len().is_multiple_of(BLOCK));
        let start = usize::try_from(write.offset).expect("it fits in memory");
        let file = &mut self.files.get_mut(&write.segment).expect("the file exists")[start..];
        for (number, sector) in write.bytes.chunks(SECTOR_BYTES).enumerate() {
            if survives(number) {
                file[number * SECTOR_BYTES..(number + 1) * SECTOR_BYTES].copy_from_slice(sector);
            }
        }
    }

    /// Recovers the log from this disk's files.
    ///
    /// # Errors
    /// If recovery rejects the log.
    pub fn recover(&self, config: &LogConfig) -> Result<RecoveredLog, LogError> {
        let mark = EndMark::read(*config, &self.end_mark_file);
        self.recover_with(Recovery::with_end_mark(*config, &mark))
    }

    /// Feeds all segment files to `recovery`, twice if it needs a second pass.
    ///
    /// # Errors
    /// If recovery rejects the log.
    pub fn recover_with(&self, mut recovery: Recovery) -> Result<RecoveredLog, LogError> {
        self.feed_segments_to_recovery(&mut recovery)?;
        if let Some(mut second) = recovery.second_pass_if_damaged() {
            self.feed_segments_to_recovery(&mut second)?;
            recovery = second;
        }
        recovery.finish()
    }

    fn feed_segments_to_recovery(&self, recovery: &mut Recovery) -> Result<(), LogError> {
        let mut ordered = BTreeSet::new();
        for (&segment, bytes) in &self.files {
            let order = recovery.inspect_header(segment, &bytes[..BLOCK])?;
            ordered.insert((order.unwrap_or(u64::MAX), segment));
        }
        for (_, segment) in ordered {
            recovery.feed_segment(segment, &self.files[&segment])?;
        }
        Ok(())
    }
}
