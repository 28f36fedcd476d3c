//! A connection's input buffer.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::Slot;
use sunstar_wire::resp::RequestParser;

use super::long_command::LongCommand;
use crate::protocol::{MemoryBudget, MemoryCharge};

/// The maximum bytes of a command that is parsed in place: the largest value that fits a frame, plus overhead.
pub(crate) const SHORT_MAX: usize = (1 << 20) + (128 << 10);

/// The approximate limit on bytes that are read ahead while commands are in flight. Beyond it, reading pauses.
pub const READ_AHEAD_MAX: usize = 64 << 10;

/// The maximum size in bytes of one chunk of a [`Backlog`].
const CHUNK_BYTES_MAX: usize = 256 << 10;

/// The input that a client has sent and the gateway has not executed yet.
#[derive(Debug, Default)]
pub(crate) struct Input {
    /// The received bytes. Those from `start` on are not executed yet: they begin a command, or continue `long_command`.
    pub(crate) query: Vec<u8>,
    pub(crate) start: usize,
    /// The received bytes that follow `query`.
    pub(crate) backlog: Backlog,
    pub(crate) parser: RequestParser,
    pub(crate) long_command: Option<Box<LongCommand>>,
    /// The offset of the current command in the bytes of its pipelined batch.
    pub(crate) command_offset: usize,
    /// The `MOVED` error that the client has got for each slot. It is repeated until no input is left.
    pub(crate) redirects: BTreeMap<Slot, String>,
    /// The bytes of commands that were executed since the client last read a reply.
    pub(crate) executed_bytes: usize,
    /// Whether reading from the socket is paused.
    pub(crate) is_paused: bool,
    /// The client's input has ended, or the node is disconnecting it. Buffered commands run, then the connection closes.
    pub(crate) has_ended: bool,
}

/// Input that was read ahead. It is chunked, so that appending and consuming never move the other bytes.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    chunks: VecDeque<Vec<u8>>,
    bytes: usize,
    charge: MemoryCharge,
}

impl Input {
    /// How many received bytes are not executed yet.
    pub(crate) const fn backlog(&self) -> usize {
        self.query.len() - self.start + self.backlog.bytes
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.backlog() == 0 && self.long_command.is_none()
    }

    /// Buffers received bytes.
    pub(crate) fn push(&mut self, bytes: &[u8], budget: &MemoryBudget) {
        if self.backlog.is_empty() && self.backlog() <= SHORT_MAX {
            self.extend(bytes);
        } else if !bytes.is_empty() {
            self.backlog.push(bytes, budget);
        }
    }

    /// Puts a command back in front of the input, to be executed again.
    pub(crate) fn put_back(&mut self, request: &[u8]) {
        self.query = [request, &self.query[self.start..]].concat();
        (self.start, self.parser) = Default::default();
    }

    /// Moves the backlog's first chunk to `query`, and returns its length.
    pub(crate) fn refill(&mut self, budget: &MemoryBudget) -> usize {
        let chunk = self.backlog.chunks.pop_front().unwrap_or_default();
        self.backlog.bytes -= chunk.len();
        self.backlog.charge = budget.charge(self.backlog.bytes);
        self.extend(&chunk);
        chunk.len()
    }

    /// Drops all bytes, and the buffers.
    pub(crate) fn clear(&mut self) {
        (self.query, self.start, self.backlog, self.long_command) = Default::default();
    }

    fn extend(&mut self, bytes: &[u8]) {
        // Compact the buffer only if that moves no more bytes than were consumed, so that the cost stays linear.
        if self.start > 0 && self.start >= self.query.len() - self.start {
            self.query.drain(..std::mem::take(&mut self.start));
        }
        self.query.extend_from_slice(bytes);
    }
}

impl Backlog {
    pub(crate) const fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    fn push(&mut self, mut bytes: &[u8], budget: &MemoryBudget) {
        self.bytes += bytes.len();
        self.charge = budget.charge(self.bytes);
        while !bytes.is_empty() {
            if self.chunks.back().is_none_or(|last| last.len() == CHUNK_BYTES_MAX) {
                self.chunks.push_back(Vec::with_capacity(CHUNK_BYTES_MAX));
            }
            let last = self.chunks.back_mut().expect("one was just made");
            let part;
            (part, bytes) = bytes.split_at(bytes.len().min(CHUNK_BYTES_MAX - last.len()));
            last.extend_from_slice(part);
        }
    }
}
