//! `PUBLISH`, `SPUBLISH` and `PUBSUB`: commands that the Pub/Sub broker forwards to other gateways.

use sunstar_base::limits::VALUE_MAX;
use sunstar_wire::pubsub::{BATCH_BYTES_MAX, Batch, PubSubReply, Recipients, ToBroker};

use super::state::PubSub;
use super::waiter::{ReplyFormat, ResponseWaiter};
use crate::connection::{Connection, DeferredPublish, DeferredReply, IN_FLIGHT_COMMANDS_MAX};
use crate::context::{Context, Output};
use crate::node_wide::Broadcasts;
use crate::protocol::Verdict;

/// The maximum bytes of a core's short requests in flight at the broker, and of its long messages. Beyond that, further
/// commands of the kind wait.
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;

/// The approximate memory overhead of each submitted command, in bytes.
const COMMAND_OVERHEAD: usize = 512;
const CHANNEL_NAMES_TOO_LONG_ERROR: &str =
    "ERR the names of the channels exceed 6 MiB: use shorter or fewer";

impl PubSub {
    pub(super) fn submit_to_broker(
        &mut self,
        cx: &mut Context,
        recipients: Recipients,
        batch: Batch,
        waiter: ResponseWaiter,
    ) {
        let size = batch.size() + COMMAND_OVERHEAD;
        self.last_request_id += 1;
        self.in_flight_bytes[usize::from(waiter.awaits_long_message())] += size;
        self.in_flight_broker_requests.insert(self.last_request_id, (waiter, size));
        cx.outbox.emit(Output::PubSub(ToBroker::Submit(self.last_request_id, recipients, batch)));
    }

    /// Whether this core has so many bytes in flight at the broker that further long messages, or short
    /// requests, must wait.
    pub(crate) fn is_broker_backlog_full(&self, is_long: bool) -> bool {
        self.in_flight_bytes[usize::from(is_long)] > IN_FLIGHT_BYTES_MAX
    }

    /// Whether later pipelined commands may start before this `PUBLISH` of `bytes` is sent. Not if keyspace events are
    /// on or the client is a subscriber: those commands' events or replies could arrive before the message.
    pub(crate) fn may_defer_publish(&self, state: &Connection, bytes: usize) -> bool {
        let has_capacity = state.batch.deferred_publishes.len() < IN_FLIGHT_COMMANDS_MAX
            && !self.is_broker_backlog_full(false);
        let has_events = self.keyspace_events_config.has_class(b'K')
            || self.keyspace_events_config.has_class(b'E');
        state.batch.in_flight > 0
            && has_capacity
            && bytes <= VALUE_MAX
            && !has_events
            && state.subscriber.is_none()
    }

    pub(crate) fn publish_deferred(&mut self, cx: &mut Context, message: DeferredPublish) {
        let DeferredPublish { reply, recipients, batch } = message;
        let waiter = ResponseWaiter::ClientCommand(reply, ReplyFormat::Count);
        self.submit_to_broker(cx, recipients, batch, waiter);
    }

    /// Sends a batch to every gateway of the cluster, without waiting for responses.
    pub(crate) fn broadcast(&mut self, cx: &mut Context, batch: Batch) {
        self.submit_to_broker(cx, Recipients::Cluster, batch, ResponseWaiter::NoClient);
    }

    /// Sends `batch` to all gateways of the cluster. The latest broadcast to this node's cores waits for their responses.
    pub(crate) fn query_cluster_before_cores(
        &mut self,
        cx: &mut Context,
        broadcasts: &mut Broadcasts,
        batch: Batch,
    ) {
        let inquiry = broadcasts.unsent.pop_back().expect("the caller has asked");
        let waiter = ResponseWaiter::Broadcast(Box::new(inquiry));
        self.submit_to_broker(cx, Recipients::Cluster, batch, waiter);
    }

    /// Queries all gateways of the cluster, or only this node's for a cluster client, which sums up the nodes itself.
    pub(crate) fn query_gateways(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        batch: Batch,
        format: ReplyFormat,
    ) -> Verdict {
        let recipients =
            if state.mode().proxies() { Recipients::Cluster } else { Recipients::LocalNode };
        self.submit_command(cx, state, recipients, batch, format)
    }

    /// Queries the gateways for data that the current command needs. It is executed again once they have responded.
    pub(crate) fn query_gateways_then_rerun(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        batch: Batch,
    ) -> Verdict {
        let recipients =
            if state.mode().proxies() { Recipients::Cluster } else { Recipients::LocalNode };
        let waiter = ResponseWaiter::RerunCommand(state.begin_exclusive_command(cx.now));
        self.submit_to_broker(cx, recipients, batch, waiter);
        Verdict::Wait
    }

    pub(crate) fn submit_command(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        recipients: Recipients,
        batch: Batch,
        format: ReplyFormat,
    ) -> Verdict {
        let long_bytes = batch.long_message().map_or(0, |(.., message)| message.len());
        if batch.size() - long_bytes > BATCH_BYTES_MAX {
            return state.fail(CHANNEL_NAMES_TOO_LONG_ERROR);
        }
        let is_long = long_bytes > 0;
        if self.is_broker_backlog_full(is_long) {
            return cx.postpone_current_command(state);
        }
        state.batch.ends_with_long_message = is_long;
        let format = if is_long { ReplyFormat::LongMessageReceiverCount } else { format };
        let waiter = ResponseWaiter::ClientCommand(state.begin_exclusive_command(cx.now), format);
        self.submit_to_broker(cx, recipients, batch, waiter);
        Verdict::InFlight
    }

    pub(crate) fn complete_request(
        &mut self,
        cx: &mut Context,
        broadcasts: &mut Broadcasts,
        ticket: u64,
        answers: &[PubSubReply],
    ) {
        let (waiter, size) =
            self.in_flight_broker_requests.remove(&ticket).expect("an outcome comes once");
        let is_long = waiter.awaits_long_message();
        if self.is_broker_backlog_full(is_long) {
            cx.retry_postponed_commands();
        }
        self.in_flight_bytes[usize::from(is_long)] -= size;
        match waiter {
            ResponseWaiter::ClientCommand(awaited, format) => {
                cx.complete_deferred(&awaited, |_, writer| format.write(answers, writer));
            }
            ResponseWaiter::Broadcast(mut broadcast) => {
                broadcast.merged = answers.first().cloned();
                broadcasts.unsent.push_back(*broadcast);
            }
            ResponseWaiter::RerunCommand(DeferredReply { connection, reply_position, .. }) => {
                let Some(state) = cx.connections.get_mut(connection) else { return };
                let answer = answers.first().cloned().unwrap_or_default();
                state.prefetched_data.get_or_insert_default().pubsub_query_response = Some(answer);
                state.complete(reply_position, true, |_| {});
                cx.resume_connection(connection);
            }
            ResponseWaiter::SubscribeAck(ack) => self.confirm_subscriptions(cx, &ack),
            ResponseWaiter::NoClient => {}
        }
    }
}
