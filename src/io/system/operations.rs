//! What a core asks of its [`Ring`](super::Ring), and what it gets back.

use std::fs::File;
use std::io;
use std::sync::Arc;

use sunstar_base::Micros;

use super::block_memory::BlockMemory;
use super::receive_buffers::Buffer;

/// The highest tag of a watch or a wake-up.
pub(super) const TAG_MAX: u64 = (1 << 60) - 1;

/// What a descriptor is watched for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interest {
    Readable,
    Writable,
    /// Receives all bytes that arrive, until it is cancelled. Needs `Features::multishot`.
    Bytes,
}

/// A direct read or write of `memory[..length]`.
pub(crate) struct Transfer {
    pub(crate) tag: u64,
    pub(crate) is_write: bool,
    pub(crate) file: Arc<File>,
    pub(crate) offset: u64,
    pub(crate) memory: BlockMemory,
    pub(crate) length: usize,
}

/// The result of an operation, with the tag that it was given.
pub(crate) enum Completion {
    /// A read would not block, or a watch for input has ended for another reason.
    Readable(u64),
    Writable(u64),
    Received(u64, Buffer),
    /// A watch for bytes has ended because the connection failed.
    Broken(u64, io::Error),
    Sent(u64, Vec<u8>, io::Result<usize>),
    Transferred(Transfer, io::Result<usize>),
    /// A `Ring::wake` failed.
    NotWoken(u64),
}

impl Completion {
    /// Whether this ends a wait. The result of a send does not.
    pub(super) const fn is_event(&self) -> bool {
        !matches!(self, Self::Sent(..))
    }
}

/// When `Ring::wait` returns: after `events` events, or after the time `at_most`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wait {
    pub(crate) events: u32,
    pub(crate) at_most: Micros,
}

impl Wait {
    pub(crate) const NOT: Self = Self { events: 0, at_most: Micros(0) };
}
