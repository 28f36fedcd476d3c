//! Serves the broker's requests from this core's subscribers.

use std::collections::BTreeSet;

use sunstar_base::Micros;
use sunstar_base::glob::Budget;
use sunstar_wire::pubsub::{Answer, Batch, Kind, Request};

use super::state::PubSub;
use crate::context::{Context, Output, UNTAKEN};
use crate::node::Parameter;

/// The least that the copies of one batch may take, whatever the node's memory.
const COPIES_MIN: u64 = 32 << 20;

/// What any one comparison may cost, even when others have spent the budget of their batch.
const STEPS_FREE: u64 = 4_096;

const UNDECIDED: &str = "its pattern takes too long to compare with a channel: use a simpler one";
const LOST: &str = "it may have missed Pub/Sub messages";
const NO_ROOM: &str = "the messages for this core's subscribers exceed a quarter of its memory";

impl PubSub {
    pub(crate) fn serve_batch(&mut self, cx: &mut Context, batch: &Batch) -> Vec<Answer> {
        // The sockets have the same bound, but notice only when every subscriber has its copy.
        let mut room = (cx.settings.memory / u64::from(cx.settings.smp) / 4).max(COPIES_MIN);
        let mut budget = Budget::default();
        batch
            .requests()
            .map(|request| self.serve_request(cx, request, &mut room, &mut budget))
            .collect()
    }

    fn serve_request(
        &mut self,
        cx: &mut Context,
        request: Request<'_>,
        room: &mut u64,
        budget: &mut Budget,
    ) -> Answer {
        let mut answer = Answer::default();
        match request {
            Request::Publish(kind, channel, message) => {
                answer.count = self.publish(cx, kind, [channel, message], room, budget);
            }
            Request::Count(kind, channel) => {
                let count = self.subscribers[kind as usize].get(channel).map_or(0, BTreeSet::len);
                answer.count = count.try_into().unwrap_or(u32::MAX);
            }
            Request::List(kind, pattern) => {
                for name in self.subscribers[kind as usize].keys() {
                    budget.top_up(STEPS_FREE.min(8 * (name.len() as u64 + 8)));
                    match budget.matches(pattern, name) {
                        Some(true) => _ = answer.names.insert(name.clone()),
                        Some(false) => {}
                        None => return Answer { is_partial: true, ..Answer::default() },
                    }
                }
            }
            Request::Configure(setting) => self.notifications = self.notifications.max(setting),
            Request::Lost(age) => self.cut_subscribers_older_than(cx, age),
        }
        answer
    }

    /// Returns the number of receivers.
    fn publish(
        &mut self,
        cx: &mut Context,
        kind: Kind,
        [channel, message]: [&[u8]; 2],
        room: &mut u64,
        budget: &mut Budget,
    ) -> u32 {
        let limit = cx.stats.parameters.amount(Parameter::ListenerHard);
        let (subscribers, mut count) = (&self.subscribers, 0);
        let mut send = |connections: &BTreeSet<_>, parts: &[&[u8]]| {
            for &connection in connections {
                let state = cx.connections.get_mut(connection).filter(|it| !it.is_closing);
                let Some(state) = state else { continue };
                let before = state.untaken();
                if state.replies.out.is_empty() {
                    cx.outbox.touched.push(connection);
                }
                if *room > 0 {
                    state.push(|writer| {
                        writer.push(parts.len());
                        for part in parts {
                            writer.bulk(part);
                        }
                    });
                    count += 1;
                }
                if *room == 0 || (1..state.untaken()).contains(&limit) {
                    state.is_closing = true;
                    let reason = if *room == 0 { NO_ROOM } else { UNTAKEN };
                    cx.outbox.emit(Output::Cut { connection, reason });
                }
                *room = room.saturating_sub(state.untaken() - before);
            }
        };
        if let Some(connections) = subscribers[kind as usize].get(channel) {
            send(
                connections,
                &[if kind == Kind::Shard { b"smessage" } else { b"message" }, channel, message],
            );
        }
        let mut undecided = Vec::new();
        for (pattern, connections) in
            subscribers[Kind::Pattern as usize].iter().take_while(|_| kind == Kind::Channel)
        {
            budget.top_up(STEPS_FREE);
            match budget.matches(pattern, channel) {
                Some(true) => send(connections, &[b"pmessage", pattern, channel, message]),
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

    /// A broken connection is the only sign of lost messages that Redis clients know.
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
