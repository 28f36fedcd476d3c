//! Serves the broker's requests from this core's subscribers.

use std::collections::BTreeSet;

use sunstar_base::Micros;
use sunstar_base::glob::Budget;
use sunstar_wire::pubsub::{Kind, PubSubReply, Request};

use super::notifications::is_other_node_event;
use super::state::PubSub;
use crate::context::{Context, DropReason, Output};
use crate::node::Parameter;

/// The minimum memory budget, in bytes, for copying one batch of published messages to their subscribers.
const GUARANTEED_FANOUT_BYTES: u64 = 32 << 20;

/// The glob matching steps that each subscribed pattern gets, even if others have spent the message batch's budget.
pub(super) const GLOB_STEPS_MIN: u64 = 4_096;

const PATTERN_TOO_SLOW: DropReason =
    DropReason::Other("its pattern takes too long to compare with a channel: use a simpler one");
pub(super) const MISSED_MESSAGES_REASON: DropReason =
    DropReason::Other("it may have missed Pub/Sub messages");
pub(super) const FANOUT_TOO_LARGE: DropReason =
    DropReason::Other("the messages for this core's subscribers exceed a quarter of its memory");

/// The bytes and glob matching steps left for delivering one batch of published messages to subscribers.
pub(crate) struct FanoutBudget {
    /// The bytes that are left for the subscribers' copies of messages.
    pub(super) remaining_bytes: u64,
    /// The steps that are left for matching patterns.
    pub(super) remaining_glob_steps: Budget,
}

impl FanoutBudget {
    pub(crate) fn new(cx: &Context) -> Self {
        Self { remaining_bytes: fanout_bytes_max(cx), remaining_glob_steps: Budget::default() }
    }
}

impl PubSub {
    /// Executes a request from the Pub/Sub broker, such as delivering a message, on this core's subscribers.
    pub(crate) fn serve_broker_request(
        &mut self,
        cx: &mut Context,
        request: Request<'_>,
        left: &mut FanoutBudget,
    ) -> PubSubReply {
        let mut answer = PubSubReply::default();
        match request {
            Request::Publish(kind, channel, message) => {
                answer.subscribers = self.deliver(cx, kind, channel, Ok(message), left);
                if answer.subscribers == 0 {
                    self.count_unmatched_message(cx);
                }
            }
            Request::BeginLongMessage(id, kind, channel, length) => {
                let (length, budget) = (length as usize, &mut left.remaining_glob_steps);
                let is_wanted = self.begin_long_message(cx, id, kind, channel, length, budget);
                answer.subscribers = is_wanted.into();
            }
            Request::Piece(id, offset, bytes) => {
                answer.subscribers = self.add_piece(cx, id, offset as usize, bytes, left);
            }
            Request::CountSubscribers(kind, channel) => {
                let count = self.subscribers[kind as usize].get(channel).map_or(0, BTreeSet::len);
                answer.subscribers = count.try_into().unwrap_or(u32::MAX);
            }
            Request::ListChannels(kind, pattern) => {
                for name in self.subscribers[kind as usize].keys() {
                    left.remaining_glob_steps
                        .top_up(GLOB_STEPS_MIN.min(8 * (name.len() as u64 + 8)));
                    match left.remaining_glob_steps.matches(pattern, name) {
                        Some(true) => _ = answer.names.insert(name.clone()),
                        Some(false) => {}
                        None => return PubSubReply { is_partial: true, ..PubSubReply::default() },
                    }
                }
            }
            Request::Configure(setting) => {
                self.keyspace_events_config = self.keyspace_events_config.max(setting);
            }
            Request::MessagesLost(age) => self.close_subscribers_older_than(cx, age),
            Request::SetListening(..) => {}
            Request::Command(..) => unreachable!("it concerns no subscriber"),
        }
        answer
    }

    /// Sends a message to this core's subscribers, and counts them. If `message` is an `Err`, disconnects them instead.
    pub(super) fn deliver(
        &mut self,
        cx: &mut Context,
        kind: Kind,
        channel: &[u8],
        message: Result<&[u8], DropReason>,
        FanoutBudget { remaining_bytes, remaining_glob_steps }: &mut FanoutBudget,
    ) -> u32 {
        let limit = cx.stats.node_parameters.get_u64(Parameter::PubSubHardLimit);
        let (subscribers, mut count) = (&self.subscribers, 0);
        let may_be_event = self.keyspace_events_config.to_all_nodes && kind == Kind::Channel;
        let is_foreign = || {
            may_be_event && message.is_ok_and(|it| is_other_node_event(&cx.topology, channel, it))
        };
        let mut send = |connections: &BTreeSet<_>, parts: &[&[u8]]| {
            for &connection in connections {
                let state = cx.connections.get_mut(connection).filter(|it| !it.is_closing);
                let Some(state) = state else { continue };
                if !state.mode().proxies() && is_foreign() {
                    continue;
                }
                let before = state.unread_bytes();
                if state.replies.out.is_empty() {
                    cx.outbox.connections_to_flush.push(connection);
                }
                let taken = message.and_then(|message| {
                    if *remaining_bytes == 0 {
                        return Err(FANOUT_TOO_LARGE);
                    }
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
            remaining_glob_steps.top_up(GLOB_STEPS_MIN);
            match remaining_glob_steps.matches(pattern, channel) {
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
        for connection in self.subscribed_connections() {
            if let Some(state) = cx.connections.get_mut(connection)
                && state.subscriber.as_ref().is_some_and(|it| cx.now.since(it.subscribed_at) >= age)
            {
                state.is_closing = true;
                cx.outbox.emit(Output::Disconnect { connection, reason: MISSED_MESSAGES_REASON });
            }
        }
    }
}

/// Returns how many bytes this core may use to copy messages for its subscribers. The sockets enforce the same limit,
/// but only after the copies are already made.
pub(super) fn fanout_bytes_max(cx: &Context) -> u64 {
    (cx.settings.memory_max / u64::from(cx.settings.core_count) / 4).max(GUARANTEED_FANOUT_BYTES)
}
