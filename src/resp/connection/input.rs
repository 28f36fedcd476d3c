//! Bytes that wait to become commands.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::Slot;
use sunstar_wire::resp::RequestParser;

use super::long_command::LongCommand;
use crate::protocol::{Budget, Charge};

/// Bytes of a command that is parsed where it was received, at most: a value that fits a frame, and what surrounds it.
pub(crate) const SHORT_MAX: usize = (1 << 20) + (128 << 10);

/// Roughly the most bytes of commands that are read ahead while a burst is in flight. Then the socket is not read.
pub const AHEAD_MAX: usize = 64 << 10;

/// Bytes in one chunk of a [`Backlog`], at most.
const CHUNK_MAX: usize = 256 << 10;

/// What a client has sent and the gateway has not executed.
#[derive(Debug, Default)]
pub(crate) struct Input {
    /// The received bytes. Those from `start` on are not executed yet: they begin a command, or continue `long`.
    pub(crate) query: Vec<u8>,
    pub(crate) start: usize,
    /// The received bytes that follow `query`.
    pub(crate) backlog: Backlog,
    pub(crate) parser: RequestParser,
    pub(crate) long: Option<Box<LongCommand>>,
    /// Where the command that is being executed begins in the bytes of its burst.
    pub(crate) command_offset: usize,
    /// The `MOVED` error that the client has got for each slot. It is repeated until no input is left.
    pub(crate) moved: BTreeMap<Slot, String>,
    /// The bytes of commands that were executed since the client last took a reply.
    pub(crate) executed: usize,
    /// The socket is not read until the gateway says so.
    pub(crate) is_paused: bool,
    /// The client's input has ended, or the node sends it away. What it has sent is executed, then the connection closes.
    pub(crate) has_ended: bool,
}

/// A pipeline that was read ahead, in chunks, so that neither end of it moves the rest.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    chunks: VecDeque<Vec<u8>>,
    bytes: usize,
    charge: Charge,
}

impl Input {
    /// How many received bytes are not executed yet.
    pub(crate) const fn ahead(&self) -> usize {
        self.query.len() - self.start + self.backlog.bytes
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.ahead() == 0 && self.long.is_none()
    }

    /// Keeps bytes that have arrived.
    pub(crate) fn push(&mut self, bytes: &[u8], budget: &Budget) {
        if self.backlog.is_empty() && self.ahead() <= SHORT_MAX {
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
    pub(crate) fn refill(&mut self, budget: &Budget) -> usize {
        let chunk = self.backlog.chunks.pop_front().unwrap_or_default();
        self.backlog.bytes -= chunk.len();
        self.backlog.charge = budget.charge(self.backlog.bytes);
        self.extend(&chunk);
        chunk.len()
    }

    /// Drops all bytes, and the buffers.
    pub(crate) fn clear(&mut self) {
        (self.query, self.start, self.backlog, self.long) = Default::default();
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

    fn push(&mut self, mut bytes: &[u8], budget: &Budget) {
        self.bytes += bytes.len();
        self.charge = budget.charge(self.bytes);
        while !bytes.is_empty() {
            if self.chunks.back().is_none_or(|last| last.len() == CHUNK_MAX) {
                self.chunks.push_back(Vec::with_capacity(CHUNK_MAX));
            }
            let last = self.chunks.back_mut().expect("one was just made");
            let part;
            (part, bytes) = bytes.split_at(bytes.len().min(CHUNK_MAX - last.len()));
            last.extend_from_slice(part);
        }
    }
}
