//! The one place where a core asks for I/O and waits for it, on either of the kernel's two interfaces.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use super::epoll::Epoll;
use super::operations::{Completion, Interest, TAG_MAX, Transfer, Wait};
use super::receive_buffers::Buffer;
use super::uring::{Features, Uring};

/// A thread's operations in flight. Each begins at the next [`wait`](Self::wait) at the latest.
#[expect(clippy::large_enum_variant, reason = "a core has one, and never moves it")]
pub(crate) enum Ring {
    Uring(Uring),
    Epoll(Epoll),
}

impl Ring {
    /// The highest tag.
    pub(crate) const TAG_MAX: u64 = TAG_MAX;

    /// An `io_uring` for this thread, with those of the `wanted` features that the kernel has. More than `entries`
    /// operations in a turn cost another system call.
    pub(crate) fn io_uring(entries: u32, wanted: Features) -> io::Result<Self> {
        Uring::new(entries, wanted).map(Self::Uring)
    }

    /// A ring for this thread that makes no call of `io_uring`.
    pub(crate) fn epoll() -> io::Result<Self> {
        Epoll::new().map(Self::Epoll)
    }

    /// The interface's name, as `--io-backend` has it.
    pub(crate) const fn backend(&self) -> &'static str {
        match self {
            Self::Uring(_) => "io_uring",
            Self::Epoll(_) => "epoll",
        }
    }

    pub(crate) const fn features(&self) -> Features {
        match self {
            Self::Uring(ring) => ring.features(),
            Self::Epoll(_) => Features::NONE,
        }
    }

    /// A descriptor by which other rings can [`wake`](Self::wake) this one, if it has [`Features::messages`].
    pub(crate) fn address(&self) -> io::Result<Option<OwnedFd>> {
        match self {
            Self::Uring(ring) if ring.features().messages => ring.address().map(Some),
            _ => Ok(None),
        }
    }

    /// Watches a descriptor once. To end it sooner, [`cancel`](Self::cancel) the watch and then [`close`](Self::close) it.
    pub(crate) fn watch(&mut self, tag: u64, what: impl AsFd, interest: Interest) {
        match self {
            Self::Uring(ring) => ring.watch(tag, what, interest),
            Self::Epoll(epoll) => epoll.watch(tag, what.as_fd(), interest),
        }
    }

    /// Ends a watch. Its last completion still follows, and bytes may come before that.
    pub(crate) fn cancel(&mut self, tag: u64, interest: Interest) {
        match self {
            Self::Uring(ring) => ring.cancel(tag, interest),
            Self::Epoll(epoll) => epoll.cancel(tag, interest),
        }
    }

    /// Closes a descriptor once the operations that name it have begun.
    pub(crate) fn close(&mut self, descriptor: OwnedFd) {
        match self {
            Self::Uring(ring) => ring.close(descriptor),
            Self::Epoll(_) => drop(descriptor),
        }
    }

    /// Sends as much as the socket takes at once.
    pub(crate) fn send(&mut self, tag: u64, socket: impl AsFd, bytes: Vec<u8>) {
        match self {
            Self::Uring(ring) => ring.send(tag, socket, bytes),
            Self::Epoll(epoll) => epoll.send(tag, socket.as_fd(), bytes),
        }
    }

    /// Reads or writes a file. Transfers complete in any order.
    pub(crate) fn transfer(&mut self, transfer: Transfer) {
        match self {
            Self::Uring(ring) => ring.transfer(transfer),
            Self::Epoll(epoll) => epoll.transfer(transfer),
        }
    }

    /// Gives another ring an event. Needs [`Features::messages`].
    pub(crate) fn wake(&mut self, tag: u64, address: &OwnedFd) {
        match self {
            Self::Uring(ring) => ring.wake(tag, address),
            Self::Epoll(_) => unreachable!("epoll has no messages"),
        }
    }

    pub(crate) fn recycle(&mut self, buffer: Buffer) {
        match self {
            Self::Uring(ring) => ring.recycle(buffer),
            Self::Epoll(_) => unreachable!("epoll receives into no buffer"),
        }
    }

    /// Begins what is queued, and waits. Returns whether any event came; it may return early without one.
    pub(crate) fn wait(&mut self, wait: Wait) -> bool {
        match self {
            Self::Uring(ring) => ring.wait(wait),
            Self::Epoll(epoll) => epoll.wait(wait),
        }
    }

    /// One round of a core that spins. Returns whether any event came. Until one does, `io_uring` takes no system call.
    pub(crate) fn poll(&mut self) -> bool {
        match self {
            Self::Uring(ring) => ring.is_ready() && ring.wait(Wait::NOT),
            Self::Epoll(epoll) => {
                epoll.yield_to_transfers();
                epoll.wait(Wait::NOT)
            }
        }
    }

    /// Moves the completed operations to the vector `empty`.
    pub(crate) fn take_completions(&mut self, empty: &mut Vec<Completion>) {
        assert!(empty.is_empty(), "{} completions were not handled", empty.len());
        let completions = match self {
            Self::Uring(ring) => &mut ring.completions,
            Self::Epoll(epoll) => &mut epoll.completions,
        };
        std::mem::swap(completions, empty);
    }
}

#[cfg(test)]
mod tests;
