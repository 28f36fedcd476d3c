//! The disk of a simulated node: a model of how `io` uses a data directory, in virtual time.
//!
//! ```text
//!   effects ──▶ operations in flight, each with the time it is due ──▶ poll: completions, in any order
//!                        │ crash: each write is there, or is not
//!                        ▼ power loss: any sectors of it are
//!               volumes: root, one for each core ──▶ start: what `io::data_dir` would find
//! ```
//! A log write is on the medium when it completes, as with `O_DSYNC`; a segment or snapshot gets its final name only
//! when complete, and is durable once the directory was synced; all of a core's snapshots are written by one task, in
//! order. Nothing is promised beyond that: what a process that died had written may be in a cache only, names that were
//! not synced may be lost with the power.
//!
//! Deliberately absent: reads of whole snapshots in service (there are none), and the time that a start
//! takes.
//!
//! *In*: `write`, `read`, `advance_end_mark`, `create_segment`, `expedite_segment`, `write_snapshot`,
//! `remove_snapshots`, `submit_spool_task`, `write_map`, as `io::disk` takes them;
//! `crash_process`, `lose_power`, `wipe` and the faults.
//! *Out*: `poll`, when `deadline` says so; `start`.

mod contents;
mod damage;
mod end_mark;
mod lost_files;
mod map;
mod reshard;
mod segments;
mod snapshots;
mod speed;
mod spools;
mod startup;
mod tail;
mod volume;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use contents::{FileContents, SECTOR_BYTES, aligned_chunks};
pub use damage::{FilePosition, WriteFault};
use map::MapWriter;
use segments::SegmentFiles;
use snapshots::{SnapshotQueue, SnapshotStep, SnapshotTask};
pub use speed::DiskSpeed;
use spools::Spools;
pub use startup::{OpenError, OpenSettings, RecoveredDisk};
use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, GroupId, Time};
use sunstar_pool::{SpoolId, SpoolResult};
use sunstar_reactor::{Input, LogRead, LogWrite, ShardMapWrite, SnapshotWrite};
use sunstar_wal::{BLOCK, EndMark, EndMarkWrite, SegmentId, WriteId};

use crate::hardware::BandwidthLimit;
use volume::{FileId, Volume};
pub use volume::{FileName, PowerLossDamage};

/// A node's disk, with everything on it.
#[derive(Debug)]
pub struct Disk {
    speed: DiskSpeed,
    /// The bandwidth limit shared by all cores' reads and writes. Each operation's own latency is added to it.
    pub(super) bandwidth: BandwidthLimit,
    random: fastrand::Rng,
    /// The node-wide files: the superblock, the shard map and the known peers.
    root_dir: Volume,
    map_writer: MapWriter,
    /// Each generation of the per-core directories. Empty before the first start, and has several entries only if a
    /// change of the core count left some behind.
    files_by_layout: VecMap<u32, Vec<CoreFiles>>,
    /// Which set of per-core directories the node used at its last start. Changing the core count creates a new set.
    current_dir_layout: u32,
    /// The operations in flight, ordered by completion time and then by start order.
    in_flight_operations: VecMap<(Time, u64), (CoreId, Operation)>,
    operations_started: u64,
    /// The size of each log segment, from the superblock.
    segment_bytes: u64,
    /// Whether the disk is stalled, so that no operation completes.
    is_stalled: bool,
    /// Whether the disk has no space for another segment or snapshot.
    is_full: bool,
}

/// The contents of an unmounted disk.
#[derive(Debug, Default)]
pub(super) struct DiskContents {
    root_dir: Volume,
    core_files_by_dir_layout: VecMap<u32, Vec<CoreFiles>>,
    current_dir_layout: u32,
}

#[derive(Debug, Default)]
struct CoreFiles {
    volume: Volume,
    segments: SegmentFiles,
    snapshots: SnapshotQueue,
    spools: Spools,
    /// The marker file that records the log's durable end; open while a process runs.
    end_mark: Option<EndMark>,
    /// The faults to inject into the next log writes, in order.
    write_faults: VecDeque<WriteFault>,
    /// Acknowledged writes that were lost or misdirected, kept while the log could not yet detect their loss.
    missing_writes: Vec<LogWrite>,
    /// A corrupted byte in a batch at the log's tail, where the log could not yet detect the damage.
    corrupt_tail: Option<(SegmentId, u64)>,
    /// The corrupted bytes of snapshots: file, offset and bit mask.
    corrupt_snapshots: Vec<(FileId, u64, u8)>,
}

/// A disk operation in flight.
#[derive(Debug)]
enum Operation {
    /// A log write, with the fault to inject into it, if any.
    Write(LogWrite, Option<WriteFault>),
    Read(LogRead),
    /// A write of the log's end marker. It is lost if the process ends first.
    WriteEndMark(EndMarkWrite),
    /// Durably fills a new segment with zeros, under its temporary name.
    ZeroSegment(SegmentId),
    /// Makes a new segment's final name durable.
    SyncSegmentRename(SegmentId),
    NoSpace(SegmentId),
    Snapshot(SnapshotStep),
    Spool(SpoolId, SpoolResult),
    WriteMap(ShardMapWrite),
}

/// The result of a disk operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskCompletion {
    /// A log write is durable; see `Input::LogWritten`.
    LogWritten(WriteId),
    /// A read from the log has finished; see `Input::LogReadDone`.
    LogRead {
        /// The ID from the `LogRead` request.
        read_id: u64,
        /// The data, or empty if the read failed.
        bytes: Vec<u8>,
    },
    /// A new log segment is ready for writes; see `Input::SegmentReady`.
    SegmentReady(SegmentId),
    /// A log segment could not be created, because the disk is full; see `Input::SegmentCreationFailed`.
    SegmentFailed(SegmentId),
    /// A snapshot chunk was written; see `Input::SnapshotChunkWritten`.
    SnapshotWritten(u64),
    /// A snapshot chunk could not be written, because the disk is full; see `Input::SnapshotFailed`.
    SnapshotFailed(u64),
    /// A group's snapshot files were deleted; see `Input::SnapshotsRemoved`.
    SnapshotsRemoved(GroupId),
    /// An operation on a spool has ended; see `Input::SpoolDone`.
    SpoolDone(SpoolId, SpoolResult),
    /// The shard map of this epoch is durable; see `Input::ShardMapWritten`.
    MapWritten(u64),
    /// A log write failed, so the process must exit at once, as it does in `io`.
    WriteFailed,
}

impl DiskCompletion {
    /// Converts the completion to a reactor input. Returns `None` if it is fatal to the process.
    pub fn to_reactor_input(&self) -> Option<Input<'_>> {
        Some(match self {
            Self::WriteFailed => return None,
            Self::LogWritten(write) => Input::LogWritten { write_id: *write },
            Self::LogRead { read_id, bytes } => Input::LogReadDone { id: *read_id, bytes },
            Self::SegmentReady(segment) => Input::SegmentReady { segment: *segment },
            Self::SegmentFailed(segment) => Input::SegmentCreationFailed { segment: *segment },
            Self::SnapshotWritten(snapshot) => {
                Input::SnapshotChunkWritten { snapshot_id: *snapshot }
            }
            Self::SnapshotFailed(snapshot) => Input::SnapshotFailed { snapshot_id: *snapshot },
            Self::SnapshotsRemoved(group) => Input::SnapshotsRemoved { group: *group },
            Self::SpoolDone(spool, result) => {
                Input::SpoolDone { spool: *spool, result: result.clone() }
            }
            Self::MapWritten(epoch) => Input::ShardMapWritten { epoch: *epoch },
        })
    }
}

/// Normal disk operations.
impl Disk {
    /// A blank disk.
    pub fn new(speed: DiskSpeed, random: fastrand::Rng) -> Self {
        Self {
            speed,
            bandwidth: BandwidthLimit::default(),
            random,
            root_dir: Volume::default(),
            map_writer: MapWriter::default(),
            files_by_layout: VecMap::new(),
            current_dir_layout: 0,
            in_flight_operations: VecMap::new(),
            operations_started: 0,
            segment_bytes: 0,
            is_stalled: false,
            is_full: false,
        }
    }

    /// Starts a log write; `LogWritten` follows once it is durable.
    ///
    /// # Panics
    /// If the segment is not ready or the write exceeds it.
    pub fn write(&mut self, now: Time, core: CoreId, write: LogWrite) {
        let segment = write.segment;
        let length = self.segment_file_mut(core, segment).length();
        let end = write.offset + write.bytes.len() as u64;
        assert!(end <= length, "{segment} is written up to {end}");
        assert!(write.offset.is_multiple_of(BLOCK as u64), "at {} of {segment}", write.offset);
        assert!(write.bytes.len().is_multiple_of(BLOCK), "{} bytes", write.bytes.len());
        let unwritten = self.core_files(core).segments.is_unzeroed(segment);
        let took = self.speed.write_time(write.bytes.len(), unwritten, &mut self.random);
        let fault = self.core_files_mut(core).write_faults.pop_front();
        let due = self.bandwidth.enqueue(now, write.bytes.len()) + took;
        self.schedule_operation(due, core, Operation::Write(write, fault));
    }

    /// Starts reading part of a segment; `LogRead` follows.
    ///
    /// # Panics
    /// If the segment is not ready or the read exceeds it.
    pub fn read(&mut self, now: Time, core: CoreId, read: LogRead) {
        let length = self.segment_file_mut(core, read.segment).length();
        let end = read.offset + read.length as u64;
        assert!(end <= length, "{} is read up to {end}", read.segment);
        let took = self.speed.read_time(read.length, &mut self.random);
        let due = self.bandwidth.enqueue(now, read.length) + took;
        self.schedule_operation(due, core, Operation::Read(read));
    }

    /// Starts creating a segment; `SegmentReady` or `SegmentFailed` follows.
    pub fn create_segment(&mut self, now: Time, core: CoreId, segment: SegmentId) {
        let bytes = self.segment_bytes;
        if self.is_full {
            let took = self.speed.flush_time(&mut self.random);
            return self.schedule_operation(now + took, core, Operation::NoSpace(segment));
        }
        let files = self.core_files_mut(core);
        files.segments.create(&mut files.volume, segment, bytes);
        let is_expedited = files.segments.is_expedited(segment);
        let zeroes = if is_expedited { 0 } else { usize::try_from(bytes).expect("it fits memory") };
        let took = self.speed.file_creation_time(zeroes, &mut self.random);
        self.schedule_operation(now + took, core, Operation::ZeroSegment(segment));
    }

    /// Skips the rest of a new segment's zeroing, because the log is waiting for it.
    pub fn expedite_segment(&mut self, now: Time, core: CoreId, segment: SegmentId) {
        self.core_files_mut(core).segments.expedite(segment);
        let zeroed = |operation: &Operation| matches!(operation, Operation::ZeroSegment(id) if *id == segment);
        let later = self.in_flight_operations.iter().skip_while(|&(&(due, _), _)| due < now);
        let mut found = later.filter(|(_, (owner, operation))| *owner == core && zeroed(operation));
        if let Some((&key, _)) = found.next() {
            let took = self.speed.flush_time(&mut self.random);
            let (core, operation) = self.in_flight_operations.remove(&key).expect("just found");
            self.schedule_operation(key.0.min(now + took), core, operation);
        }
    }

    /// Removes an unused segment. A power loss restores it until the directory is synced.
    ///
    /// # Panics
    /// If the segment was never ready.
    pub fn remove_segment(&mut self, core: CoreId, segment: SegmentId) {
        let files = self.core_files_mut(core);
        files.segments.remove(&mut files.volume, segment);
    }

    /// Queues a snapshot chunk on the core's snapshot task; `SnapshotWritten` or `SnapshotFailed` follows.
    pub fn write_snapshot(&mut self, now: Time, core: CoreId, write: SnapshotWrite) {
        self.core_files_mut(core).snapshots.tasks.push_back(SnapshotTask::Write(write));
        self.start_snapshot_task(now, core);
    }

    /// Queues the removal of a group's snapshots; `SnapshotsRemoved` follows.
    pub fn remove_snapshots(&mut self, now: Time, core: CoreId, group: GroupId) {
        self.core_files_mut(core).snapshots.tasks.push_back(SnapshotTask::Remove(group));
        self.start_snapshot_task(now, core);
    }

    /// Returns when to poll next, or `None` if the disk is idle or stalled.
    pub fn deadline(&self) -> Option<Time> {
        let &(due, _) = self.in_flight_operations.keys().next().filter(|_| !self.is_stalled)?;
        Some(due)
    }

    /// Returns an operation that has completed by `now`, with its core. Call it until it returns `None`.
    pub fn poll(&mut self, now: Time) -> Option<(CoreId, DiskCompletion)> {
        while self.deadline().is_some_and(|due| due <= now) {
            let (_, (core, operation)) =
                self.in_flight_operations.pop_first().expect("it has a deadline");
            if let Some(done) = self.complete(now, core, operation) {
                return Some((core, done));
            }
        }
        None
    }

    /// Applies an operation whose completion time has been reached.
    fn complete(
        &mut self,
        now: Time,
        core: CoreId,
        operation: Operation,
    ) -> Option<DiskCompletion> {
        match operation {
            Operation::Write(write, fault) => Some(self.complete_write(core, &write, fault)),
            Operation::Read(LogRead { read_id, segment, offset, length }) => {
                let range = offset..offset + length as u64;
                let bytes = self.segment_file_mut(core, segment).read(range).unwrap_or_default();
                Some(DiskCompletion::LogRead { read_id, bytes })
            }
            Operation::WriteEndMark(write) => {
                self.core_files_mut(core).write_end_mark(&write);
                None
            }
            Operation::ZeroSegment(segment) => {
                let files = self.core_files_mut(core);
                files.segments.rename_to_final(&mut files.volume, segment);
                let took = self.speed.flush_time(&mut self.random);
                self.schedule_operation(now + took, core, Operation::SyncSegmentRename(segment));
                None
            }
            Operation::SyncSegmentRename(segment) => {
                let files = self.core_files_mut(core);
                files.volume.sync();
                files.segments.open(&files.volume, segment);
                Some(DiskCompletion::SegmentReady(segment))
            }
            Operation::NoSpace(segment) => Some(DiskCompletion::SegmentFailed(segment)),
            Operation::Snapshot(step) => self.complete_snapshot_step(now, core, step),
            Operation::Spool(spool, result) => Some(DiskCompletion::SpoolDone(spool, result)),
            Operation::WriteMap(write) => self.complete_map_write(now, write),
        }
    }

    fn schedule_operation(&mut self, due: Time, core: CoreId, operation: Operation) {
        self.operations_started += 1;
        self.in_flight_operations.insert((due, self.operations_started), (core, operation));
    }

    fn core_files(&self, core: CoreId) -> &CoreFiles {
        &self.all_core_files()[usize::from(core.0)]
    }

    fn core_files_mut(&mut self, core: CoreId) -> &mut CoreFiles {
        &mut self.all_core_files_mut()[usize::from(core.0)]
    }

    /// Returns each core's files, from the generation of per-core directories that is in use.
    fn all_core_files(&self) -> &[CoreFiles] {
        self.files_by_layout.get(&self.current_dir_layout).map_or_default(Vec::as_slice)
    }

    fn all_core_files_mut(&mut self) -> &mut [CoreFiles] {
        let cores = self.files_by_layout.get_mut(&self.current_dir_layout);
        cores.map_or_default(Vec::as_mut_slice)
    }

    fn segment_file_mut(&mut self, core: CoreId, segment: SegmentId) -> &mut FileContents {
        let file = self.core_files(core).segments.file(segment);
        self.core_files_mut(core).volume.file_mut(file)
    }
}

/// Fault injection.
impl Disk {
    /// Simulates a process crash. Each log or shard map write in flight either reaches the disk's cache or is lost.
    pub fn crash_process(&mut self) {
        for (_, (core, operation)) in std::mem::take(&mut self.in_flight_operations) {
            match operation {
                Operation::Write(write, _) if self.random.bool() => {
                    self.segment_file_mut(core, write.segment).write(write.offset, &write.bytes);
                }
                Operation::WriteMap(write) => self.crash_during_map_write(&write),
                _ => {}
            }
        }
        self.close_files();
    }

    /// Simulates a power loss. Log writes in flight are torn at sector level, and unsynced data may be lost.
    pub fn lose_power(&mut self) -> PowerLossDamage {
        let mut lost = PowerLossDamage::default();
        for (_, (core, operation)) in std::mem::take(&mut self.in_flight_operations) {
            match operation {
                Operation::Write(write, _) => {
                    lost.reverted_sectors += self.tear_write(core, &write);
                }
                Operation::WriteMap(write) => self.crash_during_map_write(&write),
                _ => {}
            }
        }
        let cores = self.files_by_layout.values_mut().flatten();
        let volumes = cores.map(|core| &mut core.volume).chain([&mut self.root_dir]);
        for volume in volumes {
            let volume_damage = volume.lose_power(&mut self.random);
            lost.reverted_dir_changes += volume_damage.reverted_dir_changes;
            lost.reverted_sectors += volume_damage.reverted_sectors;
        }
        self.close_files();
        lost
    }

    /// Replaces the disk with a blank one. The node's process must not be running.
    ///
    /// # Panics
    /// If an operation is in flight.
    pub fn wipe(&mut self) {
        self.swap_contents(DiskContents::default());
    }

    /// Replaces the disk's contents with `files`, and returns the previous contents.
    pub(super) fn swap_contents(&mut self, mut files: DiskContents) -> DiskContents {
        assert!(self.in_flight_operations.is_empty(), "a process writes to it");
        std::mem::swap(&mut self.root_dir, &mut files.root_dir);
        std::mem::swap(&mut self.files_by_layout, &mut files.core_files_by_dir_layout);
        std::mem::swap(&mut self.current_dir_layout, &mut files.current_dir_layout);
        files
    }

    /// Copies all files, without the writes in flight.
    pub(super) fn copy(&self) -> DiskContents {
        let copy =
            |core: &CoreFiles| CoreFiles { volume: core.volume.clone(), ..CoreFiles::default() };
        let layouts = self.files_by_layout.iter();
        let core_files_by_dir_layout =
            layouts.map(|(&id, it)| (id, it.iter().map(copy).collect())).collect();
        let (root_dir, current_dir_layout) = (self.root_dir.clone(), self.current_dir_layout);
        DiskContents { root_dir, core_files_by_dir_layout, current_dir_layout }
    }

    /// Stalls or resumes all disk operations.
    pub fn set_stalled(&mut self, held: bool) {
        self.is_stalled = held;
    }

    /// Sets whether the disk is out of space for new segments and snapshots.
    pub fn set_full(&mut self, full: bool) {
        self.is_full = full;
    }

    /// Whether the disk is out of space.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Returns the number of cores with a log on this disk; 0 before the first start.
    pub fn core_count(&self) -> u16 {
        u16::try_from(self.all_core_files().len()).expect("cores are numbered by u16")
    }

    /// Returns the disk's latency settings.
    pub fn speed_mut(&mut self) -> &mut DiskSpeed {
        &mut self.speed
    }

    /// Persists a random subset of a write's sectors, and returns the number of lost sectors.
    fn tear_write(&mut self, core: CoreId, write: &LogWrite) -> usize {
        let odds = self.random.u32(0..=100);
        let mut lost = 0;
        for (at, sector) in aligned_chunks(write.offset, &write.bytes, SECTOR_BYTES) {
            if self.random.u32(0..100) < odds {
                lost += 1;
            } else {
                self.segment_file_mut(core, write.segment).write_durably(at, sector);
            }
        }
        lost
    }

    /// Closes the files that the process had open.
    fn close_files(&mut self) {
        self.map_writer = MapWriter::default();
        for core in self.all_core_files_mut() {
            (core.segments, core.snapshots, core.spools, core.end_mark) = Default::default();
            core.write_faults.clear();
            core.restore_missing_writes();
        }
    }
}
