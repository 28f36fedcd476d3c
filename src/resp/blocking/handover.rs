//! A reply that holds popped elements is the client's once its socket has taken all of it.
//!
//! A client that has closed only its sending half looks like one that has left, until something is written to it. So it is
//! sent the reply's first byte, and the rest a moment later. If it has left, its system has reset the connection by then,
//! and the rest is never written.

use sunstar_base::{ConnectionId, Micros};

use super::state::Blocking;
use crate::connection::{AT_ONCE_MAX, Connection, LongReply, Pending, Popped};
use crate::context::{Context, Output};
use crate::protocol::{Shared, write_encoded};

/// How long a TCP reset may take to arrive from a client that has left.
const PROBE_TIME: Micros = Micros::from_millis(100);

impl Blocking {
    /// Answers a blocking command with popped elements, which go back if the client turns out to have left.
    pub(super) fn hand_over(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        popped: Popped,
        pending: Pending,
    ) {
        if state.input.has_ended && !state.waiting.is_probed && !popped.pushes().is_empty() {
            state.waiting.is_probed = true;
            state.replies.out.push(b'*');
            cx.outbox.touched.push(state.id);
            return self.probes.push_back((cx.now + PROBE_TIME, popped, pending));
        }
        deliver(cx, state, popped, pending, 0);
    }

    /// Sends the rest of the replies whose time has come.
    pub(crate) fn end_probes(&mut self, cx: &mut Context) {
        while let Some((_, popped, pending)) = self.probes.pop_front_if(|it| it.0 <= cx.now) {
            let mut state =
                cx.connections.take_out(pending.connection).expect("it has a command in flight");
            deliver(cx, &mut state, popped, pending, 1);
            cx.connections.put_back(state);
            cx.proceed(pending.connection);
        }
    }

    /// Pushes back the popped elements that were not written to a closed connection, last first.
    pub(crate) fn give_back_unwritten(&mut self, cx: &mut Context, connection: ConnectionId) {
        let probe = self.probes.iter().position(|it| it.2.connection == connection);
        let Some(state) = cx.connections.get_mut(connection) else { return };
        let mut undelivered = std::mem::take(&mut state.waiting.undelivered);
        if let Some((_, popped, pending)) = probe.and_then(|at| self.probes.remove(at)) {
            state.settle(pending.place, true, |_| {});
            undelivered.push_back((popped, pending));
        }
        for (popped, pending) in undelivered.into_iter().rev() {
            self.give_back(cx, popped, pending);
        }
    }
}

/// Sends a reply with popped elements, and asks for a receipt. `sent`: how many of its bytes went ahead as a probe.
fn deliver(
    cx: &mut Context,
    state: &mut Connection,
    popped: Popped,
    pending: Pending,
    sent: usize,
) {
    if popped.reply.len() > AT_ONCE_MAX {
        let mut reply = LongReply::stored(popped.reply.clone().into(), state.replies.protocol);
        reply.sent_ahead = sent;
        state.settle_long(pending.place, false, reply);
    } else {
        let start = state.replies.out.len();
        state.settle(pending.place, false, |writer| write_encoded(&popped.reply, writer));
        state.replies.out.drain(start..start + sent);
    }
    let bytes = std::mem::take(&mut state.replies.out);
    if state.replies.withheld.is_empty() {
        cx.stats.statistics.bytes_out += bytes.len() as u64;
        cx.stats.statistics.sendings += 1;
        cx.outbox.emit(Output::Deliver { connection: state.id, bytes });
    } else {
        state.replies.withheld.push_bytes(Shared::charged(bytes, &cx.budget));
        state.replies.withheld.want_receipt();
    }
    state.waiting.undelivered.push_back((popped, pending));
}

/// Lets the group forget a reply that has reached its client.
pub(crate) fn release_record(cx: &mut Context, popped: &Popped) {
    if popped.is_kept {
        cx.send_unawaited(popped.wait.slot, &popped.wait.call("CANCEL"));
    }
}
