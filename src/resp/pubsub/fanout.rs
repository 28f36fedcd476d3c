//! Serves the broker's requests from this core's subscribers.

use std::collections::BTreeSet;

use sunstar_base::Micros;
use sunstar_base::glob::Budget;
use sunstar_wire::pubsub::{Kind, PubSubReply, Request};

use super::notifications::is_other_node_event;
use super::state::PubSub;
use crate::context::{Context, DropReason, Output};
use crate::node::Parameter;

/// The bytes that may always be used to copy one batch of published messages to subscribers.
const FANOUT_BYTES_FLOOR: u64 = 32 << 20;

/// The glob matching steps that each subscribed pattern gets, even if others have spent the message batch's budget.
pub(super) const GLOB_STEPS_MIN: u64 = 4_096;

const PATTERN_TOO_SLOW: DropReason =
    DropReason::Other("its pattern takes too long to compare with a channel: use a simpler one");
pub(super) const LOST: DropReason = DropReason::Other("it may have missed Pub/Sub messages");
pub(super) const FANOUT_TOO_LARGE: DropReason =
    DropReason::Other("the messages for this core's subscribers exceed a quarter of its memory");

/// The bytes and glob matching steps left for delivering one batch of published messages to subscribers.
pub(crate) struct FanoutBudget {
    /// The bytes that are left for the subscribers' copies of messages.
    pub(super) remaining_bytes: u64,
    /// The steps that are left for matching patterns.
    pub(super) match_budget: Budget,
}

impl FanoutBudget {
    pub(crate) fn new(cx: &Context) -> Self {
        Self { remaining_bytes: fanout_bytes_max(cx), match_budget: Budget::default() }
    }
}

impl PubSub {
    /// Answers a request of the broker's that concerns subscribers.
    pub(crate) fn serve_broker_request(
        &mut self,
        cx: &mut Context,
        request: Request<'_>,
        left: &mut FanoutBudget,
    ) -> PubSubReply {
        let mut answer = PubSubReply::default();
        match request {
            Request::Publish(kind, channel, message) => {
                answer.match_count = self.publish(cx, kind, channel, Ok(message), left);
                if answer.match_count == 0 {
                    self.count_unmatched_message(cx);
                }
            }
            Request::Begin(id, kind, channel, length) => {
                let (length, budget) = (length as usize, &mut left.match_budget);
                let is_wanted = self.begin_message(cx, id, kind, channel, length, budget);
                answer.match_count = is_wanted.into();
            }
            Request::Chunk(id, offset, bytes) => {
                answer.match_count = self.add_chunk(cx, id, offset as usize, bytes, left);
            }
            Request::CountSubscribers(kind, channel) => {
                let count = self.subscribers[kind as usize].get(channel).map_or(0, BTreeSet::len);
                answer.match_count = count.try_into().unwrap_or(u32::MAX);
            }
            Request::ListChannels(kind, pattern) => {
                for name in self.subscribers[kind as usize].keys() {
                    left.match_budget.top_up(GLOB_STEPS_MIN.min(8 * (name.len() as u64 + 8)));
                    match left.match_budget.matches(pattern, name) {
                        Some(true) => _ = answer.names.insert(name.clone()),
                        Some(false) => {}
                        None => return PubSubReply { is_partial: true, ..PubSubReply::default() },
                    }
                }
            }
            Request::Configure(setting) => self.notifications = self.notifications.max(setting),
            Request::MessagesLost(age) => self.close_subscribers_older_than(cx, age),
            Request::SetFilter(..) => {}
            Request::Command(..) => unreachable!("it concerns no subscriber"),
        }
        answer
    }

    /// Sends a message to this core's subscribers, and counts them. If `message` is an `Err`, disconnects them instead.
    pub(super) fn publish(
        &mut self,
        cx: &mut Context,
        kind: Kind,
        channel: &[u8],
        message: Result<&[u8], DropReason>,
        FanoutBudget { remaining_bytes, match_budget }: &mut FanoutBudget,
    ) -> u32 {
        let limit = cx.stats.parameters.get_u64(Parameter::PubSubHardLimit);
        let (subscribers, mut count) = (&self.subscribers, 0);
        let may_be_event = self.notifications.to_all_nodes && kind == Kind::Channel;
        let is_foreign =
            || may_be_event && message.is_ok_and(|it| is_other_node_event(&cx.view, channel, it));
        let mut send = |connections: &BTreeSet<_>, parts: &[&[u8]]| {
            for &connection in connections {
                let state = cx.connections.get_mut(connection).filter(|it| !it.is_closing);
                let Some(state) = state else { continue };
                if !state.mode().proxies() && is_foreign() {
                    continue;
                }
                let before = state.unread_bytes();
                if state.replies.out.is_empty() {
                    cx.outbox.to_flush.push(connection);
                }
                let taken = message.and_then(|it| {
                    if *remaining_bytes > 0 { Ok(it) } else { Err(FANOUT_TOO_LARGE) }
                });
                let taken = taken.and_then(|message| {
                    state.push_message(parts, message);
                    let is_over_limit = (1..state.unread_bytes()).contains(&limit);
                    if is_over_limit { Err(DropReason::OutputLimit) } else { Ok(()) }
                });
                // Redis also counts the subscribers that the message takes over their output limit.
                count += u32::from(matches!(taken, Ok(()) | Err(DropReason::OutputLimit)));
                if let Err(reason) = taken {
                    state.is_closing = true;
                    cx.outbox.emit(Output::Disconnect { connection, reason });
                }
                *remaining_bytes = remaining_bytes.saturating_sub(state.unread_bytes() - before);
            }
        };
        if let Some(connections) = subscribers[kind as usize].get(channel) {
            let word: &[u8] = if kind == Kind::Shard { b"smessage" } else { b"message" };
            send(connections, &[word, channel]);
        }
        let mut undecided = Vec::new();
        let patterns = &subscribers[Kind::Pattern as usize];
        for (pattern, connections) in patterns.iter().take_while(|_| kind == Kind::Channel) {
            match_budget.top_up(GLOB_STEPS_MIN);
            match match_budget.matches(pattern, channel) {
                Some(true) => send(connections, &[b"pmessage", pattern, channel]),
                Some(false) => {}
                None => undecided.extend(connections),
            }
        }
        for connection in undecided {
            if let Some(state) = cx.connections.get_mut(connection).filter(|it| !it.is_closing) {
                state.is_closing = true;
                cx.outbox.emit(Output::Disconnect { connection, reason: PATTERN_TOO_SLOW });
            }
        }
        count
    }

    /// Disconnects subscribers that may have lost messages, because Redis clients have no other way to detect a loss.
    fn close_subscribers_older_than(&mut self, cx: &mut Context, age: Micros) {
        for connection in self.clients() {
            if let Some(state) = cx.connections.get_mut(connection)
                && state.subscriber.as_ref().is_some_and(|it| cx.now.since(it.subscribed_at) >= age)
            {
                state.is_closing = true;
                cx.outbox.emit(Output::Disconnect { connection, reason: LOST });
            }
        }
    }
}

/// Returns the byte limit for copies of messages. The sockets have the same limit, but check it only after the copying.
pub(super) fn fanout_bytes_max(cx: &Context) -> u64 {
    (cx.settings.memory_max / u64::from(cx.settings.smp) / 4).max(FANOUT_BYTES_FLOOR)
}
