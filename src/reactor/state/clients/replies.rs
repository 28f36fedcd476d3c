//! Buffers each connection's replies, so that it gets one write per event-loop turn. A local connection gets its
//! replies as values, without encoding.

use std::collections::BTreeMap;

use sunstar_base::{ConnectionId, GroupId, Micros, Time};
use sunstar_wire::client::{
    LocalReply, Outcome, ReplyBuilder, ReplyHead, Voucher, is_local_connection,
};
use sunstar_wire::map::ClusterView;
use sunstar_wire::retries::Timeout;

use crate::effects::{CloseConnection, CoreMessage, CoreSend, Effects, RepliesForGateway, Reply};
use crate::messages::requests::{ClientOrigin, Waiter};

/// The approximate limit on the bytes of values returned to readers in one event-loop turn.
const READ_BYTES_PER_TURN_MAX: usize = 16 << 20;

/// A read's reply of this size is sent however full the sockets are.
const SMALL_REPLY_BYTES: usize = 1 << 10;

/// The longest [`Hold`]. It is shorter than a gateway's own wait, because many clients may share the connection.
const HOLD_TIME_MAX: Micros = Micros::from_millis(500);

/// The buffered replies of the current event-loop turn.
#[derive(Debug, Default)]
pub(crate) struct Replies {
    buffers: BTreeMap<ClientOrigin, ReplyBuffer>,
    /// Oldest first.
    holds: Vec<Hold>,
    connections_to_close: Vec<CloseConnection>,
    /// The bytes of read replies in the current event-loop turn.
    value_bytes: usize,
    /// The bytes of read replies that sockets may get in a turn, if the host has a pool.
    pub(crate) socket_room_bytes: Option<usize>,
}

/// The replies to one connection in one event-loop turn. Only one field is used: `frames` for a socket, or
/// `gateway_replies` for a gateway of this node.
#[derive(Debug, Default)]
pub(super) struct ReplyBuffer {
    /// Whole frames, for a socket.
    pub(super) frames: Vec<u8>,
    pub(super) gateway_replies: Vec<LocalReply>,
}

/// A connection's replies from that of a script on, which wait until all nodes have the script's messages.
#[derive(Debug)]
struct Hold {
    origin: ClientOrigin,
    /// The last of the broker's batches that may have those messages.
    last_batch: u64,
    deadline: Time,
    buffer: ReplyBuffer,
}

impl ReplyBuffer {
    fn append(&mut self, later: Self) {
        self.frames.extend(later.frames);
        self.gateway_replies.extend(later.gateway_replies);
    }
}

impl Replies {
    pub(super) fn buffer_for_client(&mut self, origin: ClientOrigin) -> &mut ReplyBuffer {
        self.buffers.entry(origin).or_default()
    }

    /// Replies with the answers of `builder`, which is then empty.
    pub(super) fn send(
        &mut self,
        origin: ClientOrigin,
        head: &ReplyHead,
        builder: &mut ReplyBuilder,
    ) {
        let buffer = self.buffer_for_client(origin);
        if is_local_connection(origin.connection) {
            buffer.gateway_replies.push(LocalReply::Answers(builder.take_reply(head)));
        } else {
            builder.encode(head, &mut buffer.frames);
        }
    }

    /// Like `send`, for replies to reads. Also counts their size against the limit per event-loop turn.
    /// A reply for which the sockets have no room is dropped, and its client asks again.
    pub(super) fn send_read_reply(
        &mut self,
        origin: ClientOrigin,
        head: &ReplyHead,
        builder: &mut ReplyBuilder,
    ) {
        let has_no_room = self.socket_room_bytes.is_some_and(|room| self.value_bytes >= room)
            && builder.size() > SMALL_REPLY_BYTES
            && !is_local_connection(origin.connection);
        self.value_bytes += builder.size();
        if has_no_room {
            builder.clear();
            return self.send(
                origin,
                &ReplyHead { outcome: Outcome::Overloaded, ..*head },
                builder,
            );
        }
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
        if is_local_connection(origin.connection) {
            builder.clear();
            self.send(origin, head, builder);
        } else {
            builder.encode_refusal(head, detail, &mut self.buffer_for_client(origin).frames);
        }
    }

    pub(crate) fn send_shard_map(
        &mut self,
        Waiter { origin, request_id }: Waiter,
        view: ClusterView,
    ) {
        let buffer = self.buffer_for_client(origin);
        if is_local_connection(origin.connection) {
            buffer.gateway_replies.push(LocalReply::Map(view));
        } else {
            view.encode(request_id, &mut buffer.frames);
        }
    }

    pub(crate) fn send_voucher(&mut self, waiting: Waiter, group: GroupId, voucher: Voucher) {
        let reply = LocalReply::Voucher { request: waiting.request_id, group, voucher };
        self.buffer_for_client(waiting.origin).gateway_replies.push(reply);
    }

    /// Whether the replies of this event-loop turn have reached the limit on bytes of values.
    pub(crate) fn is_read_budget_spent(&self) -> bool {
        self.value_bytes >= READ_BYTES_PER_TURN_MAX
    }

    /// Closes a connection of this core after its replies.
    pub(crate) fn close_connection(&mut self, connection: ConnectionId, reason: String) {
        self.connections_to_close.push(CloseConnection { connection, reason });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.buffers.is_empty() && self.holds.is_empty() && self.connections_to_close.is_empty()
    }

    /// When the oldest hold ends at the latest.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.holds.first().map(|hold| hold.deadline)
    }

    /// Holds a connection's replies from this turn on, until the broker has delivered `last_batch`.
    pub(super) fn begin_hold(&mut self, now: Time, origin: ClientOrigin, last_batch: u64) {
        let (deadline, buffer) = (now + HOLD_TIME_MAX, ReplyBuffer::default());
        self.holds.push(Hold { origin, last_batch, deadline, buffer });
    }

    /// Moves this turn's replies to their connections' newest holds, and releases the holds that have ended.
    pub(super) fn advance_holds(&mut self, now: Time, oldest_undelivered_batch: Option<u64>) {
        for hold in self.holds.iter_mut().rev() {
            hold.buffer.append(self.buffers.remove(&hold.origin).unwrap_or_default());
        }
        let has_ended = |hold: &mut Hold| {
            let ClientOrigin { core, connection } = hold.origin;
            hold.deadline <= now
                || oldest_undelivered_batch.is_none_or(|batch| hold.last_batch < batch)
                || core.is_none()
                    && self.connections_to_close.iter().any(|it| it.connection == connection)
        };
        for hold in self.holds.extract_if(.., has_ended) {
            if hold.deadline <= now {
                Timeout::Publish.count();
            }
            self.buffers.entry(hold.origin).or_default().append(hold.buffer);
        }
    }

    /// Passes the buffered replies to `effects` for sending.
    pub(crate) fn drain(&mut self, effects: &mut Effects) {
        while let Some((ClientOrigin { core, connection }, buffer)) = self.buffers.pop_first() {
            let ReplyBuffer { frames: bytes, gateway_replies: replies } = buffer;
            let is_local = is_local_connection(connection);
            if let Some(to) = core {
                let message = if is_local {
                    CoreMessage::RepliesForGateway(RepliesForGateway { connection, replies })
                } else {
                    CoreMessage::Reply { connection, bytes }
                };
                effects.core_sends.push(CoreSend { to, message });
            } else if is_local {
                effects.gateway_replies.push(RepliesForGateway { connection, replies });
            } else {
                effects.replies.push(Reply { connection, bytes });
            }
        }
        effects.connections_to_close.append(&mut self.connections_to_close);
        self.value_bytes = 0;
    }
}
