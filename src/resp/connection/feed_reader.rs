//! A connection's `FEED READ … BLOCK`, which waits at the gateway (`crate::feeds`).

use std::cell::{Cell, OnceCell};
use std::rc::Rc;

use sunstar_base::{ConnectionId, Time};
use sunstar_wire::resp::{Protocol, Writer};

use super::blocked::CancelReason;
use crate::protocol::{CallResult, write_encoded};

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
    pub(crate) outcome: CallResult,
    resp2: OnceCell<Vec<u8>>,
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

    /// Writes the reply, which must be no failure.
    pub(crate) fn write(&self, writer: &mut Writer<'_>) {
        let reply = self.outcome.as_deref().expect("the caller has looked");
        if writer.protocol() == Protocol::Resp3 {
            return writer.encoded(reply);
        }
        writer.encoded(self.resp2.get_or_init(|| {
            let mut converted = Vec::new();
            write_encoded(reply, &mut Writer::new(&mut converted, Protocol::Resp2));
            converted
        }));
    }
}
