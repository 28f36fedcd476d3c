//! Tells the node's brokers which messages this core needs, so that the others do not wake it.
//!
//! A core begins by getting all messages. Once enough of them have found no receiver, it narrows its interest to its
//! subscriptions. A subscription beyond that is confirmed only when every broker of the node knows of it. An unsubscription
//! tells nobody, so clients that come and go on the same channels cost no messages.

use sunstar_base::CoreId;
use sunstar_wire::pubsub::{Audience, Interest, Kind, Request};

use super::state::PubSub;
use super::subscriptions::SUBSCRIBE;
use super::waiter::{Confirmation, Waiter};
use crate::connection::{Awaited, Connection};
use crate::context::Context;
use crate::protocol::Verdict;

/// The messages without a receiver after which a core narrows its interest. It waits for one more for each subscribed
/// name, since it must hash them all.
const MISSES_MIN: usize = 16;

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
            self.add(state, kind, name, cx.now);
            state.confirm(SUBSCRIBE, kind, Some(name));
            if state.auth.login.is_some() {
                let bit = Interest::bit_of(kind, name);
                self.listening.announced.insert(bit);
                is_known &= self.listening.known.contains(bit);
            }
        }
        if is_known {
            return Verdict::Done;
        }
        let (replies, interest) =
            (state.replies.out.split_off(start), self.listening.announced.clone());
        let awaited = Awaited { silent: true, ..state.begin_alone(cx.now) };
        self.listening.unconfirmed += 1;
        self.announce_interest(
            cx,
            Waiter::Subscription(Box::new(Confirmation { awaited, replies, interest })),
        );
        Verdict::Begun
    }

    /// Confirms subscriptions that all brokers know of now. Messages that came meanwhile follow the confirmation.
    pub(super) fn confirm(&mut self, cx: &mut Context, confirmation: &Confirmation) {
        self.listening.unconfirmed -= 1;
        self.listening.known.clone_from(&confirmation.interest);
        if let Some(state) =
            cx.connections.get_mut(confirmation.awaited.connection).filter(|it| !it.is_gone)
        {
            state.replies.out.extend_from_slice(&confirmation.replies);
        }
        cx.conclude(&confirmation.awaited, |_, _| {});
    }

    /// Counts a message that had no receiver on this core, and narrows the core's interest if that is due.
    pub(super) fn note_miss(&mut self, cx: &mut Context) {
        let listening = &mut self.listening;
        listening.misses += 1;
        let due = self.subscribers.iter().fold(MISSES_MIN, |sum, names| sum + names.len());
        if listening.misses < due || listening.unconfirmed > 0 || cx.settings.smp == 1 {
            return;
        }
        listening.misses = 0;
        let mut needed = Interest::NONE;
        for kind in Kind::ALL {
            for name in self.subscribers[kind as usize].keys() {
                needed.insert(Interest::bit_of(kind, name));
            }
        }
        if needed != listening.announced {
            (listening.known, listening.announced) = (needed.clone(), needed);
            self.announce_interest(cx, Waiter::Nobody);
        }
    }

    fn announce_interest(&mut self, cx: &mut Context, waiter: Waiter) {
        let batch = Request::Listen(CoreId(cx.settings.core), &self.listening.announced.0).into();
        self.submit_to_broker(cx, Audience::Node, batch, waiter);
    }
}
