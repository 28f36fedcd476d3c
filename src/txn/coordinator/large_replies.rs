//! Keeps large replies out of the log. A receipt travels to the host, on to every replica of the primary slot, and back in the
//! reply, and all keys are locked meanwhile. A rehearsal reads each value once, before it takes any lock.

use super::host::{Buffer, Failure, Host, Method};
use super::{Coordinator, Phase, Replies};
use crate::answer::LARGE_REPLY;

/// Receipts up to this multiple of the call's size do not count as large: they come from many requests, and not from values.
const RECEIPT_BYTES_PER_CALL_BYTE: usize = 4;

impl<B: Buffer, E> Coordinator<B, E> {
    /// Whether the host must keep its rehearsal: for the reply, or until a failing attempt has released the scratch copies.
    pub fn needs_rehearsal(&self) -> bool {
        self.method == Method::Rehearsed || matches!(self.phase, Phase::Failing(..))
    }

    /// Ends the attempt after a group has refused a grouped step with this answer.
    pub(super) fn strayed(&mut self, answer: &[u8], host: &impl Host<B>) {
        if answer != LARGE_REPLY || !self.avoid_log(host) {
            self.fall_back_to_slots();
        }
    }

    /// Ends the attempt if its receipts are too large to be sent to the primary slot. Returns whether it has.
    pub(super) fn maybe_avoid_log(&mut self, host: &impl Host<B>) -> bool {
        let bytes: usize = self.receipts.values().map(|receipt| receipt.len()).sum();
        let beyond = bytes.saturating_sub(RECEIPT_BYTES_PER_CALL_BYTE * self.call.size());
        host.receipts_max().is_some_and(|max| beyond > max) && self.avoid_log(host)
    }

    /// Ends the attempt so that the call is rehearsed. Returns false if the call has to run in its primary slot.
    fn avoid_log(&mut self, host: &impl Host<B>) -> bool {
        let needs_primary = self.is_bound || self.terms.is_woken || self.replies == Replies::Logged;
        if self.delegates() {
            self.fall_back_to_slots();
        } else if self.terms.is_shared {
            self.phase = Phase::Failing(Some(Failure::Unshared), self.transaction.home);
        } else if needs_primary || host.receipts_max().is_none() {
            return false;
        } else {
            (self.method, self.replies) = (Method::Rehearsed, Replies::Rehearsed);
            self.phase = Phase::Failing(None, self.transaction.home);
        }
        true
    }

    /// Ends the attempt of a call that is rehearsed only for its size, and has met a limit. Entries may have the memory that
    /// reads or the host lack.
    pub(super) fn return_to_log(&mut self) {
        (self.method, self.replies) = (Method::Drafted, Replies::Logged);
        self.fall_back_to_slots();
    }
}
