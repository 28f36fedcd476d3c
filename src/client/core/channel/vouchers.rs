//! Gets a voucher from a gateway's own node for the reads that it forwards, which saves the leader a round trip.
//!
//! ```text
//! staged ──request──▶ closed to further reads ──┬─ granted ─────────▶ sent with the voucher
//!                                               └─ refused, or late ─▶ sent without
//! ```
//!
//! Only the replica's own core knows its current term, so each voucher takes a request to that core. The reads still run
//! at the leader, so it does not matter how far the replica lags.

use sunstar_base::{Micros, Time};
use sunstar_wire::client::{RequestBuilder, Voucher};

use super::Channel;
use super::members::VoucherRequest;
use crate::core::shared::SharedState;

/// How long reads may always wait for a voucher. A leader waits as long for its fastest followers.
const WAIT_MIN: Micros = Micros::from_millis(2);

/// Reads for a distant leader wait for up to its round-trip time divided by this, because a voucher saves more there.
const WAIT_RTT_DIVISOR: u64 = 4;

/// How long reads go without vouchers after one was refused or late.
const REQUEST_PAUSE: Micros = Micros::from_millis(250);

impl Channel {
    /// Returns whether the first staged frame of reads must wait for a voucher, and requests one if that is due.
    pub(super) fn waits_for_voucher(&mut self, shared: &mut SharedState) -> bool {
        // A piece of a long reply needs no read index.
        let Some(first) = self.staged_reads.front().filter(|it| !it.is_piece()) else {
            return false;
        };
        if !first.precedes_voucher && !self.maybe_request_voucher(shared) {
            return false;
        }
        let Some(request) = self.voucher_request.filter(|it| shared.now < it.deadline) else {
            return false;
        };
        shared.schedule_wakeup(request.deadline);
        true
    }

    fn maybe_request_voucher(&mut self, shared: &mut SharedState) -> bool {
        let forwards = shared.session_owner.is_some_and(|owner| owner.node != self.target_node);
        let is_due = self.voucher_request.is_none() && shared.now >= self.next_voucher_at;
        if !forwards || !is_due || shared.voucher_requests.is_none() {
            return false;
        }
        let id = shared.next_request_id();
        let unsent = shared.voucher_requests.as_mut().expect("checked above");
        RequestBuilder::new().encode_read(id, self.group, unsent);
        let round_trip = shared.round_trip_time(self.target_node).unwrap_or(Micros(0));
        let deadline = shared.now + WAIT_MIN.max(Micros(round_trip.0 / WAIT_RTT_DIVISOR));
        self.voucher_request = Some(VoucherRequest { id, deadline });
        for staged in &mut self.staged_reads {
            staged.precedes_voucher = true;
        }
        true
    }

    /// Handles the local replica's answer to the request `id`.
    pub(crate) fn on_voucher(&mut self, id: u64, voucher: Option<Voucher>, now: Time) {
        let Some(request) = self.voucher_request.take_if(|it| it.id == id) else { return };
        if voucher.is_none() || now > request.deadline {
            self.next_voucher_at = now + REQUEST_PAUSE;
        }
        // Rule: a voucher covers only reads from before its request. A later read may follow a new leader's write.
        for staged in self.staged_reads.iter_mut().filter(|it| it.precedes_voucher) {
            staged.builder.set_voucher(voucher);
        }
    }
}
