//! Scatter-gather for node-wide commands: sends a request to every core, and merges the responses.
//!
//! ```text
//!  command ────────▶ Broadcast ─request──▶ the other cores' gateways
//!                       │ own part               │
//!                       ▼                        ▼
//!                     parts ◀──────response──────┘ ── all there ─▶ reply, in its turn
//! ```
//!
//! There is no timeout, because the cores of one process always respond.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use sunstar_wire::pubsub::PubSubReply;
use sunstar_wire::resp::Writer;

use crate::connection::DeferredReply;
use crate::context::{Context, CoreQuery, CoreReply, MessageBody, Output};

/// This core's broadcasts, and the requests that it has received from other cores.
#[derive(Debug, Default)]
pub(crate) struct Broadcasts {
    /// The requests from other cores, as (sending core, request ID, request).
    pub(crate) incoming_requests: VecDeque<(u16, u64, CoreQuery)>,
    /// The broadcasts that are not sent yet.
    pub(crate) unsent: VecDeque<Broadcast>,
    /// The broadcasts that wait for responses, by ticket.
    in_flight: BTreeMap<u64, Broadcast>,
    last_request_id: u64,
}

pub(crate) type ReplyFn = Box<dyn FnOnce(&Context, Vec<CoreReply>, &mut Writer<'_>)>;

/// A command that waits for all cores.
pub(crate) struct Broadcast {
    pub(crate) reply: DeferredReply,
    pub(crate) request: CoreQuery,
    /// For an edit of the ACL users: a follow-up request, which is sent to all cores if the edit succeeds.
    pub(crate) follow_up: Option<CoreQuery>,
    pub(crate) replies: Vec<CoreReply>,
    /// The combined responses from the whole cluster, if the command asked all nodes before asking this node's cores.
    pub(crate) merged: Option<PubSubReply>,
    pub(crate) reply_fn: ReplyFn,
}

impl fmt::Debug for Broadcast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.reply.fmt(f)
    }
}

impl Broadcasts {
    pub(crate) fn enqueue(&mut self, reply: DeferredReply, request: CoreQuery, reply_fn: ReplyFn) {
        let (follow_up, replies, merged) = (None, Vec::new(), None);
        self.unsent.push_back(Broadcast { reply, request, follow_up, replies, merged, reply_fn });
    }

    /// Whether a request waits to be sent or answered.
    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        !self.incoming_requests.is_empty() || !self.unsent.is_empty()
    }

    /// Whether any broadcast waits for responses.
    pub(crate) fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Sends the next queued request. Returns it with its ticket, if this core has to execute it too.
    pub(crate) fn send_next(&mut self, cx: &mut Context) -> Option<(u64, CoreQuery)> {
        use CoreQuery::{EditUsers, ExportRdb};
        let broadcast = self.unsent.pop_front()?;
        self.last_request_id += 1;
        let (request_id, query) = (self.last_request_id, broadcast.request.clone());
        self.in_flight.insert(request_id, broadcast);
        match query {
            EditUsers(request) => cx.outbox.emit(Output::EditUsers { request_id, request }),
            ExportRdb(connection) => cx.outbox.emit(Output::ExportRdb { request_id, connection }),
            _ => {
                cx.send_to_other_cores(|| MessageBody::Request {
                    request_id,
                    request: query.clone(),
                });
                return Some((request_id, query));
            }
        }
        None
    }

    /// Records one of the `smp` cores' responses, and returns the broadcast once it is complete.
    pub(crate) fn add_reply(
        &mut self,
        ticket: u64,
        part: CoreReply,
        smp: u16,
    ) -> Option<Broadcast> {
        let parts = &mut self.in_flight.get_mut(&ticket).expect("each core answers once").replies;
        let is_sole_reply = matches!(part, CoreReply::UsersEdited(_) | CoreReply::RdbExported(_));
        let awaited = if is_sole_reply { 1 } else { smp };
        parts.push(part);
        if parts.len() < usize::from(awaited) { None } else { self.in_flight.remove(&ticket) }
    }
}
