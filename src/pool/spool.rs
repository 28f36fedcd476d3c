//! Spools: queues of chunks on the disk, for what the pool has no room for. They need not survive the process.
//!
//! The reactor and the gateway emit [`SpoolTask`]s. The driver performs each spool's tasks in order, and passes every
//! [`SpoolResult`] to the spool's owner.

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{ConnectionId, GroupId};

/// Identifies a spool within its core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpoolId {
    /// A snapshot in transit. The reactor owns it.
    Snapshot {
        /// The group that the snapshot belongs to.
        group: GroupId,
        /// A number that no other spool of this core has.
        number: u64,
    },
    /// A Redis client's input that is not executed yet. The gateway owns it.
    Input(ConnectionId),
}

/// An operation on a spool. Each but `Remove` gets a [`SpoolResult`].
#[derive(Debug, PartialEq, Eq)]
pub enum SpoolTask {
    /// Append a chunk. The first one creates the spool.
    Push(SpoolId, Vec<u8>),
    /// Put a chunk before all others.
    PushFront(SpoolId, Vec<u8>),
    /// Take out the first chunk.
    Pop(SpoolId),
    /// Delete the spool, if it exists.
    Remove(SpoolId),
}

/// The result of an operation on a spool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpoolResult {
    /// The chunk is stored.
    Pushed,
    /// The first chunk.
    Popped(Vec<u8>),
    /// The disk is full or has failed. The owner removes the spool, and ignores its further results.
    Failed,
}

impl SpoolTask {
    /// The spool that the task is for.
    pub const fn spool(&self) -> SpoolId {
        let (Self::Push(spool, _)
        | Self::PushFront(spool, _)
        | Self::Pop(spool)
        | Self::Remove(spool)) = self;
        *spool
    }
}

/// One core's spools on a simulated disk.
#[derive(Clone, Debug, Default)]
pub struct MemorySpools {
    /// The chunks of each spool that has not been removed.
    pub chunks: VecMap<SpoolId, VecDeque<Vec<u8>>>,
}

impl MemorySpools {
    /// Performs a task, and returns its result if it has one.
    ///
    /// # Panics
    /// If an empty spool is read.
    pub fn run_task(&mut self, task: SpoolTask, is_disk_full: bool) -> Option<SpoolResult> {
        let chunks = self.chunks.entry(task.spool()).or_default();
        match task {
            SpoolTask::Push(..) | SpoolTask::PushFront(..) if is_disk_full => {
                return Some(SpoolResult::Failed);
            }
            SpoolTask::Push(_, chunk) => chunks.push_back(chunk),
            SpoolTask::PushFront(_, chunk) => chunks.push_front(chunk),
            SpoolTask::Pop(_) => {
                let chunk = chunks.pop_front().expect("only stored chunks are asked for");
                return Some(SpoolResult::Popped(chunk));
            }
            SpoolTask::Remove(spool) => {
                self.chunks.remove(&spool);
                return None;
            }
        }
        Some(SpoolResult::Pushed)
    }
}
