//! Background jobs, mostly on snapshots. The protocol requests them, and the driver runs them.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};

use futures_channel::mpsc;
use sunstar_base::GroupId;
use sunstar_raft::{EntriesRequest, Entry};

use super::calls::ExportRequest;
use super::machine::{Machine, RecordSink, RecordSource};
use super::snapshot::{SnapshotHeader, StoredSnapshot};
use crate::api::disk_machine::SnapshotId;
use crate::api::error::Reason;
use crate::parts::{Spill, StoredLog, TrailPart};

/// The limit on a host's concurrent snapshot transfers in each direction. Each holds a file and a few chunks.
const TRANSFERS_MAX: usize = 8;

/// The chunks that a host's transfers share in each direction, in flight or waiting to be stored.
const WINDOW_CHUNKS: usize = 32;

/// The number of snapshot chunks that a sender reads ahead, enough to overlap disk and network I/O.
const PIPE_CAPACITY: usize = 2;

/// A background job, which yields the corresponding [`JobResult`]. A cancelled job fails with [`Reason::Stopped`].
pub(crate) enum Job {
    /// Loads the group's snapshot header and logs. Also restores the snapshot into the state machine, if given.
    LoadGroup(Option<(Rc<dyn Machine>, SnapshotId)>, CancelToken),
    SaveSnapshot(Box<SnapshotHeader>, Box<dyn RecordSource>, CancelToken),
    /// Restores the machine from received chunks, and stores the snapshot (only its header for an on-disk machine).
    ReceiveSnapshot(Box<SnapshotHeader>, (Rc<dyn Machine>, SnapshotId), SnapshotChunkPipe),
    /// Streams a snapshot's chunks into the `SnapshotChunkPipe` for sending: the given snapshot, or else the stored one.
    SendSnapshot(Option<(Box<SnapshotHeader>, Box<dyn RecordSource>)>, SnapshotChunkPipe),
    /// Streams an export to its caller: the given leading parts, then the state's records.
    Export(ExportRequest, Vec<Vec<u8>>, Box<dyn RecordSource>, CancelToken),
    /// Stores the header and the imported chunks as the group's snapshot, with the same result as saving a snapshot.
    ImportSnapshot(Box<SnapshotHeader>, mpsc::Receiver<Vec<u8>>),
    RemoveSnapshot,
    /// Stores a part of a lane's trailing log.
    WriteTrail {
        lane: usize,
        name: TrailPart,
        entries: Vec<Entry>,
        may_spill: bool,
    },
    /// Reads a part of a lane's trailing log for a follower.
    ReadTrail(usize, EntriesRequest, StoredPart),
    /// Removes parts of a lane's trailing log.
    RemoveTrail(usize, Vec<TrailPart>),
}

/// A part of a trailing log that is no longer in memory.
#[derive(Clone)]
pub(crate) struct StoredPart {
    pub name: TrailPart,
    /// The entries, if the storage has taken them by `Storage::spill`.
    pub spill: Option<Rc<dyn Spill>>,
}

/// A group's stored snapshot, logs and trailing logs. There are no logs if the snapshot is a deleted group's tombstone.
pub(crate) type LoadedGroup = (StoredSnapshot, Vec<StoredLog>, Vec<TrailPart>);

pub(crate) enum JobResult {
    /// The loaded group, or `None` if the storage has no data of it.
    LoadGroup(Result<Option<LoadedGroup>, Reason>),
    SaveSnapshot(Result<StoredSnapshot, Reason>),
    ReceiveSnapshot(Result<(StoredSnapshot, Box<dyn RecordSink>), Reason>),
    SendSnapshot(Result<(), Reason>),
    Export,
    RemoveSnapshot(Result<(), Reason>),
    /// The lane's new part, or `None` if the storage has not taken it.
    WriteTrail(usize, Option<StoredPart>),
    /// The entries read for a follower. Empty if the read failed.
    ReadTrail(usize, EntriesRequest, Vec<Entry>),
    RemoveTrail(usize),
}

/// Lets a job detect its cancellation. The group cancels by dropping the `Rc`.
pub(crate) struct CancelToken(pub Weak<()>);

impl CancelToken {
    pub(crate) fn check_cancelled(&self) -> Result<(), Reason> {
        if self.0.strong_count() > 0 { Ok(()) } else { Err(Reason::Stopped) }
    }
}

/// The running snapshot transfers of a host, as one group ID per sending or receiving job.
#[derive(Default)]
pub(super) struct ActiveTransfers {
    pub sending_groups: Vec<GroupId>,
    pub receiving_groups: Vec<GroupId>,
}

impl ActiveTransfers {
    pub(super) fn may_send(&self) -> bool {
        self.sending_groups.len() < TRANSFERS_MAX
    }

    pub(super) fn may_receive(&self) -> bool {
        self.receiving_groups.len() < TRANSFERS_MAX
    }

    /// The most chunks that one transfer may have sent without an acknowledgement.
    pub(super) fn send_window(&self) -> usize {
        WINDOW_CHUNKS / self.sending_groups.len().max(1)
    }

    /// The most chunks that one transfer may have requested and not yet stored.
    pub(super) fn receive_window(&self) -> usize {
        WINDOW_CHUNKS / self.receiving_groups.len().max(1)
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.sending_groups.iter().chain(&self.receiving_groups).copied()
    }

    pub(super) fn remove_finished(&mut self, group: GroupId, report: &JobResult) {
        let groups = match report {
            JobResult::SendSnapshot(_) => &mut self.sending_groups,
            JobResult::ReceiveSnapshot(_) => &mut self.receiving_groups,
            _ => return,
        };
        let at = groups.iter().position(|&it| it == group).expect("counted when it began");
        groups.swap_remove(at);
    }
}

/// One end of a short queue of chunks between a group and its job. An empty chunk ends the snapshot, and dropping an
/// end cancels the transfer.
pub(crate) struct SnapshotChunkPipe(Rc<RefCell<PipeBuffer>>);

#[derive(Default)]
struct PipeBuffer {
    queue: VecDeque<Vec<u8>>,
    waker: Option<Waker>,
}

impl SnapshotChunkPipe {
    pub(super) fn pair() -> (Self, Self) {
        let chunks = Rc::new(RefCell::default());
        (Self(chunks.clone()), Self(chunks))
    }

    /// Whether the other end was dropped and the queue is empty.
    pub(super) fn is_closed(&self) -> bool {
        Rc::strong_count(&self.0) == 1 && self.0.borrow().queue.is_empty()
    }

    pub(super) fn chunk_count(&self) -> usize {
        self.0.borrow().queue.len()
    }

    pub(crate) fn push(&self, chunk: Vec<u8>) {
        self.0.borrow_mut().queue.push_back(chunk);
        self.wake();
    }

    pub(super) fn pop(&self) -> Option<Vec<u8>> {
        let chunk = self.0.borrow_mut().queue.pop_front()?;
        self.wake();
        Some(chunk)
    }

    pub(crate) fn poll_capacity(&self, context: &Context<'_>) -> Poll<Result<(), Reason>> {
        self.ready_or_wait(context, (self.chunk_count() < PIPE_CAPACITY).then_some(()))
    }

    pub(crate) fn poll_pop(&self, context: &Context<'_>) -> Poll<Result<Vec<u8>, Reason>> {
        self.ready_or_wait(context, self.pop())
    }

    fn ready_or_wait<T>(&self, context: &Context<'_>, ready: Option<T>) -> Poll<Result<T, Reason>> {
        if Rc::strong_count(&self.0) == 1 {
            return Poll::Ready(Err(Reason::Stopped));
        }
        if ready.is_none() {
            self.0.borrow_mut().waker = Some(context.waker().clone());
        }
        ready.map_or(Poll::Pending, |value| Poll::Ready(Ok(value)))
    }

    fn wake(&self) {
        let waker = self.0.borrow_mut().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl Drop for SnapshotChunkPipe {
    fn drop(&mut self) {
        self.wake();
    }
}
