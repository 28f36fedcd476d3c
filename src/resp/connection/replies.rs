//! Keeps replies in the order of their commands, whichever has its outcome first.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::Time;
use sunstar_wire::resp::{Protocol, Writer};

use super::long_reply::LongReply;
use super::withheld::Withheld;

/// The most bytes of replies that a client may leave unread before its commands wait, unless a higher limit is set.
pub const REPLIES_MAX: usize = 1 << 20;

/// The mode of `CLIENT REPLY`: whether replies are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    #[default]
    On,
    /// No replies are sent, after `CLIENT REPLY OFF`.
    Off,
    /// The current command's reply is not sent, because it follows `CLIENT REPLY SKIP`.
    Skip,
}

/// A connection's replies, in the order of its commands.
#[derive(Debug, Default)]
pub(crate) struct Replies {
    pub(crate) protocol: Protocol,
    pub(crate) mode: ReplyMode,
    /// The client has just sent `CLIENT REPLY SKIP`, so the next command's reply is not sent.
    pub(crate) skips_next: bool,
    /// The replies from the first awaited one on, with `None` for each that is awaited. Empty if all are answered.
    queue: VecDeque<Option<Vec<u8>>>,
    /// The place of the queue's first reply; places are numbered from 0.
    first: u64,
    /// The size in bytes of the replies in `queue`.
    pub(super) queued_bytes: usize,
    /// Long replies by their places, for which the queue holds no bytes.
    long: BTreeMap<u64, LongReply>,
    /// The output that is sent first, in parts.
    pub(crate) withheld: Withheld,
    /// The output that is ready for the socket, and is sent after `withheld`.
    pub(crate) out: Vec<u8>,
    /// Messages that wait for the commands in flight.
    pub(super) pushes: Vec<u8>,
    /// How many bytes were given to the socket and are not taken by the client.
    pub(crate) unsent: usize,
    /// When the client last took any output, or had none left to take.
    pub(crate) taken_at: Time,
    /// Since when the untaken output exceeds the soft `client-output-buffer-limit`.
    pub(crate) slow_since: Option<Time>,
    /// The next command waits until the client has taken some replies.
    pub(crate) is_full: bool,
    /// The code of the error that was just answered.
    pub(crate) failure: Option<String>,
}

impl Replies {
    /// Whether every command has its reply.
    pub(super) fn is_settled(&self) -> bool {
        self.queue.is_empty()
    }

    /// The bytes of replies and messages that wait behind an awaited reply.
    pub(super) const fn held(&self) -> usize {
        self.queued_bytes + self.pushes.len()
    }

    /// Bytes that are due to the client and that it has not taken.
    pub(crate) const fn untaken(&self) -> usize {
        self.unsent + self.withheld.len() + self.out.len()
    }

    /// Whether there is something for the socket.
    pub(crate) fn has_output(&self) -> bool {
        !self.out.is_empty() || !self.withheld.is_empty()
    }

    /// Answers the next command with a long reply.
    pub(crate) fn write_long(&mut self, reply: LongReply) {
        if self.mode == ReplyMode::On {
            let place = self.reserve();
            self.fill_long(place, reply);
        }
    }

    /// Answers the next command, behind those before it.
    pub(super) fn write(&mut self, write: impl FnOnce(&mut Writer<'_>)) {
        if self.mode != ReplyMode::On {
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
        self.failure = Some(code_of(text.as_bytes()));
        self.write(|writer| writer.error(text));
    }

    /// Keeps a place for the next command's reply, and returns it.
    pub(super) fn reserve(&mut self) -> u64 {
        self.queue.push_back(None);
        self.last_place()
    }

    pub(super) fn last_place(&self) -> u64 {
        self.first + self.queue.len() as u64 - 1
    }

    /// Fills a place that was kept, with nothing if `silent`. Returns how many bytes became ready to be sent.
    pub(super) fn fill(
        &mut self,
        place: u64,
        silent: bool,
        write: impl FnOnce(&mut Writer<'_>),
    ) -> usize {
        let at = usize::try_from(place - self.first).expect("places are in memory");
        let (before, untaken, mut bytes) = (self.out.len(), self.untaken(), Vec::new());
        if !silent {
            let (out, start) = if at == 0 { (&mut self.out, before) } else { (&mut bytes, 0) };
            write(&mut Writer::new(out, self.protocol));
            self.failure = out[start..].strip_prefix(b"-").map(code_of);
        }
        if at > 0 {
            self.queued_bytes += bytes.len();
            self.queue[at] = Some(bytes);
            return 0;
        }
        self.queue.pop_front();
        self.pass_first();
        while let Some(Some(bytes)) = self.queue.pop_front_if(|reply| reply.is_some()) {
            self.queued_bytes -= bytes.len();
            self.out.extend_from_slice(&bytes);
            self.pass_first();
        }
        self.untaken() - untaken
    }

    /// Fills a place that was kept with a long reply. Returns how many bytes became ready to be sent.
    pub(super) fn fill_long(&mut self, place: u64, reply: LongReply) -> usize {
        self.long.insert(place, reply);
        self.fill(place, true, |_| {})
    }

    /// Moves past the first place, which has left the queue. If its reply is long, all later output goes behind it.
    #[inline]
    fn pass_first(&mut self) {
        if !self.long.is_empty()
            && let Some(reply) = self.long.remove(&self.first)
        {
            self.withheld.push_bytes(std::mem::take(&mut self.out).into());
            self.withheld.push(reply);
        }
        self.first += 1;
    }

    /// Drops all output, because the client is gone.
    pub(super) fn discard(&mut self) {
        (self.out, self.withheld, self.long, self.unsent) = Default::default();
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

/// The first word of an error.
fn code_of(error: &[u8]) -> String {
    let word = error.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    String::from_utf8_lossy(word).into_owned()
}
