//! Work on snapshots, which takes many turns. The protocol asks for it, and the driver does it.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};

use futures_channel::mpsc;
use sunstar_base::GroupId;
use sunstar_raft::{EntriesRequest, Entry};

use super::calls::Export;
use super::image::{Header, Image};
use super::machine::{Machine, Sink, Source};
use crate::api::disk_machine::SnapshotId;
use crate::api::error::Reason;
use crate::parts::{Spill, StoredLog};

/// The snapshots that a host sends at a time, and that it receives. Each holds a file and a few chunks.
const TRANSFERS_MAX: usize = 8;

/// The chunks that wait in a pipe: enough for the disk and the network to work at once.
const PIPE_CHUNKS: usize = 2;

/// Each job is answered by the [`Report`] of its name. One that was given up fails with [`Reason::Stopped`].
pub(crate) enum Job {
    /// Reads the header of the group's snapshot, and its logs. Restores the machine, if one is given.
    Load(Option<(Rc<dyn Machine>, SnapshotId)>, Wanted),
    Save(Box<Header>, Box<dyn Source>, Wanted),
    /// Restores the machine from the chunks after the header, and stores what the machine does not.
    Receive(Box<Header>, (Rc<dyn Machine>, SnapshotId), Pipe),
    /// Reads a snapshot into the pipe: the one given, or else the stored one.
    Send(Option<(Box<Header>, Box<dyn Source>)>, Pipe),
    /// Sends these first parts and then the records to a caller, and answers it.
    Export(Export, Vec<Vec<u8>>, Box<dyn Source>, Wanted),
    /// Stores a caller's chunks after the header. It reports as `Save`.
    Import(Box<Header>, mpsc::Receiver<Vec<u8>>),
    Remove,
    /// Moves entries of the lane at this position out of memory.
    Spill(usize, Vec<Entry>),
    /// Reads spilled entries back for a follower.
    Recall(usize, EntriesRequest, Rc<dyn Spill>),
}

/// A group's snapshot and its logs. A tombstone comes without logs.
pub(crate) type Loaded = (Image, Vec<StoredLog>);

pub(crate) enum Report {
    /// `None` if the storage has nothing of the group.
    Load(Result<Option<Loaded>, Reason>),
    Save(Result<Image, Reason>),
    Receive(Result<(Image, Box<dyn Sink>), Reason>),
    Send(Result<(), Reason>),
    Export,
    Remove(Result<(), Reason>),
    /// `None` if the entries must stay in memory.
    Spill(usize, Option<Box<dyn Spill>>),
    /// Without entries if they cannot be read.
    Recall(usize, EntriesRequest, Vec<Entry>),
}

/// Tells a job whether its group still wants it. The group holds the `Rc`.
pub(crate) struct Wanted(pub Weak<()>);

impl Wanted {
    pub(crate) fn check(&self) -> Result<(), Reason> {
        if self.0.strong_count() > 0 { Ok(()) } else { Err(Reason::Stopped) }
    }
}

/// The groups whose jobs send or receive a snapshot, once for each job.
#[derive(Default)]
pub(super) struct Transfers {
    pub sending: Vec<GroupId>,
    pub receiving: Vec<GroupId>,
}

impl Transfers {
    pub(super) fn may_send(&self) -> bool {
        self.sending.len() < TRANSFERS_MAX
    }

    pub(super) fn may_receive(&self) -> bool {
        self.receiving.len() < TRANSFERS_MAX
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.sending.iter().chain(&self.receiving).copied()
    }

    pub(super) fn count_out(&mut self, group: GroupId, report: &Report) {
        let groups = match report {
            Report::Send(_) => &mut self.sending,
            Report::Receive(_) => &mut self.receiving,
            _ => return,
        };
        let at = groups.iter().position(|&it| it == group).expect("counted when it began");
        groups.swap_remove(at);
    }
}

/// One end of a short queue of chunks between a group and its job. An empty chunk ends the snapshot, and dropping an
/// end gives the transfer up.
pub(crate) struct Pipe(Rc<RefCell<Chunks>>);

#[derive(Default)]
struct Chunks {
    queue: VecDeque<Vec<u8>>,
    /// The job, while it waits.
    waker: Option<Waker>,
}

impl Pipe {
    pub(super) fn pair() -> (Self, Self) {
        let chunks = Rc::new(RefCell::default());
        (Self(chunks.clone()), Self(chunks))
    }

    /// Whether the other end is gone, and has left nothing to take.
    pub(super) fn is_over(&self) -> bool {
        Rc::strong_count(&self.0) == 1 && self.0.borrow().queue.is_empty()
    }

    pub(super) fn has_room(&self) -> bool {
        self.0.borrow().queue.len() < PIPE_CHUNKS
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

    pub(crate) fn poll_room(&self, context: &Context<'_>) -> Poll<Result<(), Reason>> {
        self.poll(context, self.has_room().then_some(()))
    }

    pub(crate) fn poll_pop(&self, context: &Context<'_>) -> Poll<Result<Vec<u8>, Reason>> {
        self.poll(context, self.pop())
    }

    fn poll<T>(&self, context: &Context<'_>, ready: Option<T>) -> Poll<Result<T, Reason>> {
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

impl Drop for Pipe {
    fn drop(&mut self) {
        self.wake();
    }
}
