//! Delivers messages to this core's subscribers.
//!
//! Consecutive messages of one channel are encoded once for each subscription and protocol, and every subscriber's
//! output refers to those bytes. So a pipeline of messages costs a subscriber no more memory or time than one message.

use std::collections::BTreeSet;
use std::iter::{Peekable, RepeatN, repeat_n};

use sunstar_base::ConnectionId;
use sunstar_base::collections::Set;
use sunstar_pool::Pool;
use sunstar_wire::pubsub::{Kind, PubSubReply, Request};
use sunstar_wire::resp::{Protocol, Writer};

use super::notifications::is_other_node_event;
use super::state::{FanoutBudget, PubSub};
use crate::context::{Context, DropReason, Output};
use crate::node::Parameter;
use crate::protocol::SharedBytes;

/// The glob matching steps that each subscribed pattern gets, even if others have spent the message batch's budget.
pub(super) const GLOB_STEPS_MIN: u64 = 4_096;

/// Messages are simply copied while all their copies together take no more than this.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// The bytes that a message has beside its channel, pattern and payload, at most.
const FRAMING_BYTES: usize = 64;

const PATTERN_TOO_SLOW: DropReason =
    DropReason::Other("its pattern takes too long to compare with a channel: use a simpler one");
pub(super) const MISSED_MESSAGES_REASON: DropReason =
    DropReason::Other("it may have missed Pub/Sub messages");

/// A channel or pattern that matches a message, and who has subscribed to it.
struct Subscription<'a> {
    /// The words before each payload, which say where it was published.
    head: Vec<&'a [u8]>,
    connections: &'a BTreeSet<ConnectionId>,
}

impl PubSub {
    /// Delivers a message, and those that directly follow it on its channel. Returns an answer for each.
    pub(crate) fn publish<'a>(
        &mut self,
        cx: &mut Context,
        (kind, channel, message): (Kind, &'a [u8], &'a [u8]),
        later: &mut Peekable<impl Iterator<Item = Request<'a>>>,
        left: &mut FanoutBudget,
    ) -> RepeatN<PubSubReply> {
        let subscriptions = self.subscriptions_for(cx, kind, channel, left);
        if subscriptions.is_empty() {
            self.count_unmatched_message(cx);
            return repeat_n(PubSubReply::default(), 1);
        }
        let is_foreign = self.is_foreign(cx, kind, channel, message);
        let joins = |next: &Request<'_>| {
            matches!(*next, Request::Publish(its_kind, its_channel, message)
                if (its_kind, its_channel) == (kind, channel)
                    && self.is_foreign(cx, kind, channel, message) == is_foreign)
        };
        let mut messages = vec![message];
        // A client with several of these subscriptions gets each message under all of them before the next.
        if later.peek().is_some_and(joins) && are_disjoint(&subscriptions) {
            while let Some(Request::Publish(.., message)) = later.next_if(joins) {
                messages.push(message);
            }
        }
        let subscribers = deliver(cx, &subscriptions, Ok(&messages), is_foreign);
        left.remaining_deliveries = left.remaining_deliveries.saturating_sub(subscribers as usize);
        repeat_n(PubSubReply { subscribers, ..PubSubReply::default() }, messages.len())
    }

    /// Delivers one message, and counts its subscribers. If `message` is an `Err`, disconnects them instead.
    pub(super) fn deliver(
        &self,
        cx: &mut Context,
        kind: Kind,
        channel: &[u8],
        message: Result<&[u8], DropReason>,
        left: &mut FanoutBudget,
    ) -> u32 {
        let subscriptions = self.subscriptions_for(cx, kind, channel, left);
        let is_foreign = message.is_ok_and(|it| self.is_foreign(cx, kind, channel, it));
        deliver(
            cx,
            &subscriptions,
            message.as_ref().map(std::slice::from_ref).map_err(|it| *it),
            is_foreign,
        )
    }

    /// Returns the subscriptions that match a channel. Closes the clients whose patterns take too long to tell.
    fn subscriptions_for<'a>(
        &'a self,
        cx: &mut Context,
        kind: Kind,
        channel: &'a [u8],
        FanoutBudget { remaining_glob_steps, .. }: &mut FanoutBudget,
    ) -> Vec<Subscription<'a>> {
        let mut subscriptions = Vec::new();
        if let Some(connections) = self.subscribers[kind as usize].get(channel) {
            let word: &[u8] = if kind == Kind::Shard { b"smessage" } else { b"message" };
            subscriptions.push(Subscription { head: vec![word, channel], connections });
        }
        let patterns = &self.subscribers[Kind::Pattern as usize];
        for (pattern, connections) in patterns.iter().take_while(|_| kind == Kind::Channel) {
            remaining_glob_steps.top_up(GLOB_STEPS_MIN);
            match remaining_glob_steps.matches(pattern, channel) {
                Some(true) => {
                    let head = vec![&b"pmessage"[..], pattern, channel];
                    subscriptions.push(Subscription { head, connections });
                }
                Some(false) => {}
                None => connections.iter().for_each(|&it| disconnect(cx, it, PATTERN_TOO_SLOW)),
            }
        }
        subscriptions
    }

    /// Whether a message is another node's keyspace event, which cluster clients do not get here.
    fn is_foreign(&self, cx: &Context, kind: Kind, channel: &[u8], message: &[u8]) -> bool {
        self.keyspace_events_config.to_all_nodes
            && kind == Kind::Channel
            && is_other_node_event(&cx.topology, channel, message)
    }
}

/// Sends messages to the clients of `subscriptions`, and counts those. If `messages` is an `Err`, disconnects them.
fn deliver(
    cx: &mut Context,
    subscriptions: &[Subscription<'_>],
    messages: Result<&[&[u8]], DropReason>,
    is_foreign: bool,
) -> u32 {
    let limit = cx.stats.node_parameters.get_u64(Parameter::PubSubHardLimit);
    let mut encoder = Encoder::new(subscriptions, messages.unwrap_or_default());
    let mut count = 0;
    for subscription in subscriptions {
        let mut by_protocol = [None, None];
        for &connection in subscription.connections {
            let state = cx.connections.get_mut(connection);
            let state = state.filter(|it| !it.is_closing && (it.mode().proxies() || !is_foreign));
            let Some(state) = state else { continue };
            if state.replies.out.is_empty() {
                cx.outbox.connections_to_flush.push(connection);
            }
            let taken = messages.and_then(|messages| {
                let protocol = state.replies.protocol;
                if encoder.copies {
                    for message in messages {
                        state.push_message(&subscription.head, message);
                    }
                } else {
                    let pieces = by_protocol[usize::from(protocol == Protocol::Resp3)]
                        .get_or_insert_with(|| encoder.encode(subscription, protocol, &cx.pool));
                    state.push_shared(pieces);
                }
                let is_over_limit = (1..state.unread_bytes()).contains(&limit);
                if is_over_limit { Err(DropReason::OutputLimit) } else { Ok(()) }
            });
            // Redis also counts the subscribers that the message takes over their output limit.
            count += u32::from(matches!(taken, Ok(()) | Err(DropReason::OutputLimit)));
            if let Err(reason) = taken {
                disconnect(cx, connection, reason);
            }
        }
    }
    count
}

/// Encodes a run of messages for one subscription after another.
struct Encoder<'a> {
    messages: &'a [&'a [u8]],
    /// Whether each subscriber simply gets a copy.
    copies: bool,
    has_several_subscriptions: bool,
    /// The encoded payloads that several subscriptions share, by the message's position.
    payloads: Vec<Option<SharedBytes>>,
}

impl<'a> Encoder<'a> {
    fn new(subscriptions: &[Subscription<'_>], messages: &'a [&'a [u8]]) -> Self {
        let payload_bytes: usize = messages.iter().map(|it| it.len() + FRAMING_BYTES).sum();
        let sizes = subscriptions.iter().map(|it| {
            let head_bytes: usize = it.head.iter().map(|word| word.len()).sum();
            it.connections.len() * (payload_bytes + messages.len() * head_bytes)
        });
        let copies = sizes.sum::<usize>() <= COPIED_BYTES_MAX;
        Self {
            messages,
            copies,
            has_several_subscriptions: subscriptions.len() > 1,
            payloads: Vec::new(),
        }
    }

    fn encode(
        &mut self,
        Subscription { head, connections }: &Subscription<'_>,
        protocol: Protocol,
        pool: &Pool,
    ) -> Vec<SharedBytes> {
        let share = |mut bytes: Vec<u8>| {
            bytes.shrink_to_fit();
            SharedBytes::charged_as_pushed(bytes, pool)
        };
        // A payload of its own costs each subscriber two more references.
        let reference_bytes = 2 * size_of::<SharedBytes>() * connections.len();
        self.payloads.resize(self.messages.len(), None);
        let (mut pieces, mut bytes) = (Vec::new(), Vec::new());
        for (message, payload) in self.messages.iter().zip(&mut self.payloads) {
            let mut writer = Writer::new(&mut bytes, protocol);
            writer.push(head.len() + 1);
            for word in head {
                writer.bulk(word);
            }
            if !self.has_several_subscriptions || message.len() <= reference_bytes + FRAMING_BYTES {
                writer.bulk(message);
                continue;
            }
            let payload = payload.get_or_insert_with(|| {
                let mut bytes = Vec::with_capacity(message.len() + FRAMING_BYTES);
                Writer::new(&mut bytes, protocol).bulk(message);
                share(bytes)
            });
            pieces.extend([share(std::mem::take(&mut bytes)), payload.clone()]);
        }
        pieces.push(share(bytes));
        pieces
    }
}

fn are_disjoint(subscriptions: &[Subscription<'_>]) -> bool {
    let mut seen = Set::default();
    subscriptions.len() == 1
        || subscriptions.iter().flat_map(|it| it.connections).all(|it| seen.insert(it))
}

fn disconnect(cx: &mut Context, connection: ConnectionId, reason: DropReason) {
    if let Some(state) = cx.connections.get_mut(connection).filter(|it| !it.is_closing) {
        state.is_closing = true;
        cx.outbox.emit(Output::Disconnect { connection, reason });
    }
}
