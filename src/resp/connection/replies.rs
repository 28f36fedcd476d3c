//! Keeps replies in the order of their commands, whichever command completes first.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use sunstar_base::{NodeId, Time};
use sunstar_wire::resp::{Protocol, Writer};

use super::chunked_output::ChunkedOutput;
use super::long_reply::LongReply;
use crate::protocol::{MEMORY_FULL, Rope};

/// The most bytes of replies that a client may leave unread before its commands wait, unless a higher limit is set.
pub const UNREAD_MAX: usize = 1 << 20;

/// The mode of `CLIENT REPLY`: whether replies are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    #[default]
    On,
    Off,
    /// The current command's reply is not sent, because it follows `CLIENT REPLY SKIP`.
    Skip,
}

/// A connection's replies, in the order of its commands.
#[derive(Debug, Default)]
pub(crate) struct Replies {
    pub(crate) protocol: Protocol,
    pub(crate) client_reply_mode: ReplyMode,
    /// The client has just sent `CLIENT REPLY SKIP`, so the next command's reply is not sent.
    pub(crate) skips_next: bool,
    /// The replies from the first pending one on, with `None` for each pending one. Empty if all commands are answered.
    queue: VecDeque<Option<Vec<u8>>>,
    /// The position of the queue's first reply among all of the connection's replies, counted from 0.
    first_reply_position: u64,
    pub(super) queued_bytes: usize,
    /// The positions of the last reads that were abandoned. Their replies are not sent.
    dropped: Range<u64>,
    /// Long replies by position. Their entries in `queue` are empty.
    long_replies_by_position: BTreeMap<u64, LongReply>,
    /// The output that is sent in chunks, ahead of the bytes in `out`.
    pub(crate) chunked_output: ChunkedOutput,
    /// The output that is ready for the socket, and is sent after `chunked_output`.
    pub(crate) out: Vec<u8>,
    /// Push messages that are buffered until the commands in flight complete.
    pub(super) push_messages: Rope,
    /// The bytes that were handed to the driver and that the socket has not accepted yet.
    pub(crate) unsent_bytes: usize,
    /// When the client last read any output, or had none left to read.
    pub(crate) client_last_read_output_at: Time,
    /// When the unread output first exceeded the soft `client-output-buffer-limit`.
    pub(crate) over_soft_limit_since: Option<Time>,
    /// Whether the client has gone, so that its socket discards all output. Its commands are still read.
    pub(crate) are_discarded: bool,
    /// Whether the next command must wait until the client has read some replies.
    pub(crate) is_full: bool,
    /// The error code of the reply that was just written, if it was an error.
    pub(crate) last_error_code: Option<String>,
    /// The node that `OOM` errors name, while one refuses writes for lack of RAM.
    pub(super) node_lacking_ram: Option<NodeId>,
}

impl Replies {
    pub(super) fn all_answered(&self) -> bool {
        self.queue.is_empty()
    }

    /// The bytes of the replies that wait for the one at `position`, if that is the oldest pending one, or else 0.
    pub(crate) const fn bytes_behind_oldest(&self, position: u64) -> usize {
        if position == self.first_reply_position { self.queued_bytes } else { 0 }
    }

    /// The bytes of replies and push messages that are buffered behind a pending reply.
    pub(super) fn held_back_bytes(&self) -> usize {
        self.queued_bytes + self.push_messages.len()
    }

    /// The memory that waiting output takes beside its shared bytes.
    #[inline]
    pub(super) fn push_overhead_bytes(&self) -> usize {
        self.push_messages.overhead_bytes() + self.chunked_output.overhead_bytes()
    }

    /// The bytes of output that are ready, but that the client has not read.
    pub(crate) const fn unread_bytes(&self) -> usize {
        self.unsent_bytes + self.chunked_output.len() + self.out.len()
    }

    pub(crate) fn has_output(&self) -> bool {
        !self.out.is_empty() || !self.chunked_output.is_empty()
    }

    /// Answers the next command with a long reply.
    pub(crate) fn write_long_reply(&mut self, reply: LongReply) {
        if self.client_reply_mode == ReplyMode::On {
            let position = self.reserve_reply_position();
            self.store_long_reply(position, reply);
        }
    }

    /// Writes the next command's reply, ordered after any pending ones.
    pub(super) fn write(&mut self, write: impl FnOnce(&mut Writer<'_>)) {
        if self.client_reply_mode != ReplyMode::On {
            return;
        }
        if self.queue.is_empty() {
            write(&mut Writer::new(&mut self.out, self.protocol));
            return;
        }
        let mut bytes = Vec::new();
        write(&mut Writer::new(&mut bytes, self.protocol));
        self.queued_bytes += bytes.len();
        self.queue.push_back(Some(bytes));
    }

    /// Answers the next command with an error.
    pub(crate) fn error(&mut self, text: &str) {
        self.last_error_code = Some(error_code_of(text.as_bytes()));
        self.write(|writer| writer.error(text));
    }

    #[inline]
    pub(super) fn reserve_reply_position(&mut self) -> u64 {
        self.queue.push_back(None);
        self.last_position()
    }

    pub(super) fn last_position(&self) -> u64 {
        self.next_position() - 1
    }

    pub(crate) fn next_position(&self) -> u64 {
        self.first_reply_position + self.queue.len() as u64
    }

    pub(super) fn is_dropped(&self, position: u64) -> bool {
        self.dropped.contains(&position)
    }

    /// Writes the reply for a reserved position, or nothing if `silent`. Returns how many bytes became ready to send.
    pub(super) fn fill_reserved(
        &mut self,
        position: u64,
        silent: bool,
        write: impl FnOnce(&mut Writer<'_>),
    ) -> usize {
        let at =
            usize::try_from(position - self.first_reply_position).expect("places are in memory");
        let (before, unread, mut bytes) = (self.out.len(), self.unread_bytes(), Vec::new());
        if !silent && !self.is_dropped(position) {
            let (out, start) = if at == 0 { (&mut self.out, before) } else { (&mut bytes, 0) };
            write(&mut Writer::new(out, self.protocol));
            self.last_error_code = out[start..].strip_prefix(b"-").map(error_code_of);
            if let Some(node) = self.node_lacking_ram {
                explain_memory_error(out, start, node);
            }
        }
        if at > 0 {
            self.queued_bytes += bytes.len();
            self.queue[at] = Some(bytes);
            return 0;
        }
        self.queue.pop_front();
        self.advance_past_dequeued_reply();
        while let Some(Some(bytes)) = self.queue.pop_front_if(|reply| reply.is_some()) {
            self.queued_bytes -= bytes.len();
            self.out.extend_from_slice(&bytes);
            self.advance_past_dequeued_reply();
        }
        self.unread_bytes() - unread
    }

    /// Stores a long reply at a reserved position. Returns how many bytes became ready to send.
    pub(super) fn store_long_reply(&mut self, position: u64, reply: LongReply) -> usize {
        if !self.is_dropped(position) {
            self.long_replies_by_position.insert(position, reply);
        }
        self.fill_reserved(position, true, |_| {})
    }

    /// Moves on to the next command's reply. If the current one is sent in chunks, later output is queued behind it.
    #[inline]
    fn advance_past_dequeued_reply(&mut self) {
        if !self.long_replies_by_position.is_empty()
            && let Some(reply) = self.long_replies_by_position.remove(&self.first_reply_position)
        {
            self.chunked_output.push_bytes(std::mem::take(&mut self.out).into());
            self.chunked_output.push(reply);
        }
        self.first_reply_position += 1;
    }

    /// Empties the replies behind the pending one at `position`. Returns the number of positions from that one on.
    pub(super) fn drop_from(&mut self, position: u64) -> usize {
        let at =
            usize::try_from(position - self.first_reply_position).expect("places are in memory");
        for reply in self.queue.range_mut(at..).flatten() {
            self.queued_bytes -= std::mem::take(reply).len();
        }
        self.long_replies_by_position.retain(|&other, _| other < position);
        self.dropped = position..self.next_position();
        self.queue.len() - at
    }

    /// Drops all output, because the client is gone.
    pub(super) fn discard(&mut self) {
        (self.out, self.chunked_output, self.long_replies_by_position, self.unsent_bytes) =
            Default::default();
    }

    /// Frees an empty queue that has grown beyond `capacity`, and returns whether it did.
    pub(super) fn shrink(&mut self, capacity: usize) -> bool {
        let is_large = self.queue.is_empty() && self.queue.capacity() > capacity;
        if is_large {
            self.queue = VecDeque::new();
        }
        is_large
    }
}

/// Adds the cause and the remedy to the last reply, which begins at `start`, if it is a group's `OOM`.
#[cold]
fn explain_memory_error(out: &mut Vec<u8>, start: usize, node: NodeId) {
    if matches!(&out[start..], [b'-', text @ .., b'\r', b'\n'] if text == MEMORY_FULL.as_bytes()) {
        out.truncate(start);
        let error = format!(
            "-{MEMORY_FULL} Node {node} is near the memory limit of its cgroup or machine: give it more RAM, or \
             delete keys.\r\n"
        );
        out.extend_from_slice(error.as_bytes());
    }
}

/// The first word of an error.
fn error_code_of(error: &[u8]) -> String {
    let word = error.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    String::from_utf8_lossy(word).into_owned()
}
