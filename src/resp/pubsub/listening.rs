//! Tells the node's brokers whether this core needs messages, so that they do not wake a core without clients.
//!
//! A core with a client gets every message, whatever its subscriptions: a `SUBSCRIBE` may be unread in a socket, and
//! libraries such as redis-py publish without awaiting its confirmation. On a core that was skipped, a subscription is
//! confirmed only when every broker of the node knows that the core listens again.

use sunstar_base::CoreId;
use sunstar_pool::Part;
use sunstar_wire::pubsub::{Kind, Recipients, Request};

use super::state::PubSub;
use super::subscriptions::SUBSCRIBE_NAMES;
use super::waiter::{ResponseWaiter, SubscribeAck};
use crate::connection::{Connection, DeferredReply};
use crate::context::Context;
use crate::protocol::Verdict;

const NO_ROOM_ERROR: &str =
    "OOM subscriptions and their messages fill the core's pool: use fewer, or raise --memory";

/// How many messages a core without clients receives before it opts out, so that short connections cost few announcements.
const UNMATCHED_MESSAGES_MAX: usize = 16;

impl PubSub {
    /// Subscribes a connection that has no command in flight.
    pub(crate) fn subscribe<'a>(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        kind: Kind,
        names: impl Iterator<Item = &'a [u8]>,
    ) -> Verdict {
        if cx.pool.excess(Part::Pushed) > 0 {
            return state.fail(NO_ROOM_ERROR);
        }
        let start = state.replies.out.len();
        for name in names {
            self.add_subscription(state, kind, name, cx);
            state.write_ack(SUBSCRIBE_NAMES, kind, Some(name));
        }
        self.audience.share_changes(cx);
        if !self.listening.may_be_skipped || state.auth.login.is_none() {
            return Verdict::Done;
        }
        let confirmations = state.replies.out.split_off(start);
        let reply = DeferredReply { no_reply: true, ..state.begin_exclusive_command(cx.now) };
        self.listening.waiting_commands += 1;
        let ack = Box::new(SubscribeAck { reply, confirmations });
        self.announce_listening(cx, true, ResponseWaiter::SubscribeAck(ack));
        Verdict::InFlight
    }

    /// Replies to a `SUBSCRIBE` once all the node's Pub/Sub brokers know of it. Messages held meanwhile follow.
    pub(super) fn confirm_subscriptions(&mut self, cx: &mut Context, confirmation: &SubscribeAck) {
        self.listening.waiting_commands -= 1;
        self.listening.may_be_skipped = false;
        let state = cx.connections.get_mut(confirmation.reply.connection);
        if let Some(state) = state.filter(|it| !it.is_disconnected) {
            state.replies.out.extend_from_slice(&confirmation.confirmations);
        }
        cx.complete_deferred(&confirmation.reply, |_, _| {});
    }

    /// Asks for messages again, because a client has connected.
    pub(crate) fn resume_listening(&mut self, cx: &mut Context) {
        self.listening.unmatched_count = 0;
        if self.listening.has_opted_out {
            self.announce_listening(cx, true, ResponseWaiter::NoClient);
        }
    }

    /// Counts a message that had no subscriber on this core. After enough of them, a core without clients opts out.
    pub(super) fn count_unmatched_message(&mut self, cx: &mut Context) {
        let listening = &mut self.listening;
        let is_needed = cx.connections.client_count() > 0 || listening.waiting_commands > 0;
        if is_needed || listening.has_opted_out || cx.settings.core_count == 1 {
            return;
        }
        listening.unmatched_count += 1;
        if listening.unmatched_count >= UNMATCHED_MESSAGES_MAX {
            listening.may_be_skipped = true;
            self.announce_listening(cx, false, ResponseWaiter::NoClient);
        }
    }

    fn announce_listening(&mut self, cx: &mut Context, is_listening: bool, waiter: ResponseWaiter) {
        self.listening.has_opted_out = !is_listening;
        let batch = Request::SetListening(CoreId(cx.settings.core), is_listening).into();
        self.submit_to_broker(cx, Recipients::LocalNode, batch, waiter);
    }
}
