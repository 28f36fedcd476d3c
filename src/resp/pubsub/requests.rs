//! `PUBLISH`, `SPUBLISH` and `PUBSUB`: commands that the broker takes to other gateways.

use sunstar_wire::pubsub::{Answer, Audience, BATCH_MAX, Batch, ToBroker};

use super::state::PubSub;
use super::waiter::{Format, Waiter};
use crate::connection::{Awaited, BURST_MAX, Connection, HeldMessage, SHORT_MAX};
use crate::context::{Context, Output};
use crate::node_wide::Inquiries;
use crate::protocol::Verdict;

/// The most bytes of commands that a core's clients may have with the broker. Beyond that, further commands wait.
const SUBMITTED_MAX: usize = 8 << 20;

/// What a submitted command costs besides its bytes, about.
const COMMAND_OVERHEAD: usize = 512;

const TOO_OLD: &str = "ERR Pub/Sub needs cluster version 3: finish the upgrade of all nodes";
const TOO_OLD_FOR_LONG: &str =
    "ERR a message above 1 MiB needs cluster version 4: finish the upgrade of all nodes";
const NAMES_TOO_LONG: &str = "ERR the names of the channels exceed 6 MiB: use shorter or fewer";

impl PubSub {
    pub(super) fn submit_to_broker(
        &mut self,
        cx: &mut Context,
        audience: Audience,
        batch: Batch,
        waiter: Waiter,
    ) {
        let size = batch.size() + COMMAND_OVERHEAD;
        self.tickets += 1;
        self.submitted.insert(self.tickets, (waiter, size));
        self.submitted_bytes += size;
        cx.outbox.emit(Output::PubSub(ToBroker::Submit(self.tickets, audience, batch)));
    }

    /// Whether the broker has so much from this core that further commands have to wait.
    pub(crate) const fn is_crowded(&self) -> bool {
        self.submitted_bytes > SUBMITTED_MAX
    }

    /// Whether a message of this size may wait for the end of its burst while later commands join. It may not if their
    /// keyspace events would overtake it, or if their replies would overtake it on its way to its own client.
    pub(crate) fn may_hold(&self, state: &Connection, bytes: usize) -> bool {
        let has_room = state.burst.messages.len() < BURST_MAX && !self.is_crowded();
        let has_events = self.notifications.has(b'K') || self.notifications.has(b'E');
        state.burst.in_flight > 0
            && has_room
            && bytes <= SHORT_MAX
            && !has_events
            && state.subscriber.is_none()
    }

    pub(crate) fn publish_held(&mut self, cx: &mut Context, message: HeldMessage) {
        let HeldMessage { awaited, audience, batch } = message;
        self.submit_to_broker(cx, audience, batch, Waiter::Command(awaited, Format::Receivers));
    }

    /// Has every gateway of the cluster serve a batch, and waits for none.
    pub(crate) fn broadcast(&mut self, cx: &mut Context, batch: Batch) {
        self.submit_to_broker(cx, Audience::Cluster, batch, Waiter::Nobody);
    }

    /// Has every gateway of the cluster serve a batch, before this node's cores get the inquiry that was just asked.
    pub(crate) fn query_first(
        &mut self,
        cx: &mut Context,
        inquiries: &mut Inquiries,
        batch: Batch,
    ) {
        let inquiry = inquiries.asked.pop_back().expect("the caller has asked");
        self.submit_to_broker(cx, Audience::Cluster, batch, Waiter::Inquiry(Box::new(inquiry)));
    }

    /// Asks all gateways of the cluster, or of this node for a cluster client, which asks every node and adds up.
    pub(crate) fn query(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        batch: Batch,
        format: Format,
    ) -> Verdict {
        let audience = if state.mode().forwards() { Audience::Cluster } else { Audience::Node };
        self.submit_command(cx, state, audience, batch, format)
    }

    /// Asks the gateways that [`Self::query`] would, for a command that is executed again once they have answered.
    pub(crate) fn prefetch(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        batch: Batch,
    ) -> Verdict {
        let audience = if state.mode().forwards() { Audience::Cluster } else { Audience::Node };
        let waiter = Waiter::Prefetch(state.begin_alone(cx.now));
        self.submit_to_broker(cx, audience, batch, waiter);
        Verdict::Wait
    }

    pub(crate) fn submit_command(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        audience: Audience,
        batch: Batch,
        format: Format,
    ) -> Verdict {
        let long_bytes = batch.long_message().map_or(0, |(.., message)| message.len());
        if batch.size() - long_bytes > BATCH_MAX {
            return state.fail(NAMES_TOO_LONG);
        }
        if self.is_crowded() {
            return cx.postpone(state);
        }
        let format = if long_bytes > 0 { Format::ReceiversOfLong } else { format };
        let waiter = Waiter::Command(state.begin_alone(cx.now), format);
        self.submit_to_broker(cx, audience, batch, waiter);
        Verdict::Begun
    }

    pub(crate) fn complete(
        &mut self,
        cx: &mut Context,
        inquiries: &mut Inquiries,
        ticket: u64,
        answers: Option<&[Answer]>,
    ) {
        let (waiter, size) = self.submitted.remove(&ticket).expect("an outcome comes once");
        if self.is_crowded() {
            cx.release_postponed();
        }
        self.submitted_bytes -= size;
        match waiter {
            Waiter::Command(awaited, format) => cx.conclude(&awaited, |_, writer| match answers {
                Some(answers) => format.write(answers, writer),
                None if matches!(format, Format::ReceiversOfLong) => writer.error(TOO_OLD_FOR_LONG),
                None => writer.error(TOO_OLD),
            }),
            Waiter::Inquiry(mut inquiry) => {
                inquiry.merged = answers.and_then(<[Answer]>::first).cloned();
                inquiries.asked.push_back(*inquiry);
            }
            Waiter::Prefetch(Awaited { connection, place, .. }) => {
                let Some(state) = cx.connections.get_mut(connection) else { return };
                let answer = answers.and_then(<[Answer]>::first).cloned().unwrap_or_default();
                state.prefetch.get_or_insert_default().answer = Some(answer);
                state.settle(place, true, |_| {});
                cx.proceed(connection);
            }
            Waiter::Subscription(confirmation) => self.confirm(cx, &confirmation),
            Waiter::Nobody => {}
        }
    }
}
