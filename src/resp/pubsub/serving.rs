//! Serves the broker's requests from this core's subscribers.
//!
//! A batch of messages for thousands of subscribers takes several turns, and their sockets are written in between. Its
//! publishers wait meanwhile, so the messages do not pile up.

use std::collections::BTreeSet;

use sunstar_base::Micros;
use sunstar_pool::Part;
use sunstar_wire::pubsub::{Batch, BatchId, PubSubReply, Request};

use super::fanout::{GLOB_STEPS_MIN, MISSED_MESSAGES_REASON};
use super::state::{FanoutBudget, PubSub, ServedBatch};
use crate::context::{Context, Output};

/// How often in one turn messages are handed to a subscriber: a few milliseconds of work.
const DELIVERIES_PER_TURN: usize = 32_768;

impl PubSub {
    pub(crate) fn begin_batch(&mut self, cx: &Context, id: BatchId, batch: Batch) {
        assert!(self.served_batch.is_none(), "the broker awaits the answers to its last batch");
        let answers = Vec::with_capacity(batch.count());
        let left = FanoutBudget::default();
        self.served_batch = Some(ServedBatch { id, batch, answers, left });
        self.allow_more_deliveries(cx);
    }

    #[inline]
    pub(crate) const fn has_unfinished_batch(&self) -> bool {
        self.served_batch.is_some()
    }

    #[inline]
    pub(crate) fn may_serve_batch(&self) -> bool {
        self.served_batch.as_ref().is_some_and(|it| it.left.remaining_deliveries > 0)
    }

    /// Lets the batch go on in this turn, unless earlier messages fill the pool and sockets are taking them.
    pub(crate) fn allow_more_deliveries(&mut self, cx: &Context) {
        if let Some(served) = &mut self.served_batch
            && !(cx.pool.is_tight(Part::Pushed) && cx.is_sending_chunks())
        {
            served.left.remaining_deliveries = DELIVERIES_PER_TURN;
        }
    }

    /// Answers questions about this core's subscribers alone.
    pub(crate) fn query_own_gateway(
        &mut self,
        cx: &mut Context,
        batch: &Batch,
    ) -> Vec<PubSubReply> {
        let mut left = FanoutBudget::default();
        batch.requests().map(|it| self.serve_broker_request(cx, it, &mut left)).collect()
    }

    /// Executes a request from the broker on this core's subscribers. Short messages go to [`Self::publish`].
    pub(crate) fn serve_broker_request(
        &mut self,
        cx: &mut Context,
        request: Request<'_>,
        left: &mut FanoutBudget,
    ) -> PubSubReply {
        let mut answer = PubSubReply::default();
        match request {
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
            Request::Command(..) | Request::Publish(..) => unreachable!("the caller serves it"),
        }
        answer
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
