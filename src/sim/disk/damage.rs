//! Disk faults: bit rot, lost and misdirected writes, unreadable sectors and write errors.

use sunstar_base::CoreId;
use sunstar_reactor::LogWrite;
use sunstar_wal::{BLOCK, SegmentId};

use super::contents::SECTOR_BYTES;
use super::volume::{FileId, FileName, Volume};
use super::{Disk, DiskCompletion};

/// A fault injected into a log write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteFault {
    /// The write is acknowledged but not stored.
    Lost,
    /// The write is acknowledged, but stored elsewhere in the same core's log.
    Misdirected,
    /// The write fails, and any part of it may be stored.
    Failed,
}

impl WriteFault {
    /// Whether the process sees the write as successful.
    pub(super) fn appears_successful(self) -> bool {
        self != Self::Failed
    }
}

/// The position of a byte on a simulated disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilePosition {
    /// The core that owns the file; `None` for the root of the data directory.
    pub core: Option<CoreId>,
    /// The file's name.
    pub file: FileName,
    /// The byte offset in the file.
    pub offset: u64,
}

/// The number of random positions tried for a misdirected write.
const MISDIRECTED_WRITE_TRIES: u32 = 16;

const SUPERBLOCK_DAMAGE_ONE_IN: u32 = 32;

impl Disk {
    /// Makes one of the core's upcoming log writes fail, after any faults already queued. Does nothing and returns
    /// `false` if the core has never written, since the fault might never trigger.
    pub fn queue_write_fault(&mut self, core: CoreId, fault: WriteFault) -> bool {
        let files = self.core_files_mut(core);
        let writes = !files.segments.list().is_empty();
        if writes {
            files.write_faults.push_back(fault);
        }
        writes
    }

    /// Picks a random position that has been written, if there is one.
    pub fn random_position(&mut self) -> Option<FilePosition> {
        if self.random.u32(0..SUPERBLOCK_DAMAGE_ONE_IN) == 0 {
            let offset = self.random.u64(0..2) * BLOCK as u64 + self.random.u64(0..128);
            let file = FileName::Superblock;
            return self.root_dir.open(file).map(|_| FilePosition { core: None, file, offset });
        }
        let cores = self.files_by_layout.get(&self.current_dir_layout)?;
        let which = self.random.usize(0..cores.len());
        let core = CoreId(u16::try_from(which).expect("cores are numbered by u16"));
        let volume = &cores[which].volume;
        // Spare the file that records the log's durable end: losing it together with the log's tail is undetectable.
        let files = volume.list().filter(|(name, _)| *name != FileName::EndMark);
        let files: Vec<(FileName, FileId)> =
            files.filter(|(_, id)| volume.file(*id).blocks_written() > 0).collect();
        let (file, id) = self.random.choice(files)?;
        let contents = volume.file(id);
        let (block, bytes) =
            contents.nth_written_block(self.random.usize(0..contents.blocks_written()))?;
        let within = random_offset(bytes, &mut self.random);
        let offset = (block * BLOCK as u64 + within as u64).min(contents.length() - 1);
        Some(FilePosition { core: Some(core), file, offset })
    }

    /// Flips a random bit at `place`, unless the damage would be undetectable. Returns whether it did.
    ///
    /// # Panics
    /// If the position does not exist.
    pub fn flip_bit(&mut self, place: FilePosition) -> bool {
        if !self.may_corrupt(place) {
            return false;
        }
        let mask = 1 << self.random.u32(0..8);
        let (volume, file) = self.locate_file(place);
        volume.file_mut(file).flip_bits(place.offset, mask);
        if let (Some(core), FileName::Snapshot(..)) = (place.core, place.file) {
            self.core_files_mut(core).corrupt_snapshots.push((file, place.offset, mask));
        }
        true
    }

    /// Undoes the corruption of the remaining snapshots. A node does not need a snapshot while its log has the same
    /// entries, so the damage could otherwise stay hidden until other nodes are damaged too.
    pub fn undo_snapshot_damage(&mut self) {
        for core in self.all_core_files_mut() {
            for (file, at, mask) in std::mem::take(&mut core.corrupt_snapshots) {
                // A power loss may have truncated the snapshot before it was synced.
                let exists = core.volume.list().any(|(_, listed)| listed == file);
                if exists && at < core.volume.file(file).length() {
                    core.volume.file_mut(file).flip_bits(at, mask);
                }
            }
        }
    }

    /// Makes the block at `place` unreadable until it is rewritten.
    ///
    /// # Panics
    /// If the position does not exist.
    pub fn make_unreadable(&mut self, place: FilePosition) {
        let (volume, file) = self.locate_file(place);
        volume.file_mut(file).make_unreadable(place.offset / BLOCK as u64);
    }

    /// Empties a core's directory. The superblock, and so the node's identity, stays.
    ///
    /// # Panics
    /// If a process runs.
    pub fn wipe_core(&mut self, core: CoreId) {
        assert!(self.in_flight_operations.is_empty(), "a process writes to it");
        let files = self.core_files_mut(core);
        files.volume = Volume::default();
        // Clear the records of corrupted snapshots, because new files will reuse their file IDs.
        files.corrupt_snapshots.clear();
    }

    /// Completes a log write, applying its injected fault, if any.
    pub(super) fn complete_write(
        &mut self,
        core: CoreId,
        write: &LogWrite,
        fault: Option<WriteFault>,
    ) -> DiskCompletion {
        let LogWrite { segment, offset, ref bytes, .. } = *write;
        match fault {
            None => self.segment_file_mut(core, segment).write_durably(offset, bytes),
            Some(WriteFault::Lost) => self.record_missing_write(core, write),
            Some(WriteFault::Misdirected) => {
                if let Some((segment, offset)) = self.misdirect_target(core, write) {
                    self.segment_file_mut(core, segment).write_durably(offset, bytes);
                }
                self.record_missing_write(core, write);
            }
            Some(WriteFault::Failed) => {
                self.tear_write(core, write);
                return DiskCompletion::WriteFailed;
            }
        }
        DiskCompletion::LogWritten(write.write_id)
    }

    /// Picks a target for a misdirected write that overlaps neither its own range nor the log's tail, where damage
    /// would be undetectable.
    fn misdirect_target(&mut self, core: CoreId, write: &LogWrite) -> Option<(SegmentId, u64)> {
        if !self.core_files(core).missing_writes.is_empty() {
            // A misdirected write must not hit the log's tail, which cannot be located while earlier writes are missing.
            return None;
        }
        let tail = self.core_files(core).locate_log_tail();
        let open = self.core_files(core).segments.list();
        let length = write.bytes.len() as u64;
        let last = (self.segment_bytes - length) / BLOCK as u64;
        let mut tries = (0..MISDIRECTED_WRITE_TRIES).map(|_| {
            let segment = *self.random.choice(&open).expect("one was written to");
            (segment, self.random.u64(0..=last) * BLOCK as u64)
        });
        tries.find(|&(segment, offset)| {
            let own = segment == write.segment
                && offset < write.offset + length
                && write.offset < offset + length;
            !own && !tail.overlaps(segment, offset, offset + length)
        })
    }

    fn locate_file(&mut self, place: FilePosition) -> (&mut Volume, FileId) {
        let volume = match place.core {
            Some(core) => &mut self.core_files_mut(core).volume,
            None => &mut self.root_dir,
        };
        let file = volume.open(place.file).expect("a file that is there");
        (volume, file)
    }
}

/// Picks an offset in a block, usually of a non-zero byte, since damaged padding tests nothing.
fn random_offset(block: &[u8; BLOCK], random: &mut fastrand::Rng) -> usize {
    let first = random.usize(0..BLOCK);
    if random.u32(0..8) == 0 {
        return first;
    }
    let sectors = (0..BLOCK).map(|step| (first + step) % BLOCK);
    let mut filled = sectors.filter(|&at| block[at] != 0);
    filled.next().unwrap_or(first % SECTOR_BYTES)
}
