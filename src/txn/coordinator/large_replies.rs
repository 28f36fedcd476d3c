//! Keeps a cross-group transaction's large replies out of the Raft log. Normally they pass through the coordinator and
//! every replica of the slot that decides the commit, while keys are locked. Running the commands at the gateway first
//! (a rehearsal) instead reads each value once, before locking.

use super::LargeReplyStrategy::{Rehearsal, ThroughLog};
use super::host::{Buffer, Failure, Host, Method};
use super::{Coordinator, Phase};
use crate::answer::REPLY_TOO_LARGE;

/// The replies of the prepare phase count as large only if they exceed the command's size by this factor. Otherwise a
/// command with many keys would qualify just by its many small replies.
const LARGE_RESULT_SIZE_FACTOR: usize = 4;

impl<B: Buffer, E> Coordinator<B, E> {
    /// Returns whether the gateway must keep its tentative run of the transaction, to build the reply or to clean up.
    pub fn needs_rehearsal(&self) -> bool {
        self.planning_method == Method::Rehearsed || matches!(self.phase, Phase::Failing(..))
    }

    /// Ends the transaction attempt after a group has rejected, with `answer`, a per-group request.
    pub(super) fn on_group_request_rejected(&mut self, answer: &[u8], host: &impl Host<B>) {
        if answer != REPLY_TOO_LARGE || !self.switch_to_rehearsal(host) {
            self.retry_with_slot_prepare();
        }
    }

    /// Abandons this commit attempt if the participants' replies are too large to pass through the log of the slot that
    /// decides the transaction. Returns whether it did.
    pub(super) fn abort_if_replies_too_large(&mut self, host: &impl Host<B>) -> bool {
        let bytes: usize = self.prepare_results.values().map(|result| result.len()).sum();
        let beyond = bytes.saturating_sub(LARGE_RESULT_SIZE_FACTOR * self.call.size());
        host.receipts_max().is_some_and(|max| beyond > max) && self.switch_to_rehearsal(host)
    }

    /// Aborts the attempt in order to rerun the transaction at the gateway, on copies of its keys. Returns false if the
    /// transaction must run in its home slot.
    fn switch_to_rehearsal(&mut self, host: &impl Host<B>) -> bool {
        let needs_home = self.is_home_fixed
            || self.params.was_blocked
            || self.large_reply_strategy == ThroughLog;
        if self.sends_scripts_to_key_owners() {
            self.retry_with_slot_prepare();
        } else if self.params.is_multi_client {
            self.phase = Phase::Failing(Some(Failure::Unshared), self.transaction.home);
        } else if needs_home || host.receipts_max().is_none() {
            return false;
        } else {
            (self.planning_method, self.large_reply_strategy) = (Method::Rehearsed, Rehearsal);
            self.phase = Phase::Failing(None, self.transaction.home);
        }
        true
    }

    /// Runs the transaction through the Raft log despite its large replies, because running it at the gateway hit a
    /// limit. That may still succeed: applying an entry may be allowed more memory than a read or the gateway.
    pub(super) fn fall_back_to_run_in_log(&mut self) {
        (self.planning_method, self.large_reply_strategy) = (Method::Drafted, ThroughLog);
        self.retry_with_slot_prepare();
    }
}
