//! Buffers each connection's replies, so that it gets one write per event-loop turn. A local connection gets its
//! replies as values, without encoding.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use sunstar_base::ConnectionId;
use sunstar_wire::client::{LocalReply, ReplyBuilder, ReplyHead, is_local};
use sunstar_wire::map::ClusterView;

use crate::effects::{CloseConnection, CoreMessage, CoreSend, Effects, LocalReplies, Reply};
use crate::messages::requests::{ClientOrigin, Waiter};

/// The approximate limit on the bytes of values returned to readers in one event-loop turn.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// The buffered replies of the current event-loop turn.
#[derive(Debug, Default)]
pub(crate) struct Replies {
    buffers: BTreeMap<ClientOrigin, ReplyBuffer>,
    /// Replies of earlier turns that wait for Pub/Sub messages, each with the number of the last
    /// message that must arrive first.
    awaiting_pubsub: VecDeque<(u64, BTreeMap<ClientOrigin, ReplyBuffer>)>,
    closes: Vec<CloseConnection>,
    /// The bytes of read replies in the current event-loop turn.
    value_bytes: usize,
}

/// One connection's replies of an event-loop turn: frames for a socket, or values for the local gateway. The other
/// field stays empty.
#[derive(Debug, Default)]
pub(super) struct ReplyBuffer {
    /// Whole frames, for a socket.
    pub(super) frames: Vec<u8>,
    pub(super) local_replies: Vec<LocalReply>,
}

impl Replies {
    pub(super) fn buffer(&mut self, origin: ClientOrigin) -> &mut ReplyBuffer {
        self.buffers.entry(origin).or_default()
    }

    /// Replies with the answers of `builder`, which is then empty.
    pub(super) fn send(
        &mut self,
        origin: ClientOrigin,
        head: &ReplyHead,
        builder: &mut ReplyBuilder,
    ) {
        let buffer = self.buffer(origin);
        if is_local(origin.connection) {
            buffer.local_replies.push(LocalReply::Answers(builder.take_reply(head)));
        } else {
            builder.encode(head, &mut buffer.frames);
        }
    }

    /// Like `send`, for answers with values read, which count against the event-loop turn's limit.
    pub(super) fn send_values(
        &mut self,
        origin: ClientOrigin,
        head: &ReplyHead,
        builder: &mut ReplyBuilder,
    ) {
        self.value_bytes += builder.size();
        self.send(origin, head, builder);
    }

    /// Sends a rejection, and discards the results in `builder`. The local gateway does not get the `detail` text.
    pub(super) fn send_refusal(
        &mut self,
        origin: ClientOrigin,
        head: &ReplyHead,
        detail: Option<&str>,
        builder: &mut ReplyBuilder,
    ) {
        if is_local(origin.connection) {
            builder.clear();
            self.send(origin, head, builder);
        } else {
            builder.encode_refusal(head, detail, &mut self.buffer(origin).frames);
        }
    }

    pub(crate) fn send_map(&mut self, Waiter { origin, request }: Waiter, view: ClusterView) {
        let buffer = self.buffer(origin);
        if is_local(origin.connection) {
            buffer.local_replies.push(LocalReply::Map(view));
        } else {
            view.encode(request, &mut buffer.frames);
        }
    }

    /// Whether the replies of this event-loop turn have reached the limit on bytes of values.
    pub(crate) fn is_full(&self) -> bool {
        self.value_bytes >= ANSWER_BYTES_MAX
    }

    /// Closes a connection of this core after its replies.
    pub(crate) fn close(&mut self, connection: ConnectionId, reason: String) {
        self.closes.push(CloseConnection { connection, reason });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.buffers.is_empty() && self.closes.is_empty()
    }

    /// Moves the turn's replies to `effects`, but withholds them while scripts' Pub/Sub messages
    /// are `undelivered`. A client that had its reply could publish again through another core, and
    /// that message could arrive first.
    pub(crate) fn drain(
        &mut self,
        undelivered: Option<RangeInclusive<u64>>,
        effects: &mut Effects,
    ) {
        if undelivered.is_some() || !self.awaiting_pubsub.is_empty() {
            self.delay_for_pubsub(undelivered.filter(|_| self.closes.is_empty()));
        }
        while let Some((ClientOrigin { core, connection }, buffer)) = self.buffers.pop_first() {
            let ReplyBuffer { frames: bytes, local_replies: replies } = buffer;
            match (core, is_local(connection)) {
                (None, false) => effects.replies.push(Reply { connection, bytes }),
                (None, true) => effects.local_replies.push(LocalReplies { connection, replies }),
                (Some(to), false) => {
                    let message = CoreMessage::Reply { connection, bytes };
                    effects.core_sends.push(CoreSend { to, message });
                }
                (Some(to), true) => {
                    let message = CoreMessage::LocalReplies(LocalReplies { connection, replies });
                    effects.core_sends.push(CoreSend { to, message });
                }
            }
        }
        effects.connections_to_close.append(&mut self.closes);
        self.value_bytes = 0;
    }

    /// Moves the replies that must wait for scripts' Pub/Sub messages out of the send buffers. Each connection's
    /// replies keep their order.
    #[cold]
    fn delay_for_pubsub(&mut self, undelivered: Option<RangeInclusive<u64>>) {
        let (first, last) = undelivered.map_or((u64::MAX, 0), RangeInclusive::into_inner);
        let own = std::mem::take(&mut self.buffers);
        self.awaiting_pubsub.extend((!own.is_empty()).then_some((last, own)));
        while let Some((_, buffers)) = self.awaiting_pubsub.pop_front_if(|(last, _)| *last < first)
        {
            for (origin, ReplyBuffer { frames, local_replies }) in buffers {
                let buffer = self.buffer(origin);
                buffer.frames.extend(frames);
                buffer.local_replies.extend(local_replies);
            }
        }
    }
}
