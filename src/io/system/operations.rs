//! The operations and completions of a core's [`Ring`](super::Ring).

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;

use rustix::net::SendFlags;
use sunstar_base::Micros;

use super::block_memory::AlignedBuffer;
use super::receive_buffers::ReceivedBuffer;
use super::syscall_count;

/// The highest tag (caller-chosen ID) that a poll or wake-up operation may have.
pub(super) const TAG_MAX: u64 = (1 << 60) - 1;

/// The kind of I/O event to wait for on a file descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Interest {
    Readable,
    Writable,
    /// Receives all bytes that arrive, until it is cancelled. Needs `Features::multishot`.
    MultishotReceive,
}

/// A direct read or write of `memory[..length]`.
pub(crate) struct FileIo {
    pub(crate) tag: u64,
    pub(crate) is_write: bool,
    pub(crate) file: Arc<File>,
    pub(crate) offset: u64,
    pub(crate) buffer: AlignedBuffer,
    pub(crate) length: usize,
}

/// The result of an I/O operation, with the caller-chosen ID (tag) under which it was submitted.
pub(crate) enum Completion {
    /// The descriptor is readable, or its poll or receive operation has ended for another reason.
    Readable(u64),
    Writable(u64),
    Received(u64, ReceivedBuffer),
    /// A multishot receive ended because the connection failed.
    ReceiveFailed(u64, io::Error),
    Sent(u64, Vec<u8>, io::Result<usize>),
    FileIoDone(FileIo, io::Result<usize>),
    WakeFailed(u64),
}

/// Sends without blocking, for the backends that only report readiness.
pub(super) fn send_now(tag: u64, socket: impl AsFd, bytes: Vec<u8>) -> Completion {
    syscall_count::count_syscall();
    let sent = rustix::net::send(socket, &bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
    Completion::Sent(tag, bytes, sent.map_err(Into::into))
}

impl Completion {
    /// Whether this completion counts toward `WaitParams::min_events`. Send completions do not.
    pub(super) const fn counts_toward_min_events(&self) -> bool {
        !matches!(self, Self::Sent(..))
    }
}

/// When `Ring::wait` returns: after `min_events` events, or after `timeout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WaitParams {
    pub(crate) min_events: u32,
    pub(crate) timeout: Micros,
}

impl WaitParams {
    pub(crate) const NON_BLOCKING: Self = Self { min_events: 0, timeout: Micros(0) };
}
