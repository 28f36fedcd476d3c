//! A connection's `FEED READ … BLOCK`, which waits at the gateway (`crate::feeds`).

use std::cell::{Cell, OnceCell};
use std::rc::Rc;

use sunstar_base::{ConnectionId, Time};
use sunstar_wire::resp::{Protocol, Writer};

use super::blocked::CancelReason;
use super::chunked_output::CHUNK_BYTES;
use super::long_reply::{LongReply, SHORT_REPLY_BYTES_MAX};
use super::replies::Replies;
use crate::protocol::{CallResult, SharedBytes, write_encoded};

/// The bytes of a reply that are copied at once for all its readers together. One write wakes thousands of them, and a
/// whole copy for each could exceed the node's memory.
const COPIED_BYTES_MAX: usize = 16 << 20;

/// The smallest chunk that is worth a write to a socket.
const CHUNK_BYTES_MIN: usize = 4 << 10;

#[derive(Debug)]
pub(crate) struct FeedReader {
    pub(crate) connection: ConnectionId,
    pub(crate) deadline: Time,
    /// Whether the reader's first read has brought no reply for it.
    pub(crate) has_blocked: Cell<bool>,
    pub(crate) cancel_reason: OnceCell<CancelReason>,
    pub(crate) reply: OnceCell<Rc<SharedReply>>,
}

/// A reply for many readers, which is converted to RESP2 only once. Groups store it as plain RESP3.
#[derive(Debug)]
pub(crate) struct SharedReply {
    outcome: CallResult,
    resp2: OnceCell<SharedBytes>,
    chunk_bytes: usize,
}

impl FeedReader {
    /// The deadline of a reader without a timeout.
    pub(crate) const NEVER: Time = Time(u64::MAX);

    pub(crate) fn new(connection: ConnectionId, deadline: Time) -> Rc<Self> {
        let (has_blocked, cancel_reason, reply) = Default::default();
        Rc::new(Self { connection, deadline, has_blocked, cancel_reason, reply })
    }
}

impl SharedReply {
    pub(crate) fn new(outcome: CallResult, reader_count: usize) -> Rc<Self> {
        let chunk_bytes =
            (COPIED_BYTES_MAX / reader_count.max(1)).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES);
        Rc::new(Self { outcome, resp2: OnceCell::new(), chunk_bytes })
    }

    /// Answers one reader's command.
    pub(crate) fn write(&self, replies: &mut Replies) {
        let mut long = match &self.outcome {
            Err(failure) => return replies.error(&failure.to_string()),
            Ok(page) if page.len() > SHORT_REPLY_BYTES_MAX => {
                LongReply::from_resp3(page.clone().into(), replies.protocol)
            }
            Ok(page) => {
                let page =
                    if replies.protocol == Protocol::Resp3 { page } else { self.in_resp2(page) };
                if page.len() <= self.chunk_bytes {
                    return replies.write(|writer| writer.encoded(page));
                }
                LongReply::from_encoded([page.clone()])
            }
        };
        long.chunk_bytes = Some(self.chunk_bytes);
        replies.write_long_reply(long);
    }

    fn in_resp2(&self, page: &[u8]) -> &SharedBytes {
        self.resp2.get_or_init(|| {
            let mut converted = Vec::new();
            write_encoded(page, &mut Writer::new(&mut converted, Protocol::Resp2));
            converted.into()
        })
    }
}
