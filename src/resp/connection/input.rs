//! A connection's input buffer.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::Slot;
use sunstar_wire::resp::RequestParser;

use super::long_command::LongCommand;
use crate::pool::{MemoryCharge, Part, Pool};

/// The maximum bytes of a command that is parsed in place: the largest value that fits a frame, plus overhead.
pub(crate) const SHORT_COMMAND_MAX: usize = (1 << 20) + (128 << 10);

/// The approximate limit on bytes that are read ahead while commands are in flight. Beyond it, reading pauses.
pub const READ_AHEAD_MAX: usize = 64 << 10;

const CHUNK_BYTES_MAX: usize = 256 << 10;

/// A buffer is replaced once it is this many times as large as its content. Growth only doubles it, so the cost is linear.
const SPARE_CAPACITY_FACTOR: usize = 4;

/// The input that a client has sent and the gateway has not executed yet.
#[derive(Debug, Default)]
pub(crate) struct Input {
    /// The received bytes. Those from `offset` on are not executed yet: they begin a command, or continue `long_command`.
    pub(crate) buffer: Vec<u8>,
    pub(crate) offset: usize,
    /// The received bytes that follow `buffer`.
    pub(crate) backlog: InputBacklog,
    pub(crate) parser: RequestParser,
    pub(crate) long_command: Option<Box<LongCommand>>,
    /// The offset of the current command in the bytes of its pipelined batch.
    pub(crate) command_offset: usize,
    /// The `MOVED` error sent for each slot. The rest of the buffered pipeline gets the same error for that slot.
    pub(crate) moved_error_by_slot: BTreeMap<Slot, String>,
    /// The bytes of commands that were executed since the client last read a reply.
    pub(crate) executed_since_reply_read: usize,
    pub(crate) is_paused: bool,
    /// The client's input has ended, or the node is disconnecting it. Buffered commands run, then the connection closes.
    pub(crate) has_ended: bool,
}

/// Input that was read ahead. It is chunked, so that appending and consuming never move the other bytes.
#[derive(Debug, Default)]
pub(crate) struct InputBacklog {
    chunks: VecDeque<Vec<u8>>,
    buffered_bytes: usize,
    memory_charge: MemoryCharge,
}

impl Input {
    /// How many received bytes are not executed yet.
    pub(crate) const fn unexecuted_bytes(&self) -> usize {
        self.buffer.len() - self.offset + self.backlog.buffered_bytes
    }

    /// The least number of bytes that the command at the end of `buffer` still lacks, if its parsing has begun.
    pub(crate) fn missing_bytes(&self) -> usize {
        let Some((parsed, rest)) = self.parser.switch_to_streaming() else { return 0 };
        let argument = rest.argument_bytes_left().map_or(0, |bytes| bytes + b"\r\n".len());
        let later = rest.arguments_left().saturating_mul(b"$0\r\n\r\n".len());
        let total = (parsed + argument).saturating_add(later).min(SHORT_COMMAND_MAX);
        total.saturating_sub(self.unexecuted_bytes())
    }

    /// Frees the buffer's spare capacity if that is most of it, so that a client that waits or idles does not keep it.
    pub(crate) fn shrink(&mut self) {
        if self.buffer.capacity() > SPARE_CAPACITY_FACTOR * (self.buffer.len() - self.offset) {
            self.buffer = self.buffer[std::mem::take(&mut self.offset)..].to_vec();
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.unexecuted_bytes() == 0 && self.long_command.is_none()
    }

    pub(crate) fn push(&mut self, bytes: &[u8], pool: &Pool) {
        if self.backlog.is_empty() && self.unexecuted_bytes() <= SHORT_COMMAND_MAX {
            self.extend(bytes);
        } else if !bytes.is_empty() {
            self.backlog.push(bytes, pool);
        }
    }

    /// Puts a command back in front of the input, to be executed again.
    pub(crate) fn put_back(&mut self, request: &[u8]) {
        self.buffer = [request, &self.buffer[self.offset..]].concat();
        (self.offset, self.parser) = Default::default();
    }

    /// Moves the backlog's first chunk to `buffer`, and returns its length.
    pub(crate) fn refill(&mut self, pool: &Pool) -> usize {
        let chunk = self.backlog.chunks.pop_front().unwrap_or_default();
        self.backlog.buffered_bytes -= chunk.len();
        self.backlog.memory_charge = pool.charge(Part::Long, self.backlog.buffered_bytes);
        self.extend(&chunk);
        chunk.len()
    }

    /// Drops all bytes, and the buffers.
    pub(crate) fn clear(&mut self) {
        (self.buffer, self.offset, self.backlog, self.long_command) = Default::default();
    }

    fn extend(&mut self, bytes: &[u8]) {
        // Compact the buffer only if that moves no more bytes than were consumed, so that the cost stays linear.
        if self.offset > 0 && self.offset >= self.buffer.len() - self.offset {
            self.buffer.drain(..std::mem::take(&mut self.offset));
        }
        self.buffer.extend_from_slice(bytes);
    }
}

impl InputBacklog {
    pub(crate) const fn is_empty(&self) -> bool {
        self.buffered_bytes == 0
    }

    fn push(&mut self, mut bytes: &[u8], pool: &Pool) {
        self.buffered_bytes += bytes.len();
        self.memory_charge = pool.charge(Part::Long, self.buffered_bytes);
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
