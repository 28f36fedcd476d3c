//! Serves the broker's requests from this core's subscribers.

use std::collections::BTreeSet;

use sunstar_base::Micros;
use sunstar_base::glob::Budget;
use sunstar_wire::pubsub::{Answer, Kind, Request};

use super::notifications::is_foreign_event;
use super::state::PubSub;
use crate::context::{Context, CutReason, Output};
use crate::node::Parameter;

/// The bytes that the subscribers' copies of one batch of messages may always take, however small the node's memory.
const COPIES_MIN: u64 = 32 << 20;

/// The steps that matching any one pattern may take, even when others have spent the budget of their batch.
pub(super) const STEPS_FREE: u64 = 4_096;

const UNDECIDED: CutReason =
    CutReason::Other("its pattern takes too long to compare with a channel: use a simpler one");
pub(super) const LOST: CutReason = CutReason::Other("it may have missed Pub/Sub messages");
pub(super) const NO_ROOM: CutReason =
    CutReason::Other("the messages for this core's subscribers exceed a quarter of its memory");

/// What serving one batch of the broker's may still take.
pub(crate) struct BatchLimits {
    /// The bytes that are left for the subscribers' copies of messages.
    pub(super) room: u64,
    /// The steps that are left for matching patterns.
    pub(super) budget: Budget,
}

impl BatchLimits {
    pub(crate) fn new(cx: &Context) -> Self {
        Self { room: copies_max(cx), budget: Budget::default() }
    }
}

impl PubSub {
    /// Answers a request of the broker's that concerns subscribers.
    pub(crate) fn serve(
        &mut self,
        cx: &mut Context,
        request: Request<'_>,
        left: &mut BatchLimits,
    ) -> Answer {
        let mut answer = Answer::default();
        match request {
            Request::Publish(kind, channel, message) => {
                answer.count = self.publish(cx, kind, channel, Ok(message), left);
                if answer.count == 0 {
                    self.note_miss(cx);
                }
            }
            Request::Begin(id, kind, channel, length) => {
                let length = length as usize;
                answer.count =
                    self.begin_message(cx, id, kind, channel, length, &mut left.budget).into();
            }
            Request::Piece(id, offset, bytes) => {
                answer.count = self.take_piece(cx, id, offset as usize, bytes, left);
            }
            Request::Count(kind, channel) => {
                let count = self.subscribers[kind as usize].get(channel).map_or(0, BTreeSet::len);
                answer.count = count.try_into().unwrap_or(u32::MAX);
            }
            Request::List(kind, pattern) => {
                for name in self.subscribers[kind as usize].keys() {
                    left.budget.top_up(STEPS_FREE.min(8 * (name.len() as u64 + 8)));
                    match left.budget.matches(pattern, name) {
                        Some(true) => _ = answer.names.insert(name.clone()),
                        Some(false) => {}
                        None => return Answer { is_partial: true, ..Answer::default() },
                    }
                }
            }
            Request::Configure(setting) => self.notifications = self.notifications.max(setting),
            Request::Lost(age) => self.cut_subscribers_older_than(cx, age),
            Request::Listen(..) => {}
            Request::Clients(..) => unreachable!("it concerns no subscriber"),
        }
        answer
    }

    /// Sends a message to this core's subscribers, and counts them. An `Err` in its place disconnects them instead.
    pub(super) fn publish(
        &mut self,
        cx: &mut Context,
        kind: Kind,
        channel: &[u8],
        message: Result<&[u8], CutReason>,
        BatchLimits { room, budget }: &mut BatchLimits,
    ) -> u32 {
        let limit = cx.stats.parameters.amount(Parameter::PubSubHard);
        let (subscribers, mut count) = (&self.subscribers, 0);
        let may_be_event = self.notifications.spread && kind == Kind::Channel;
        let is_foreign =
            || may_be_event && message.is_ok_and(|it| is_foreign_event(&cx.view, channel, it));
        let mut send = |connections: &BTreeSet<_>, parts: &[&[u8]]| {
            for &connection in connections {
                let state = cx.connections.get_mut(connection).filter(|it| !it.is_closing);
                let Some(state) = state else { continue };
                if !state.mode().forwards() && is_foreign() {
                    continue;
                }
                let before = state.untaken();
                if state.replies.out.is_empty() {
                    cx.outbox.touched.push(connection);
                }
                let taken = message.and_then(|it| if *room > 0 { Ok(it) } else { Err(NO_ROOM) });
                let taken = taken.and_then(|message| {
                    state.push_message(parts, message);
                    if (1..state.untaken()).contains(&limit) {
                        Err(CutReason::Untaken)
                    } else {
                        Ok(())
                    }
                });
                // Redis also counts the subscribers that the message takes over their output limit.
                count += u32::from(matches!(taken, Ok(()) | Err(CutReason::Untaken)));
                if let Err(reason) = taken {
                    state.is_closing = true;
                    cx.outbox.emit(Output::Cut { connection, reason });
                }
                *room = room.saturating_sub(state.untaken() - before);
            }
        };
        if let Some(connections) = subscribers[kind as usize].get(channel) {
            let word: &[u8] = if kind == Kind::Shard { b"smessage" } else { b"message" };
            send(connections, &[word, channel]);
        }
        let mut undecided = Vec::new();
        for (pattern, connections) in
            subscribers[Kind::Pattern as usize].iter().take_while(|_| kind == Kind::Channel)
        {
            budget.top_up(STEPS_FREE);
            match budget.matches(pattern, channel) {
                Some(true) => send(connections, &[b"pmessage", pattern, channel]),
                Some(false) => {}
                None => undecided.extend(connections),
            }
        }
        for connection in undecided {
            if let Some(state) = cx.connections.get_mut(connection).filter(|it| !it.is_closing) {
                state.is_closing = true;
                cx.outbox.emit(Output::Cut { connection, reason: UNDECIDED });
            }
        }
        count
    }

    /// Disconnects subscribers that may have lost messages. A broken connection is the only sign that Redis clients know.
    fn cut_subscribers_older_than(&mut self, cx: &mut Context, age: Micros) {
        for connection in self.clients() {
            if let Some(state) = cx.connections.get_mut(connection)
                && state.subscriber.as_ref().is_some_and(|it| cx.now.since(it.since) >= age)
            {
                state.is_closing = true;
                cx.outbox.emit(Output::Cut { connection, reason: LOST });
            }
        }
    }
}

/// The most bytes for copies of messages. The sockets have the same bound, but notice it only after all are made.
pub(super) fn copies_max(cx: &Context) -> u64 {
    (cx.settings.memory / u64::from(cx.settings.smp) / 4).max(COPIES_MIN)
}
