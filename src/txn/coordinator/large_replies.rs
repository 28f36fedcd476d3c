//! Keeps large replies out of the log. A prepare result goes to the host, to every replica of the primary slot, and
//! back in the reply, all under locks. A trial run at the gateway instead reads each value once, before locking.

use super::host::{Buffer, Failure, Host, Method};
use super::{Coordinator, Phase, ReplyMode};
use crate::answer::REPLY_TOO_LARGE;

/// Prepare results count as large only beyond this multiple of the command's own size, because a command with many keys
/// also has many small results.
const RESULT_TO_CALL_SIZE_RATIO: usize = 4;

impl<B: Buffer, E> Coordinator<B, E> {
    /// Returns whether the host must keep the state of its own run of the transaction, for the reply or for cleanup.
    pub fn needs_rehearsal(&self) -> bool {
        self.planning_method == Method::Rehearsed || matches!(self.phase, Phase::Failing(..))
    }

    /// Ends the transaction attempt after a group has rejected, with `answer`, a per-group request.
    pub(super) fn on_reject(&mut self, answer: &[u8], host: &impl Host<B>) {
        if answer != REPLY_TOO_LARGE || !self.switch_to_trial_run(host) {
            self.fall_back_to_slots();
        }
    }

    /// Ends the attempt if its prepare results are too large to send to the primary slot. Returns whether it did.
    pub(super) fn divert_large_replies(&mut self, host: &impl Host<B>) -> bool {
        let bytes: usize = self.prepare_results.values().map(|result| result.len()).sum();
        let beyond = bytes.saturating_sub(RESULT_TO_CALL_SIZE_RATIO * self.call.size());
        host.receipts_max().is_some_and(|max| beyond > max) && self.switch_to_trial_run(host)
    }

    /// Aborts the attempt in order to rerun the transaction at the gateway, on copies of its keys. Returns false if the
    /// transaction must run in its primary slot.
    fn switch_to_trial_run(&mut self, host: &impl Host<B>) -> bool {
        let needs_primary = self.is_primary_fixed
            || self.params.is_woken
            || self.reply_mode == ReplyMode::ThroughLog;
        if self.sends_whole_scripts() {
            self.fall_back_to_slots();
        } else if self.params.is_multi_client {
            self.phase = Phase::Failing(Some(Failure::Unshared), self.transaction.home);
        } else if needs_primary || host.receipts_max().is_none() {
            return false;
        } else {
            (self.planning_method, self.reply_mode) = (Method::Rehearsed, ReplyMode::TrialRun);
            self.phase = Phase::Failing(None, self.transaction.home);
        }
        true
    }

    /// Falls back to executing the call in the log, large replies included, because its trial run hit a limit. A log
    /// entry may have more memory available than a read or the host.
    pub(super) fn fall_back_to_log(&mut self) {
        (self.planning_method, self.reply_mode) = (Method::Drafted, ReplyMode::ThroughLog);
        self.fall_back_to_slots();
    }
}
