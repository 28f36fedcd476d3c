//! Tells the node's brokers which messages this core needs, so that other messages do not wake it.
//!
//! A core begins by getting all messages. Once enough of them have found no receiver, it narrows its interest to its
//! subscriptions. A subscription beyond that is confirmed only when every broker of the node knows of it. An
//! unsubscription is not announced, so clients that come and go on the same channels cost no messages.

use sunstar_base::CoreId;
use sunstar_wire::pubsub::{ChannelFilter, Kind, Recipients, Request};

use super::state::PubSub;
use super::subscriptions::SUBSCRIBE_NAMES;
use super::waiter::{ResponseWaiter, SubscribeAck};
use crate::connection::{Connection, DeferredReply};
use crate::context::Context;
use crate::protocol::Verdict;

/// How many messages without a local subscriber a core receives before it rebuilds its channel filter. The threshold
/// rises by one per subscribed name, because a rebuild must hash every name.
const FILTER_REBUILD_THRESHOLD: usize = 16;

impl PubSub {
    /// Subscribes a connection that has no command in flight.
    pub(crate) fn subscribe<'a>(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        kind: Kind,
        names: impl Iterator<Item = &'a [u8]>,
    ) -> Verdict {
        let (start, mut is_known) = (state.replies.out.len(), true);
        for name in names {
            self.add_subscription(state, kind, name, cx.now);
            state.write_ack(SUBSCRIBE_NAMES, kind, Some(name));
            if state.auth.login.is_some() {
                let bit = ChannelFilter::subscription_bit_index(kind, name);
                self.subscription_filter.sent_to_brokers.insert(bit);
                is_known &= self.subscription_filter.acked_by_brokers.has_bit(bit);
            }
        }
        if is_known {
            return Verdict::Done;
        }
        let (confirmations, filter_awaiting_ack) =
            (state.replies.out.split_off(start), self.subscription_filter.sent_to_brokers.clone());
        let reply = DeferredReply { no_reply: true, ..state.begin_exclusive_command(cx.now) };
        self.subscription_filter.waiting_commands += 1;
        let ack = SubscribeAck { reply, confirmations, filter_awaiting_ack };
        self.announce_filter(cx, ResponseWaiter::SubscribeAck(Box::new(ack)));
        Verdict::InFlight
    }

    /// Replies to a `SUBSCRIBE` once all the node's Pub/Sub brokers know of it. Messages held meanwhile follow.
    pub(super) fn confirm_subscriptions(&mut self, cx: &mut Context, confirmation: &SubscribeAck) {
        self.subscription_filter.waiting_commands -= 1;
        self.subscription_filter.acked_by_brokers.clone_from(&confirmation.filter_awaiting_ack);
        let state = cx.connections.get_mut(confirmation.reply.connection);
        if let Some(state) = state.filter(|it| !it.is_disconnected) {
            state.replies.out.extend_from_slice(&confirmation.confirmations);
        }
        cx.complete_deferred(&confirmation.reply, |_, _| {});
    }

    /// Counts a message that had no subscriber on this core. After enough of them, rebuilds the core's channel filter.
    pub(super) fn count_unmatched_message(&mut self, cx: &mut Context) {
        let listening = &mut self.subscription_filter;
        listening.unmatched_count += 1;
        let subscribers = self.subscribers.iter();
        let due = subscribers.fold(FILTER_REBUILD_THRESHOLD, |sum, names| sum + names.len());
        let is_due = listening.unmatched_count >= due;
        if !is_due || listening.waiting_commands > 0 || cx.settings.core_count == 1 {
            return;
        }
        listening.unmatched_count = 0;
        let mut needed = ChannelFilter::NONE;
        for kind in Kind::ALL {
            for name in self.subscribers[kind as usize].keys() {
                needed.insert(ChannelFilter::subscription_bit_index(kind, name));
            }
        }
        if needed != listening.sent_to_brokers {
            (listening.acked_by_brokers, listening.sent_to_brokers) = (needed.clone(), needed);
            self.announce_filter(cx, ResponseWaiter::NoClient);
        }
    }

    fn announce_filter(&mut self, cx: &mut Context, waiter: ResponseWaiter) {
        let filter = &self.subscription_filter.sent_to_brokers.0;
        let batch = Request::SetChannelFilter(CoreId(cx.settings.core), filter).into();
        self.submit_to_broker(cx, Recipients::LocalNode, batch, waiter);
    }
}
