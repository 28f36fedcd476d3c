//! A core's single interface for submitting and awaiting I/O, backed by `io_uring`, glommio or `epoll`.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;

use glommio::LocalExecutor;

use super::epoll::Epoll;
use super::executor::Executor;
use super::operations::{Completion, FileIo, Interest, TAG_MAX, WaitParams, send_now};
use super::receive_buffers::ReceivedBuffer;
use super::uring::{Features, Uring};

/// A thread's I/O queue. Each operation starts at the next [`wait`](Self::wait) at the latest.
#[expect(clippy::large_enum_variant, reason = "a core has one, and never moves it")]
pub(crate) enum Ring {
    Uring(Uring),
    Glommio(Executor),
    Epoll(Epoll),
}

/// Runs futures that wait for one [`Ring`]. Only on glommio are they ever pending: the other backends block in the kernel.
pub(crate) struct Runtime(Option<Rc<LocalExecutor>>);

impl Runtime {
    pub(crate) fn block_on<T>(self, future: impl Future<Output = T>) -> T {
        match self.0 {
            Some(executor) => executor.run(future),
            None => futures_lite::future::block_on(future),
        }
    }
}

impl Ring {
    /// The highest value that callers may use to tag an operation.
    pub(crate) const TAG_MAX: u64 = TAG_MAX;

    /// Creates an `io_uring` for this thread, with the `wanted` features that the kernel supports. Queuing more than
    /// `entries` operations in one event-loop turn costs an extra system call.
    pub(crate) fn io_uring(entries: u32, wanted: Features) -> io::Result<Self> {
        Uring::new(entries, wanted).map(Self::Uring)
    }

    /// Creates a glommio executor for this thread.
    pub(crate) fn glommio() -> io::Result<Self> {
        Executor::new().map(Self::Glommio)
    }

    /// Creates an epoll-backed ring for this thread, which makes no `io_uring` system calls.
    pub(crate) fn epoll() -> io::Result<Self> {
        Epoll::new().map(Self::Epoll)
    }

    /// Returns the backend's name as spelled in `--io-backend`.
    pub(crate) const fn backend(&self) -> &'static str {
        match self {
            Self::Uring(_) => "io_uring",
            Self::Glommio(_) => "glommio",
            Self::Epoll(_) => "epoll",
        }
    }

    pub(crate) const fn features(&self) -> Features {
        match self {
            Self::Uring(ring) => ring.features(),
            Self::Glommio(_) | Self::Epoll(_) => Features::NONE,
        }
    }

    /// A descriptor by which other rings can [`wake`](Self::wake) this one, if it has [`Features::msg_ring`].
    pub(crate) fn ring_fd_for_wake(&self) -> io::Result<Option<OwnedFd>> {
        match self {
            Self::Uring(ring) if ring.features().msg_ring => ring.ring_fd_for_wake().map(Some),
            _ => Ok(None),
        }
    }

    /// Watches a descriptor: once, except with `Interest::MultishotReceive`. To drop the descriptor before the watch completes,
    /// call [`cancel`](Self::cancel) and then [`close`](Self::close).
    pub(crate) fn watch_fd(&mut self, tag: u64, fd: impl AsFd, interest: Interest) {
        match self {
            Self::Uring(ring) => ring.watch_fd(tag, fd, interest),
            Self::Glommio(executor) => executor.watch_fd(tag, fd.as_fd(), interest),
            Self::Epoll(epoll) => epoll.watch_fd(tag, fd.as_fd(), interest),
        }
    }

    /// Cancels a poll or receive. Its final completion is still delivered, possibly after more received bytes.
    pub(crate) fn cancel(&mut self, tag: u64, interest: Interest) {
        match self {
            Self::Uring(ring) => ring.cancel(tag, interest),
            Self::Glommio(executor) => executor.cancel(tag, interest),
            Self::Epoll(epoll) => epoll.cancel(tag, interest),
        }
    }

    /// Closes a descriptor after the queued operations that refer to it have been submitted.
    pub(crate) fn close(&mut self, descriptor: OwnedFd) {
        match self {
            Self::Uring(ring) => ring.close(descriptor),
            Self::Glommio(_) | Self::Epoll(_) => drop(descriptor),
        }
    }

    /// Queues a non-blocking send, which may write only part of `bytes`.
    pub(crate) fn send(&mut self, tag: u64, socket: impl AsFd, bytes: Vec<u8>) {
        match self {
            Self::Uring(ring) => ring.send(tag, socket, bytes),
            Self::Glommio(_) | Self::Epoll(_) => {
                self.completions().push(send_now(tag, socket, bytes));
            }
        }
    }

    /// Queues a file read or write. File operations may complete in any order.
    pub(crate) fn submit_file_io(&mut self, transfer: FileIo) {
        match self {
            Self::Uring(ring) => ring.submit_file_io(transfer),
            Self::Glommio(executor) => executor.submit_file_io(transfer),
            Self::Epoll(epoll) => epoll.submit_file_io(transfer),
        }
    }

    /// Wakes another ring by posting a completion to it. Needs [`Features::msg_ring`].
    pub(crate) fn wake(&mut self, tag: u64, address: &OwnedFd) {
        match self {
            Self::Uring(ring) => ring.wake(tag, address),
            Self::Glommio(_) | Self::Epoll(_) => unreachable!("only io_uring has messages"),
        }
    }

    pub(crate) fn recycle_buffer(&mut self, buffer: ReceivedBuffer) {
        match self {
            Self::Uring(ring) => ring.recycle_buffer(buffer),
            Self::Glommio(_) | Self::Epoll(_) => unreachable!("only io_uring lends buffers"),
        }
    }

    /// Returns the runtime on which [`wait`](Self::wait) and [`poll`](Self::poll) must be awaited.
    pub(crate) fn runtime(&self) -> Runtime {
        Runtime(match self {
            Self::Glommio(executor) => Some(executor.glommio.clone()),
            Self::Uring(_) | Self::Epoll(_) => None,
        })
    }

    /// Like [`wait`](Self::wait), for a caller outside the runtime.
    pub(crate) fn wait_blocking(&mut self, wait: WaitParams) -> bool {
        self.runtime().block_on(self.wait(wait))
    }

    /// Submits queued operations and waits. Returns whether an event occurred; it may return early without one.
    pub(crate) async fn wait(&mut self, wait: WaitParams) -> bool {
        match self {
            Self::Uring(ring) => ring.wait(wait),
            Self::Glommio(executor) => executor.wait(wait).await,
            Self::Epoll(epoll) => epoll.wait(wait),
        }
    }

    /// Checks for events without blocking, for busy polling. With `io_uring`, this makes no system call until an event
    /// is ready.
    pub(crate) async fn poll(&mut self) -> bool {
        match self {
            Self::Uring(ring) => ring.has_events() && ring.wait(WaitParams::NON_BLOCKING),
            Self::Glommio(executor) => executor.wait(WaitParams::NON_BLOCKING).await,
            Self::Epoll(epoll) => {
                epoll.yield_to_io_threads();
                epoll.wait(WaitParams::NON_BLOCKING)
            }
        }
    }

    /// Moves the results of completed I/O operations into the given vector, which must be empty.
    pub(crate) fn take_completions(&mut self, empty: &mut Vec<Completion>) {
        assert!(empty.is_empty(), "{} completions were not handled", empty.len());
        std::mem::swap(self.completions(), empty);
    }

    const fn completions(&mut self) -> &mut Vec<Completion> {
        match self {
            Self::Uring(ring) => &mut ring.completions,
            Self::Glommio(executor) => &mut executor.completions,
            Self::Epoll(epoll) => &mut epoll.completions,
        }
    }
}

#[cfg(test)]
mod tests;
