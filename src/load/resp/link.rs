//! One pipelined connection to a Redis-protocol server.

use std::collections::VecDeque;
use std::ops::Range;

use sunstar_base::{ConnectionId, Slot, Time};
use sunstar_wire::resp::{Protocol, ReadError, Reader, Writer};

#[derive(Clone, Copy, Debug)]
pub(super) struct PendingRequest {
    pub(super) kind: RequestKind,
    pub(super) deadline: Time,
    /// The number of `MOVED` replies that the request has received.
    pub(super) redirects: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// `AUTH` or `ASKING`, which prepare a connection for what follows.
    Preamble,
    /// A readiness probe: `PING`, or `CLUSTER SLOTS` in cluster mode.
    Probe,
    Command {
        ticket: u64,
        slot: Slot,
        /// Whether the command is read-only, and therefore always safe to retry.
        is_read: bool,
    },
}

/// A command waiting to be sent to another server, or on a new connection.
#[derive(Debug)]
pub(super) struct QueuedRetry {
    pub(super) pending_request: PendingRequest,
    /// The RESP-encoded command.
    pub(super) encoded_request: Vec<u8>,
}

impl QueuedRetry {
    pub(super) fn new(pending_request: PendingRequest, encode: impl FnOnce(&mut Vec<u8>)) -> Self {
        let mut encoded_request = Vec::new();
        encode(&mut encoded_request);
        Self { pending_request, encoded_request }
    }
}

/// Returns what encodes a command of these words.
pub(crate) fn words<'a>(words: &'a [&'a [u8]]) -> impl FnOnce(&mut Vec<u8>) + use<'a> {
    move |out| {
        let mut writer = Writer::new(out, Protocol::Resp2);
        writer.array(words.len());
        for word in words {
            writer.bulk(word);
        }
    }
}

/// A reply and its request. The byte ranges are valid only until the link is next modified.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) pending_request: PendingRequest,
    /// The request's range in the link's send buffer.
    request_range: Range<usize>,
    /// The reply's range in the link's receive buffer.
    input_range: Range<usize>,
}

/// The buffers and pending requests for one server, whether or not it is connected.
#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) address: String,
    /// The current connection, or `None` while disconnected.
    pub(super) connection: Option<ConnectionId>,
    pub(super) is_send_queued: bool,
    /// How many checks in a row have found a request waiting, without a byte arriving in between.
    pub(super) silent_checks: u8,
    /// The encoded requests, starting with the oldest unanswered one.
    send_buffer: ByteQueue,
    /// The number of bytes of the send buffer that have been sent.
    sent_bytes: usize,
    /// The unanswered requests, each with its encoded length.
    pending_requests: VecDeque<(PendingRequest, usize)>,
    /// The received bytes, starting with the first unprocessed reply.
    receive_buffer: ByteQueue,
}

impl Link {
    pub(super) fn new(address: String) -> Self {
        Self { address, ..Self::default() }
    }

    pub(super) const fn is_silent(&self) -> bool {
        self.silent_checks > 1
    }

    /// Encodes a command and queues it for sending.
    #[inline]
    pub(super) fn enqueue(&mut self, pending: PendingRequest, encode: impl FnOnce(&mut Vec<u8>)) {
        let requests = self.send_buffer.buffer_for_append();
        let before = requests.len();
        encode(requests);
        self.pending_requests.push_back((pending, requests.len() - before));
    }

    pub(super) fn enqueue_retry(&mut self, retry: &QueuedRetry) {
        self.send_buffer.buffer_for_append().extend_from_slice(&retry.encoded_request);
        self.pending_requests.push_back((retry.pending_request, retry.encoded_request.len()));
    }

    pub(super) fn unsent_bytes(&self) -> &[u8] {
        &self.send_buffer.unconsumed()[self.sent_bytes..]
    }

    /// Marks the first `count` bytes of `unsent_bytes` as sent.
    pub(super) const fn mark_sent(&mut self, count: usize) {
        self.sent_bytes += count;
    }

    /// Returns the deadline of the oldest unanswered request, behind which all later ones wait.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.pending_requests.front().map(|(pending, _)| pending.deadline)
    }

    pub(super) fn receive(&mut self, bytes: &[u8]) {
        self.receive_buffer.buffer_for_append().extend_from_slice(bytes);
    }

    /// Returns the next reply, if it has been received completely.
    ///
    /// # Errors
    /// If the data is malformed, or answers no request that was sent.
    #[inline]
    pub(super) fn next_reply(&mut self) -> Result<Option<Reply>, ReadError> {
        let length = match self.receive_buffer.unconsumed() {
            [] => return Ok(None),
            [b'+', b'O', b'K', b'\r', b'\n', ..] => 5,
            bytes => match Reader::new(bytes).value() {
                Err(ReadError::Incomplete) => return Ok(None),
                reply => reply?.len(),
            },
        };
        let pending =
            self.pending_requests.pop_front_if(|(_, request)| *request <= self.sent_bytes);
        let (pending_request, request) = pending.ok_or(ReadError::Malformed(0))?;
        self.sent_bytes -= request;
        let request_range = self.send_buffer.consume(request);
        let input_range = self.receive_buffer.consume(length);
        Ok(Some(Reply { pending_request, request_range, input_range }))
    }

    pub(super) fn reply_bytes(&self, reply: &Reply) -> &[u8] {
        &self.receive_buffer.bytes[reply.input_range.clone()]
    }

    /// Copies the request that `reply` answers, so that it can be retried.
    pub(super) fn copy_for_retry(&self, reply: &Reply) -> QueuedRetry {
        let encoded_request = self.send_buffer.bytes[reply.request_range.clone()].to_vec();
        QueuedRetry { pending_request: reply.pending_request, encoded_request }
    }

    /// Resets the link after a disconnect. Returns each unanswered request, and whether any of its bytes were sent.
    pub(super) fn reset(&mut self) -> Vec<(QueuedRetry, bool)> {
        let mut lost = Vec::with_capacity(self.pending_requests.len());
        let (mut requests, mut sent) = (self.send_buffer.unconsumed(), self.sent_bytes);
        for (pending_request, length) in self.pending_requests.drain(..) {
            let (request, rest) = requests.split_at(length);
            lost.push((
                QueuedRetry { pending_request, encoded_request: request.to_vec() },
                sent > 0,
            ));
            requests = rest;
            sent = sent.saturating_sub(length);
        }
        *self = Self::new(std::mem::take(&mut self.address));
        lost
    }
}

#[derive(Debug, Default)]
struct ByteQueue {
    bytes: Vec<u8>,
    consumed: usize,
}

/// The buffer is compacted once more than this many bytes have been consumed.
const COMPACTION_THRESHOLD: usize = 64 << 10;

impl ByteQueue {
    /// Returns the buffer for appending, compacting it first if necessary.
    fn buffer_for_append(&mut self) -> &mut Vec<u8> {
        if self.consumed == self.bytes.len() || self.consumed > COMPACTION_THRESHOLD {
            self.bytes.drain(..self.consumed);
            self.consumed = 0;
        }
        &mut self.bytes
    }

    fn unconsumed(&self) -> &[u8] {
        &self.bytes[self.consumed..]
    }

    /// Consumes `count` bytes and returns their range, which is valid until the next append.
    const fn consume(&mut self, count: usize) -> Range<usize> {
        let start = self.consumed;
        self.consumed += count;
        start..self.consumed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_write_request(ticket: u64) -> PendingRequest {
        let kind = RequestKind::Command { ticket, slot: Slot::default(), is_read: false };
        PendingRequest { kind, deadline: Time(ticket), redirects: 0 }
    }

    #[test]
    fn replies_match_requests_for_any_fragmentation() {
        let mut link = Link::new("a:1".to_owned());
        let mut random = fastrand::Rng::with_seed(3);
        let (mut enqueued, mut answered) = (0, 0);
        let mut replies = Vec::new();
        while answered < 20_000 {
            for _ in 0..random.u64(0..40) {
                let request = sample_write_request(enqueued);
                link.enqueue(request, words(&[b"SET", enqueued.to_string().as_bytes()]));
                enqueued += 1;
            }
            let sent = link.unsent_bytes().len();
            link.mark_sent(sent);
            for number in answered..enqueued {
                replies.extend_from_slice(format!("*2\r\n:{number}\r\n$1\r\n\n\r\n").as_bytes());
            }
            while !replies.is_empty() {
                let count = random.usize(1..=replies.len().min(50));
                link.receive(&replies[..count]);
                replies.drain(..count);
                while let Some(reply) = link.next_reply().expect("well formed") {
                    let number = answered.to_string();
                    assert_eq!(reply.pending_request.deadline, Time(answered));
                    let bytes = link.reply_bytes(&reply);
                    assert!(bytes.starts_with(format!("*2\r\n:{number}\r").as_bytes()));
                    let request = link.copy_for_retry(&reply).encoded_request;
                    assert!(request.ends_with(format!("\r\n{number}\r\n").as_bytes()));
                    answered += 1;
                }
            }
        }
        let buffered = link.send_buffer.bytes.len();
        assert!(buffered < 2 * COMPACTION_THRESHOLD, "{buffered}");
    }

    #[test]
    fn reset_reports_which_requests_were_sent() {
        let mut link = Link::new("a:1".to_owned());
        (0..3).for_each(|ticket| link.enqueue(sample_write_request(ticket), words(&[b"SET"])));
        let request_len = link.unsent_bytes().len() / 3;
        link.mark_sent(request_len + 1);
        let lost = link.reset();
        assert_eq!(lost.iter().map(|(_, sent)| *sent).collect::<Vec<_>>(), [true, true, false]);
        assert!(lost.iter().all(|(retry, _)| retry.encoded_request == b"*1\r\n$3\r\nSET\r\n"));
        assert!(link.unsent_bytes().is_empty() && link.deadline().is_none());
    }

    #[test]
    fn unsolicited_reply_is_rejected() {
        let mut link = Link::new("a:1".to_owned());
        link.enqueue(sample_write_request(1), words(&[b"SET"]));
        link.receive(b"+OK\r\n");
        assert!(link.next_reply().is_err(), "it was not sent yet");
    }
}
