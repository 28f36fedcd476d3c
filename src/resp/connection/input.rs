//! A connection's input buffer.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::Slot;
use sunstar_pool::{MemoryCharge, Part, Pool};
use sunstar_wire::resp::{ParseStep, RequestParser, StreamingParser};

use super::long_command::LongCommand;
use crate::protocol::IN_PLACE_PARSER_LIMITS;

/// The maximum bytes of a command that is parsed in place: the largest value that fits a frame, plus overhead.
pub(crate) const SHORT_COMMAND_MAX: usize = (1 << 20) + (128 << 10);

/// The approximate limit on bytes that are read ahead while commands are in flight. Beyond it, reading pauses.
pub const READ_AHEAD_MAX: usize = 64 << 10;

/// The largest chunk of a backlog, in memory or in its spool.
pub(crate) const BACKLOG_CHUNK_BYTES: usize = 256 << 10;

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
    /// The bytes of `chunks`, and those that precede them in the client's spool (`context/spooling.rs`).
    buffered_bytes: usize,
    spooled_bytes: usize,
    memory_charge: MemoryCharge,
    /// The charge for a chunk on its way to or from the spool.
    transfer: Option<Box<MemoryCharge>>,
    /// The parser that looks for the end of a slow upload, which goes to the spool until then. It has seen all input.
    upload_end_finder: Option<Box<StreamingParser>>,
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
        self.backlog.update_charge(pool);
        self.extend(&chunk);
        chunk.len()
    }

    /// How many of the unexecuted bytes are not in the spool.
    pub(crate) const fn memory_bytes(&self) -> usize {
        self.unexecuted_bytes() - self.backlog.spooled_bytes
    }

    /// The length of the command with which the buffer begins, or 0 if that is not whole.
    pub(crate) fn first_command_bytes(&self) -> usize {
        let mut parser = RequestParser::default();
        match parser.step(&self.buffer[self.offset..], &IN_PLACE_PARSER_LIMITS) {
            Ok(ParseStep::Command(length)) if self.long_command.is_none() => length,
            _ => 0,
        }
    }

    /// Takes the chunk that goes to the spool next, and says whether to its front. The buffer keeps its first `kept` bytes.
    pub(crate) fn take_for_spool(&mut self, kept: usize) -> (Vec<u8>, bool) {
        let (start, backlog) = (self.offset + kept, &mut self.backlog);
        let is_first = self.buffer.len() > start;
        let chunk = if is_first {
            let cut = start.max(self.buffer.len().saturating_sub(BACKLOG_CHUNK_BYTES));
            let chunk = self.buffer[cut..].to_vec();
            self.buffer = self.buffer[self.offset..cut].to_vec();
            (self.offset, self.parser) = Default::default();
            backlog.buffered_bytes += chunk.len();
            chunk
        } else {
            backlog.chunks.pop_front().expect("there is more than the buffer keeps")
        };
        backlog.spooled_bytes += chunk.len();
        (chunk, is_first)
    }

    /// Whether the command that is arriving goes to the spool.
    pub(crate) const fn spools_upload(&self) -> bool {
        self.backlog.upload_end_finder.is_some()
    }

    /// Sends the command that is arriving to the spool from now on, if it is the only one, and is long or has over `bytes_min`.
    /// Returns whether it does. The caller must take the first chunk before more input arrives.
    pub(crate) fn maybe_begin_spooling_upload(&mut self, bytes_min: usize) -> bool {
        let begun = &self.buffer[self.offset..];
        let finder = match &mut self.long_command {
            _ if !self.backlog.is_empty() => None,
            Some(long) if begun.is_empty() => long.begin_rewinding().inspect(|stream| {
                self.buffer.extend(stream.framing_after_argument());
            }),
            None if begun.len() > bytes_min => {
                self.parser.switch_to_streaming().and_then(|(parsed, mut stream)| {
                    matches!(stream.skip(&begun[parsed..]), Ok((_, false))).then_some(stream)
                })
            }
            _ => None,
        };
        let begins = finder.is_some();
        if begins {
            self.backlog.upload_end_finder = finder.map(Box::new);
        }
        begins
    }

    /// Takes a slow upload's next chunk for the spool, and says whether for its front. New input goes once it has
    /// `gathered_min` bytes. An upload of `command_max` bytes ends here, and is refused when it is parsed again.
    pub(crate) fn take_upload_for_spool(
        &mut self,
        gathered_min: usize,
        command_max: usize,
    ) -> Option<(Vec<u8>, bool)> {
        let is_too_long = self.unexecuted_bytes() >= command_max;
        self.backlog.upload_end_finder.take_if(|_| is_too_long);
        let is_buffered = self.buffer.len() > self.offset;
        if !is_buffered
            && let Some((chunk, is_last)) =
                self.long_command.as_mut().and_then(|it| it.rewind(BACKLOG_CHUNK_BYTES))
        {
            self.long_command.take_if(|_| is_last);
            self.backlog.buffered_bytes += chunk.len();
            self.backlog.spooled_bytes += chunk.len();
            return Some((chunk, true));
        }
        let is_due = is_buffered || self.backlog.memory_bytes() >= gathered_min;
        (self.spools_upload() && is_due).then(|| self.take_for_spool(0))
    }

    /// Ends a transfer, by which `bytes` have come back from the spool.
    pub(crate) fn end_transfer(&mut self, bytes: &[u8]) {
        self.backlog.transfer = None;
        self.backlog.spooled_bytes -= bytes.len();
        self.backlog.buffered_bytes -= bytes.len();
        self.extend(bytes);
    }

    /// Whether the buffer may lack bytes that are in the spool.
    pub(crate) const fn awaits_spooled(&self) -> bool {
        self.backlog.has_spooled()
            && !self.spools_upload()
            && self.buffer.len() - self.offset <= SHORT_COMMAND_MAX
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

    /// Whether the bytes that follow the buffer are in memory.
    pub(crate) const fn can_refill(&self) -> bool {
        !self.is_empty() && !self.has_spooled()
    }

    pub(crate) const fn has_spooled(&self) -> bool {
        self.spooled_bytes > 0
    }

    pub(crate) const fn is_transferring(&self) -> bool {
        self.transfer.is_some()
    }

    pub(crate) const fn memory_bytes(&self) -> usize {
        self.buffered_bytes - self.spooled_bytes
    }

    pub(crate) fn next_spooled_bytes_max(&self) -> usize {
        self.spooled_bytes.min(BACKLOG_CHUNK_BYTES)
    }

    pub(crate) fn begin_transfer(&mut self, pool: &Pool, bytes: usize) {
        self.transfer = Some(Box::new(pool.charge(Part::Short, bytes)));
        self.update_charge(pool);
    }

    fn update_charge(&mut self, pool: &Pool) {
        self.memory_charge = pool.charge(Part::Long, self.memory_bytes());
    }

    fn push(&mut self, mut bytes: &[u8], pool: &Pool) {
        // An error ends the upload too. The client is told when the command is parsed again.
        self.upload_end_finder.take_if(|it| !matches!(it.skip(bytes), Ok((_, false))));
        self.buffered_bytes += bytes.len();
        self.update_charge(pool);
        while !bytes.is_empty() {
            if self.chunks.back().is_none_or(|last| last.len() == BACKLOG_CHUNK_BYTES) {
                // Behind a spool, thousands of clients may each hold a few bytes.
                let capacity = if self.has_spooled() { 0 } else { BACKLOG_CHUNK_BYTES };
                self.chunks.push_back(Vec::with_capacity(capacity));
            }
            let last = self.chunks.back_mut().expect("one was just made");
            let part;
            (part, bytes) = bytes.split_at(bytes.len().min(BACKLOG_CHUNK_BYTES - last.len()));
            last.extend_from_slice(part);
        }
    }
}
