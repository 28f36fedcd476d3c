//! Keeps large replies out of the log. A prepare result goes to the host, to every replica of the primary slot, and
//! back in the reply, all under locks. A trial run at the gateway instead reads each value once, before locking.

use super::host::{Buffer, Failure, Host, Method};
use super::{Coordinator, Phase, ReplyMode};
use crate::answer::REPLY_TOO_LARGE;

/// Prepare results count as large only above this multiple of the call's size, since many requests also add up.
const RESULT_TO_CALL_SIZE_RATIO: usize = 4;

impl<B: Buffer, E> Coordinator<B, E> {
    /// Returns whether the host must keep the trial run's state, either for the reply or to clean up a failing attempt.
    pub fn needs_rehearsal(&self) -> bool {
        self.strategy == Method::Rehearsed || matches!(self.phase, Phase::Failing(..))
    }

    /// Ends the attempt after a group has rejected a per-group step with `answer`.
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

    /// Ends the attempt so that the call gets a trial run at the gateway. Returns false if it must run in its primary slot.
    fn switch_to_trial_run(&mut self, host: &impl Host<B>) -> bool {
        let needs_primary = self.is_primary_fixed
            || self.params.is_woken
            || self.reply_mode == ReplyMode::ThroughLog;
        if self.delegates_scripts() {
            self.fall_back_to_slots();
        } else if self.params.is_multi_client {
            self.phase = Phase::Failing(Some(Failure::Unshared), self.transaction.home);
        } else if needs_primary || host.receipts_max().is_none() {
            return false;
        } else {
            (self.strategy, self.reply_mode) = (Method::Rehearsed, ReplyMode::TrialRun);
            self.phase = Phase::Failing(None, self.transaction.home);
        }
        true
    }

    /// Falls back to executing the call in the log, large replies included, because its trial run hit a limit. A log
    /// entry may have more memory available than a read or the host.
    pub(super) fn fall_back_to_log(&mut self) {
        (self.strategy, self.reply_mode) = (Method::Drafted, ReplyMode::ThroughLog);
        self.fall_back_to_slots();
    }
}
