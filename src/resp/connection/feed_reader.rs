//! A connection's `FEED READ … BLOCK`, which waits at the gateway (`crate::feeds`).

use std::cell::{Cell, OnceCell};
use std::rc::Rc;

use sunstar_base::{ConnectionId, Time};
use sunstar_pool::Pool;
use sunstar_wire::resp::{Protocol, Writer};

use super::blocked::CancelReason;
use super::chunked_output::CHUNK_BYTES_MIN;
use super::long_reply::{LongReply, SHORT_REPLY_BYTES_MAX};
use super::replies::Replies;
use crate::protocol::{CallResult, SharedBytes, write_encoded};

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
    pub(crate) fn new(outcome: CallResult) -> Rc<Self> {
        Rc::new(Self { outcome, resp2: OnceCell::new() })
    }

    pub(crate) fn is_page(&self, page: &[u8]) -> bool {
        self.outcome.as_deref().is_ok_and(|own| own == page)
    }

    /// Answers one reader's command.
    pub(crate) fn write(self: &Rc<Self>, replies: &mut Replies, pool: &Pool) {
        let mut long = match &self.outcome {
            Err(failure) => return replies.error(&failure.to_string()),
            Ok(page) if page.len() > SHORT_REPLY_BYTES_MAX => {
                LongReply::from_resp3(page.clone().into(), replies.protocol)
            }
            Ok(page) => {
                let is_resp3 = replies.protocol == Protocol::Resp3;
                let page = if is_resp3 { page } else { self.in_resp2(page, pool) };
                if page.len() <= CHUNK_BYTES_MIN {
                    return replies.write(|writer| writer.encoded(page));
                }
                LongReply::from_encoded([page.clone()])
            }
        };
        long.source = Some(self.clone());
        replies.write_long_reply(long);
    }

    fn in_resp2(&self, page: &[u8], pool: &Pool) -> &SharedBytes {
        self.resp2.get_or_init(|| {
            // RESP2's null is two bytes longer, and an event has more than twenty.
            let mut converted = Vec::with_capacity(page.len() + page.len() / 10);
            write_encoded(page, &mut Writer::new(&mut converted, Protocol::Resp2));
            SharedBytes::charged_as_long(converted, pool)
        })
    }
}
