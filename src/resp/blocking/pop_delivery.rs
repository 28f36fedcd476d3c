//! Delivers popped elements. A reply counts as delivered once all of it is written to the socket.
//!
//! A half-closed client looks like a disconnected one until something is written to it. So it is sent the reply's first
//! byte as a probe, and the rest a moment later. A disconnected client's host has reset the connection by then, and the
//! rest is never written.

use sunstar_base::{ConnectionId, Micros};

use super::state::PoppedElementDelivery;
use crate::connection::{Connection, LongReply, Pending, PopReply, SHORT_REPLY_BYTES_MAX};
use crate::context::{Context, Output};
use crate::protocol::{SharedBytes, write_encoded};

/// How long a TCP reset may take to arrive from a disconnected client.
const TCP_RESET_ARRIVAL_TIMEOUT: Micros = Micros::from_millis(100);

impl PoppedElementDelivery {
    /// Answers a blocking command with popped elements, which are pushed back if the client has disconnected.
    pub(super) fn deliver_popped_elements(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        popped: PopReply,
        pending: Pending,
    ) {
        let may_probe = state.input.has_ended && !state.blocking.has_sent_half_close_probe;
        if may_probe && !popped.push_back_calls().is_empty() {
            state.blocking.has_sent_half_close_probe = true;
            state.replies.out.push(b'*');
            cx.outbox.connections_to_flush.push(state.id);
            let due = cx.now + TCP_RESET_ARRIVAL_TIMEOUT;
            return self.half_close_probes.push_back((due, popped, pending));
        }
        deliver_popped(cx, state, popped, pending, 0);
    }

    /// Finishes the replies to half-closed clients that were sent one byte `TCP_RESET_ARRIVAL_TIMEOUT` ago, and did not reset.
    pub(crate) fn finish_half_close_probes(&mut self, cx: &mut Context) {
        let probes = &mut self.half_close_probes;
        while let Some((_, popped, pending)) = probes.pop_front_if(|it| it.0 <= cx.now) {
            let mut state =
                cx.connections.take_out(pending.connection).expect("it has a command in flight");
            deliver_popped(cx, &mut state, popped, pending, 1);
            cx.connections.put_back(state);
            cx.resume_connection(pending.connection);
        }
    }

    /// Pushes back the popped elements that were not written to a closed connection, last first.
    pub(crate) fn push_back_undelivered(&mut self, cx: &mut Context, connection: ConnectionId) {
        let probes = &mut self.half_close_probes;
        let probe = probes.iter().position(|it| it.2.connection == connection);
        let Some(state) = cx.connections.get_mut(connection) else { return };
        let mut undelivered = std::mem::take(&mut state.blocking.undelivered_pops);
        if let Some((_, popped, pending)) = probe.and_then(|at| probes.remove(at)) {
            state.complete(pending.reply_position, true, |_| {});
            undelivered.push_back((popped, pending));
        }
        for (popped, pending) in undelivered.into_iter().rev() {
            self.push_back_popped(cx, popped, pending);
        }
    }
}

/// Sends a reply with popped elements, and asks to be notified once it is written. `sent` bytes were already sent.
fn deliver_popped(
    cx: &mut Context,
    state: &mut Connection,
    popped: PopReply,
    pending: Pending,
    sent: usize,
) {
    if popped.reply.len() > SHORT_REPLY_BYTES_MAX {
        let mut reply = LongReply::from_resp3(popped.reply.clone().into(), state.replies.protocol);
        reply.bytes_already_sent = sent;
        state.complete_with_long_reply(pending.reply_position, false, reply);
    } else {
        let start = state.replies.out.len();
        state
            .complete(pending.reply_position, false, |writer| write_encoded(&popped.reply, writer));
        state.replies.out.drain(start..start + sent);
    }
    let bytes = std::mem::take(&mut state.replies.out);
    if state.replies.chunked_output.is_empty() {
        cx.stats.statistics.bytes_out += bytes.len() as u64;
        cx.stats.statistics.socket_writes += 1;
        cx.outbox.emit(Output::SendAndReportWritten { connection: state.id, bytes });
    } else {
        state.replies.chunked_output.push_bytes(SharedBytes::charged_as_long(bytes, &cx.pool));
        state.replies.chunked_output.notify_when_written();
    }
    state.blocking.undelivered_pops.push_back((popped, pending));
}

/// Lets the group forget a reply that has reached its client.
pub(crate) fn release_stored_pop_reply(cx: &mut Context, popped: &PopReply) {
    if popped.is_stored_in_group {
        cx.fire_and_forget(popped.wait.slot, &popped.wait.encode_block_subcommand("CANCEL"));
    }
}
