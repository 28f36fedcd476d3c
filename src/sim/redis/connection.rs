//! A Redis client's connection to one node: it matches replies to what was sent.

use std::collections::VecDeque;

use sunstar_base::{ConnectionId, NodeId};
use sunstar_client::Reply;
use sunstar_wire::resp::{ReadError, Reader, Token};

use super::cache::ClientSideCache;
use super::observations::Observations;
use super::request::{Request, RequestForm, encode_command};
use crate::node::MemberState;
use crate::packet::Port;
use crate::world::World;

#[derive(Debug, Default)]
pub(super) struct Connection {
    pub(super) id: ConnectionId,
    node: NodeId,
    /// Whether the connection is established. Until then `output` is not sent, so no command can have run.
    pub(super) is_established: bool,
    output: Vec<u8>,
    input: Vec<u8>,
    /// The sent requests, each with its expected number of replies.
    pub(super) pending_replies: VecDeque<(PendingReply, usize)>,
    /// The replies received so far for the oldest request.
    replies: Vec<Reply>,
    /// A compare-and-set that has finished `WATCH` and `GET`, but not yet sent its transaction.
    pub(super) pending_cas: Option<Request>,
    /// The client-side cache, once the node has accepted `CLIENT TRACKING`.
    pub(super) cache: Option<ClientSideCache>,
}

/// The kind of request that a pending reply belongs to.
#[derive(Debug)]
pub(super) enum PendingReply {
    Request(Request),
    SessionToken,
    ClientTrackingAck,
    Pong,
    Ignored,
}

impl Connection {
    pub(super) fn open(id: ConnectionId, node: NodeId, world: &mut World) -> Self {
        world.connect(id, &Port::Redis.address(node));
        Self { id, node, ..Self::default() }
    }

    /// Whether the node was removed. The client must then disconnect, since a powered-off machine resets nothing.
    pub(super) fn is_node_retired(&self, world: &World) -> bool {
        world.nodes[&self.node].member_state == MemberState::Retired
    }

    pub(super) fn queue_command(&mut self, words: &str, awaited: PendingReply) {
        self.queue_commands(&[words], awaited);
    }

    /// Queues commands whose replies are returned together, such as those of a transaction.
    pub(super) fn queue_commands(&mut self, commands: &[&str], awaited: PendingReply) {
        for words in commands {
            let words: Vec<_> = words.split(' ').map(str::as_bytes).collect();
            encode_command(&words, &mut self.output);
        }
        self.pending_replies.push_back((awaited, commands.len()));
    }

    /// Subscribes to a channel in RESP3, where the confirmation is a push and not a reply.
    pub(super) fn subscribe(&mut self, channel: &str) {
        encode_command(&[b"SUBSCRIBE", channel.as_bytes()], &mut self.output);
    }

    pub(super) fn queue_request(&mut self, request: Request) {
        let count = request.encode(&mut self.output);
        self.pending_replies.push_back((PendingReply::Request(request), count));
    }

    /// Sends the buffered output if possible, and returns whether it was sent.
    pub(super) fn flush(&mut self, world: &mut World) -> bool {
        let sends = self.is_established && !self.output.is_empty();
        if sends {
            let (id, node, now) = (self.id, self.node, world.now());
            let bytes = std::mem::take(&mut self.output);
            world.env.trace.log(now, || format!("Redis {id} to {node}: {}", bytes.escape_ascii()));
            world.send_uncorrupted(id, &bytes);
        }
        sends
    }

    pub(super) fn receive(&mut self, bytes: &[u8], world: &mut World) {
        let (id, node, now) = (self.id, self.node, world.now());
        world.env.trace.log(now, || format!("Redis {id} from {node}: {}", bytes.escape_ascii()));
        self.input.extend_from_slice(bytes);
    }

    /// Whether a `WATCH` is active, which another transaction on this connection would cancel.
    pub(super) fn is_watching(&self) -> bool {
        self.pending_cas.is_some()
            || self.pending_replies.iter().any(|(it, _)| {
                matches!(it, PendingReply::Request(Request { form: RequestForm::Watch, .. }))
            })
    }

    /// Returns the next request that has all its replies, after applying earlier invalidations.
    ///
    /// # Panics
    /// If the node sends invalid RESP or an unsolicited reply.
    pub(super) fn poll(
        &mut self,
        observed: &mut Observations,
    ) -> Option<(PendingReply, Vec<Reply>)> {
        loop {
            let mut reader = Reader::new(&self.input);
            let reply = parse_reply(&mut reader)?;
            let (is_push, length) = (self.input[0] == b'>', reader.position());
            self.input.drain(..length);
            if let (true, Reply::Array(message)) = (is_push, &reply) {
                let is_invalidation =
                    matches!(&message[0], Reply::Bulk(kind) if kind == b"invalidate");
                observed.count(if is_invalidation {
                    "invalidation"
                } else {
                    "push to a subscriber"
                });
                if let Some(cache) = &mut self.cache {
                    cache.invalidate(&message[1]);
                }
                continue;
            }
            assert!(!self.pending_replies.is_empty(), "a reply to no command: {reply:?}");
            if let Reply::Error(error) = &reply {
                observed.record_error(error);
            }
            self.replies.push(reply);
            if let Some((awaited, _)) =
                self.pending_replies.pop_front_if(|(_, count)| *count == self.replies.len())
            {
                return Some((awaited, std::mem::take(&mut self.replies)));
            }
        }
    }
}

/// Reads a value of RESP2 or RESP3, if it is whole. Maps and pushes become arrays.
pub(crate) fn parse_reply(reader: &mut Reader<'_>) -> Option<Reply> {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let count = match reader.token() {
        Err(ReadError::Incomplete) => return None,
        Ok(Token::Simple(words)) => return Some(Reply::Simple(text(words))),
        Ok(Token::Error(words)) => return Some(Reply::Error(text(words))),
        Ok(Token::Integer(number)) => return Some(Reply::Integer(number)),
        Ok(Token::Bulk(value)) => return Some(Reply::Bulk(value.to_vec())),
        Ok(Token::Null | Token::NullArray) => return Some(Reply::Null),
        Ok(Token::Array(count) | Token::Push(count)) => count,
        Ok(Token::Map(count)) => 2 * count,
        other => panic!("no command of this client is answered with {other:?}"),
    };
    (0..count).map(|_| parse_reply(reader)).collect::<Option<_>>().map(Reply::Array)
}
