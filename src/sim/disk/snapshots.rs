//! One core's snapshot files, which a single task writes sequentially, as in `io::disk`.

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, GroupId, Index, Micros, Time};
use sunstar_reactor::SnapshotWrite;

use super::contents::FileContents;
use super::volume::{FileId, FileName, Volume};
use super::{CoreFiles, Disk, DiskCompletion, Operation};

/// The longest pause after a snapshot chunk, which leaves the disk to other writers.
const CHUNK_PAUSE_MAX: Micros = Micros::from_millis(50);

#[derive(Debug)]
pub(super) enum SnapshotTask {
    Write(SnapshotWrite),
    Remove(GroupId),
}

/// The snapshot writer's step in flight.
#[derive(Debug)]
pub(super) enum SnapshotStep {
    /// Writes a chunk, which takes the given time.
    WriteChunk(SnapshotWrite, Micros),
    /// Pauses after a chunk of the snapshot with this ID.
    PauseAfterChunk(u64),
    /// Makes the complete file durable.
    SyncFile(CompleteSnapshot),
    /// Makes the file's final name durable.
    SyncRename(CompleteSnapshot),
    /// Makes the removal of a group's snapshots durable.
    SyncRemoval(GroupId),
}

/// A snapshot whose chunks have all been written.
#[derive(Clone, Copy, Debug)]
pub(super) struct CompleteSnapshot {
    snapshot_id: u64,
    group: GroupId,
    index: Index,
}

/// The snapshot writer's queue and open files.
#[derive(Debug, Default)]
pub(super) struct SnapshotQueue {
    pub(super) tasks: VecDeque<SnapshotTask>,
    has_step_in_flight: bool,
    /// Files being written.
    unfinished_files: VecMap<u64, FileId>,
}

impl Disk {
    /// Starts the snapshot writer's next job, if it is idle.
    pub(super) fn start_snapshot_task(&mut self, now: Time, core: CoreId) {
        let snapshots = &mut self.core_files_mut(core).snapshots;
        if snapshots.has_step_in_flight {
            return;
        }
        let Some(task) = snapshots.tasks.pop_front() else { return };
        snapshots.has_step_in_flight = true;
        let (took, step) = match task {
            SnapshotTask::Write(write) => {
                let took = self.speed.write_time(write.bytes.len(), true, &mut self.random);
                let due = self.bandwidth.enqueue(now, write.bytes.len()) + took;
                (due.since(now), SnapshotStep::WriteChunk(write, took))
            }
            SnapshotTask::Remove(group) => {
                self.core_files_mut(core).remove_snapshots(|owner, _| owner == group);
                (self.speed.flush_time(&mut self.random), SnapshotStep::SyncRemoval(group))
            }
        };
        self.schedule_operation(now + took, core, Operation::Snapshot(step));
    }

    /// Completes a step of the snapshot writer, and starts the next.
    pub(super) fn complete_snapshot_step(
        &mut self,
        now: Time,
        core: CoreId,
        step: SnapshotStep,
    ) -> Option<DiskCompletion> {
        let no_room = self.is_full;
        let files = self.core_files_mut(core);
        let done = match step {
            SnapshotStep::WriteChunk(write, _) if no_room => {
                files.abort_snapshot(&write);
                DiskCompletion::SnapshotFailed(write.snapshot)
            }
            SnapshotStep::WriteChunk(write, took) => {
                files.append_snapshot_chunk(&write);
                let SnapshotWrite { snapshot, group, index, last, .. } = write;
                let (took, next) = if last {
                    let whole = CompleteSnapshot { snapshot_id: snapshot, group, index };
                    (self.speed.flush_time(&mut self.random), SnapshotStep::SyncFile(whole))
                } else {
                    (took.min(CHUNK_PAUSE_MAX), SnapshotStep::PauseAfterChunk(snapshot))
                };
                self.schedule_operation(now + took, core, Operation::Snapshot(next));
                return None;
            }
            SnapshotStep::PauseAfterChunk(snapshot) => DiskCompletion::SnapshotWritten(snapshot),
            SnapshotStep::SyncFile(whole) => {
                files.finish_snapshot(whole);
                let took = self.speed.flush_time(&mut self.random);
                let next = SnapshotStep::SyncRename(whole);
                self.schedule_operation(now + took, core, Operation::Snapshot(next));
                return None;
            }
            SnapshotStep::SyncRename(CompleteSnapshot { snapshot_id: snapshot, group, index }) => {
                files.volume.sync();
                files.remove_snapshots(|owner, other| owner == group && other != index);
                DiskCompletion::SnapshotWritten(snapshot)
            }
            SnapshotStep::SyncRemoval(group) => {
                files.volume.sync();
                DiskCompletion::SnapshotsRemoved(group)
            }
        };
        files.snapshots.has_step_in_flight = false;
        self.start_snapshot_task(now, core);
        Some(done)
    }
}

impl CoreFiles {
    fn append_snapshot_chunk(&mut self, write: &SnapshotWrite) {
        let SnapshotWrite { snapshot, group, index, offset, bytes, .. } = write;
        if *offset == 0 {
            let name = FileName::Snapshot(*group, *index).temporary_dir_entry();
            let file = self.volume.create(name, FileContents::default());
            self.snapshots.unfinished_files.insert(*snapshot, file);
        }
        let file = self.snapshots.unfinished_files.get(snapshot);
        let file = self.volume.file_mut(*file.expect("a snapshot's first chunk is at offset 0"));
        assert!(*offset == file.length(), "a chunk for {offset} of {} bytes", file.length());
        file.write(*offset, bytes);
    }

    /// Deletes a partial snapshot after the disk ran out of space.
    fn abort_snapshot(&mut self, write: &SnapshotWrite) {
        self.snapshots.unfinished_files.remove(&write.snapshot);
        self.volume.remove(FileName::Snapshot(write.group, write.index).temporary_dir_entry());
    }

    /// Syncs a complete snapshot, and gives it its final name.
    fn finish_snapshot(&mut self, whole: CompleteSnapshot) {
        let file = self.snapshots.unfinished_files.remove(&whole.snapshot_id);
        self.volume.file_mut(file.expect("it was written")).sync();
        let name = FileName::Snapshot(whole.group, whole.index);
        self.volume.rename(name.temporary_dir_entry(), name.final_dir_entry());
    }

    fn remove_snapshots(&mut self, wanted: impl Fn(GroupId, Index) -> bool) {
        for (group, index) in snapshots_in(&self.volume) {
            if wanted(group, index) {
                self.volume.remove(FileName::Snapshot(group, index).final_dir_entry());
            }
        }
    }
}

pub(super) fn snapshots_in(volume: &Volume) -> Vec<(GroupId, Index)> {
    let snapshot = |(name, _)| match name {
        FileName::Snapshot(group, index) => Some((group, index)),
        _ => None,
    };
    volume.list().filter_map(snapshot).collect()
}
