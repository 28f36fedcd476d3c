//! Simulates how `io::data_dir` stores the shard map: it is written whole, and renamed once durable.
//!
//! One write runs at a time, and only the newest waiting map is kept. A write to a full disk is retried.

use sunstar_base::{CoreId, Micros, Time};
use sunstar_placement::ShardMap;
use sunstar_reactor::ShardMapWrite;
use sunstar_reactor::map_bytes::decode_map;

use super::startup::OpenError;
use super::{Disk, DiskCompletion, FileName, Operation};

/// The delay before a map write to a full disk is retried.
const RETRY_DELAY: Micros = Micros::from_millis(300);

#[derive(Debug, Default)]
pub(super) struct MapWriter {
    is_writing: bool,
    /// The newest map that is waiting to be written.
    pending_write: Option<ShardMapWrite>,
}

impl Disk {
    /// Queues a write that replaces the stored shard map. `MapWritten` follows, unless a newer map supersedes it first.
    pub fn write_map(&mut self, now: Time, write: ShardMapWrite) {
        self.map_writer.pending_write = Some(write);
        self.start_map_write(now);
    }

    /// Returns the stored shard map, if any.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn stored_map(&self) -> Result<Option<ShardMap>, OpenError> {
        let Some(bytes) = self.read_root_file(FileName::Map) else { return Ok(None) };
        Ok(Some(decode_map(&bytes)?))
    }

    /// Completes a map write durably, or schedules a retry if the disk is full.
    pub(super) fn complete_map_write(
        &mut self,
        now: Time,
        write: ShardMapWrite,
    ) -> Option<DiskCompletion> {
        if self.is_full {
            let write = self.map_writer.pending_write.take().unwrap_or(write);
            self.schedule_operation(now + RETRY_DELAY, CoreId(0), Operation::WriteMap(write));
            return None;
        }
        self.write_root_file(FileName::Map, &write.bytes);
        self.sync_root();
        self.map_writer.is_writing = false;
        self.start_map_write(now);
        Some(DiskCompletion::MapWritten(write.epoch))
    }

    /// Simulates a crash during a map write. The file may or may not have been renamed, and the rename is not durable.
    pub(super) fn crash_during_map_write(&mut self, write: &ShardMapWrite) {
        if !self.is_full && self.random.bool() {
            self.write_root_file(FileName::Map, &write.bytes);
        }
    }

    fn start_map_write(&mut self, now: Time) {
        if self.map_writer.is_writing {
            return;
        }
        let Some(write) = self.map_writer.pending_write.take() else { return };
        self.map_writer.is_writing = true;
        // The write takes two flushes: one for the file and one for the directory.
        let took = [(); 2].map(|()| self.speed.flush_time(&mut self.random));
        self.schedule_operation(now + took[0] + took[1], CoreId(0), Operation::WriteMap(write));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use sunstar_reactor::map_bytes::encode_map;

    use super::*;
    use crate::disk::tests::{blank_disk, open_settings};

    fn sample_map_write(epoch: u64) -> ShardMapWrite {
        let mut map = open_settings().fallback_map.clone();
        map.epoch = epoch;
        ShardMapWrite { epoch, bytes: encode_map(&map) }
    }

    fn start_and_read_map_epoch(disk: &mut Disk) -> u64 {
        disk.recover(&open_settings()).expect("undamaged").map.epoch
    }

    /// Completes the disk operations that are due by `until`.
    fn poll_until(disk: &mut Disk, until: Time) -> Vec<DiskCompletion> {
        let mut done = Vec::new();
        while let Some(due) = disk.deadline().filter(|&due| due <= until) {
            done.extend(disk.poll(due).map(|(_, done)| done));
        }
        done
    }

    #[test]
    fn a_map_write_is_atomic() {
        let mut kept: BTreeMap<(bool, u64), u32> = BTreeMap::new();
        for seed in 0..100 {
            let mut disk = blank_disk(seed);
            assert_eq!(start_and_read_map_epoch(&mut disk), 1, "a blank disk keeps none");
            disk.write_map(Time(0), sample_map_write(2));
            assert_eq!(poll_until(&mut disk, Time(1_000_000)), [DiskCompletion::MapWritten(2)]);
            for epoch in 3..6 {
                disk.write_map(Time(1_000_000), sample_map_write(epoch));
            }
            let loses_power = seed % 2 == 0;
            if loses_power {
                disk.lose_power();
            } else {
                disk.crash_process();
            }
            *kept.entry((loses_power, start_and_read_map_epoch(&mut disk))).or_default() += 1;
        }
        let outcomes: Vec<(bool, u64)> = kept.keys().copied().collect();
        assert_eq!(outcomes, [(false, 2), (false, 3), (true, 2), (true, 3)], "{kept:?}");
    }

    #[test]
    fn only_the_newest_pending_map_is_written_once_space_is_free() {
        let mut disk = blank_disk(1);
        start_and_read_map_epoch(&mut disk);
        for epoch in 2..6 {
            disk.write_map(Time(0), sample_map_write(epoch));
        }
        let written = poll_until(&mut disk, Time(1_000_000));
        assert_eq!(written, [DiskCompletion::MapWritten(2), DiskCompletion::MapWritten(5)]);
        disk.set_full(true);
        for epoch in 6..9 {
            disk.write_map(Time(1_000_000), sample_map_write(epoch));
        }
        assert_eq!(poll_until(&mut disk, Time(3_000_000)), []);
        disk.set_full(false);
        assert_eq!(poll_until(&mut disk, Time(5_000_000)), [DiskCompletion::MapWritten(8)]);
        disk.lose_power();
        assert_eq!(start_and_read_map_epoch(&mut disk), 8);
        disk.crash_process();
        disk.wipe();
        assert_eq!(start_and_read_map_epoch(&mut disk), 1);
    }
}
