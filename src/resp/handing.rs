//! A reply that holds popped elements is the client's once its socket has taken all of it.
//!
//! A client that has closed only its sending half looks like one that has left, until something is written to it. So it is
//! sent the reply's first byte, and the rest a moment later. If it has left, its system has reset the connection by then,
//! and the rest is never written.

use std::collections::VecDeque;

use sunstar_base::{ConnectionId, Micros, Time};

use super::answers::{Pending, write_encoded};
use super::connection::Connection;
use super::gateway::{Gateway, Output};
use super::returns::Parcel;

/// How long a reset may take to arrive.
const PROBE_TIME: Micros = Micros::from_millis(100);

/// Replies of which one byte is sent, each with the time for the rest; earliest first.
pub(super) type Probes = VecDeque<(Time, Parcel, Pending)>;

impl Gateway {
    /// Answers a blocking command with a reply that may have to be undone.
    pub(super) fn hand_over(&mut self, state: &mut Connection, parcel: Parcel, pending: Pending) {
        if state.has_ended && !state.is_probed && !parcel.pushes().is_empty() {
            state.is_probed = true;
            state.out.push(b'*');
            self.touched.push(state.id);
            return self.probes.push_back((self.now + PROBE_TIME, parcel, pending));
        }
        self.deliver_parcel(state, (parcel, pending), 0);
    }

    /// Sends the rest of the replies whose time has come.
    pub(super) fn end_probes(&mut self) {
        while let Some((_, parcel, pending)) = self.probes.pop_front_if(|it| it.0 <= self.now) {
            let mut state =
                self.connections.take_out(pending.connection).expect("it has a command under way");
            self.deliver_parcel(&mut state, (parcel, pending), 1);
            self.connections.put_back(state);
            self.go_on(pending.connection);
        }
    }

    /// `sent`: bytes of the reply that have gone ahead.
    fn deliver_parcel(
        &mut self,
        state: &mut Connection,
        (parcel, pending): (Parcel, Pending),
        sent: usize,
    ) {
        let start = state.out.len();
        state.settle(pending.place, false, |writer| write_encoded(&parcel.reply, writer));
        state.out.drain(start..start + sent);
        let bytes = std::mem::take(&mut state.out);
        self.books.statistics.bytes_out += bytes.len() as u64;
        self.books.statistics.sendings += 1;
        self.outputs.push_back(Output::Deliver { connection: state.id, bytes });
        state.parcels.push_back((parcel, pending));
    }

    /// A client's socket has taken the last byte of the oldest [`Output::Deliver`], or may have.
    pub fn written(&mut self, connection: ConnectionId) {
        let state = self.connections.get_mut(connection);
        if let Some((parcel, _)) = state.and_then(|it| it.parcels.pop_front()) {
            self.release_record(&parcel);
        }
    }

    /// Lets the group forget a reply that has reached its client.
    pub(super) fn release_record(&mut self, parcel: &Parcel) {
        if parcel.is_kept {
            self.send_unawaited(parcel.wait.slot, &parcel.wait.call("CANCEL"));
        }
    }

    /// A connection is gone: puts back what was not written, last first.
    pub(super) fn give_back_unwritten(&mut self, connection: ConnectionId) {
        let probe = self.probes.iter().position(|it| it.2.connection == connection);
        let Some(state) = self.connections.get_mut(connection) else { return };
        let mut parcels = std::mem::take(&mut state.parcels);
        if let Some((_, parcel, pending)) = probe.and_then(|at| self.probes.remove(at)) {
            state.settle(pending.place, true, |_| {});
            parcels.push_back((parcel, pending));
        }
        for (parcel, pending) in parcels.into_iter().rev() {
            self.give_back(parcel, pending);
        }
    }
}
