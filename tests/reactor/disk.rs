//! A node's simulated disk: its contents, its pending completions, and recovery from it.

use std::collections::{BTreeMap, VecDeque};

use sunstar::base::{GroupId, Index, UserTable};
use sunstar::pool::{MemorySpools, SpoolId, SpoolResult, SpoolTask};
use sunstar::reactor::{
    Input, LoadedSnapshot, LogRead, LogWrite, RecoverError, Recovered, payload_memory_budget,
};
use sunstar::wal::{
    LogConfig, LogError, LogView, Recovery, SegmentId, SegmentView, SegmentWrite, testing,
};

/// The state that survives a crash.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub(crate) log: testing::Disk,
    pub(crate) snapshots: BTreeMap<GroupId, (u64, Vec<u8>)>,
    /// Snapshots not renamed into place yet.
    pub(super) unfinished: BTreeMap<u64, Vec<u8>>,
    pub(crate) spools: MemorySpools,
    /// The encoded shard map, if the node has stored one.
    pub(super) map: Option<Vec<u8>>,
    pub(crate) users: UserTable,
}

/// The result of a disk operation that has yet to be delivered to the reactor.
pub(super) enum Completion {
    /// A write that is on the disk, as a whole, only when it completes.
    Log(LogWrite),
    /// A log read, which returns the disk's contents at the time of completion.
    Read(LogRead),
    Segment(SegmentId),
    NoSegment(SegmentId),
    Snapshot(u64),
    NoSnapshot(u64),
    Spool(SpoolId, SpoolResult),
    /// The snapshots of a group are removed.
    Removal(GroupId),
    /// The shard map of an epoch is kept.
    Map(u64),
    /// This version of the user table is stored.
    Users(u64),
}

impl Disk {
    /// Returns the bytes for a read completion, and an empty buffer for any other completion.
    pub(super) fn read(&self, completion: &Completion) -> Vec<u8> {
        let Completion::Read(LogRead { segment, offset, length, .. }) = completion else {
            return Vec::new();
        };
        let start = usize::try_from(*offset).expect("within a segment");
        self.log.files[segment][start..start + length].to_vec()
    }

    /// Puts those sectors of a write on the disk that `survives` names.
    pub(super) fn write(&mut self, write: &LogWrite, survives: impl Fn(usize) -> bool) {
        let LogWrite { write_id: id, segment, offset, ref bytes } = *write;
        self.log
            .write_sectors(&SegmentWrite { id, segment, offset, bytes: bytes.clone() }, survives);
    }

    pub(super) fn run_spool_task(&mut self, task: SpoolTask, is_full: bool) -> Option<Completion> {
        let spool = task.spool();
        // A test may have made the spool lose its chunks.
        let is_empty = self.spools.chunks.get(&spool).is_none_or(VecDeque::is_empty);
        if is_empty && matches!(task, SpoolTask::Pop(_)) {
            return Some(Completion::Spool(spool, SpoolResult::Failed));
        }
        self.spools.run_task(task, is_full).map(|result| Completion::Spool(spool, result))
    }

    pub(crate) fn segment_mut(&mut self, segment: SegmentId) -> &mut [u8] {
        self.log.files.get_mut(&segment).expect("the segment exists")
    }

    pub(crate) fn snapshot_mut(&mut self, group: GroupId) -> &mut [u8] {
        &mut self.snapshots.get_mut(&group).expect("the snapshot exists").1
    }

    /// Parses all log segments for inspection.
    pub(crate) fn log_view(&self) -> LogView {
        let mut view = LogView::default();
        for (&segment, bytes) in &self.log.files {
            view.push(SegmentView::parse(segment, bytes));
        }
        view
    }
}

impl Completion {
    pub(super) fn input(self, bytes: &[u8]) -> Input<'_> {
        match self {
            Self::Log(write) => Input::LogWritten { write_id: write.write_id },
            Self::Read(read) => Input::LogReadDone { id: read.read_id, bytes },
            Self::Segment(segment) => Input::SegmentReady { segment },
            Self::NoSegment(segment) => Input::SegmentCreationFailed { segment },
            Self::Snapshot(snapshot_id) => Input::SnapshotChunkWritten { snapshot_id },
            Self::NoSnapshot(snapshot_id) => Input::SnapshotFailed { snapshot_id },
            Self::Spool(spool, result) => Input::SpoolDone { spool, result },
            Self::Removal(group) => Input::SnapshotsRemoved { group },
            Self::Map(epoch) => Input::ShardMapWritten { epoch },
            Self::Users(version) => Input::UsersWritten { version },
        }
    }
}

/// Recovers the log and the snapshots from a disk, as a starting node does.
pub(super) fn recover(config: LogConfig, disk: &Disk) -> Result<Recovered, LogError> {
    let recovery = Recovery::new(config).with_payload_budget(payload_memory_budget(64 << 10));
    let mut recovered = Recovered { log: disk.log.recover_with(recovery)?, ..Recovered::default() };
    for (&group, (index, file)) in &disk.snapshots {
        match LoadedSnapshot::load(file) {
            Ok(loaded) => recovered.snapshots.push(loaded),
            Err(RecoverError::DamagedSnapshot(_)) => {
                recovered.mark_snapshot_lost(group, Index(*index));
            }
            Err(error) => panic!("{error}"),
        }
    }
    Ok(recovered)
}
