//! Handles the outcome of a non-blocking attempt at a blocking command.

use sunstar_commands::Id;

use super::cross_group_wait::WaitPhase;
use super::state::Connection;
use crate::plan::ABORTED;
use crate::protocol::{CallResult, ErrorClass, UNANSWERED_WRITE};

pub(crate) const TIMEOUT_REPLY: &[u8] = b"*-1\r\n";

impl Connection {
    /// Records the outcome of a non-blocking attempt. Returns whether that outcome is the blocking command's reply.
    pub(crate) fn record_attempt(&mut self, outcome: Option<&CallResult>) -> bool {
        let (command, phase) =
            (self.command(), self.blocking.cross_group.as_ref().map(|it| it.phase));
        let prefetch = self.prefetch.get_or_insert_default();
        if let Some(popped) = &mut prefetch.pop_reply {
            match outcome {
                Some(Ok(reply)) if **reply == *ABORTED => {
                    popped.reply = TIMEOUT_REPLY.to_vec().into();
                }
                Some(Ok(reply)) => popped.reply = reply.clone(),
                Some(Err(failure)) if *failure == UNANSWERED_WRITE => {}
                _ => prefetch.pop_reply = None,
            }
        }
        if prefetch.pop_reply.is_some() {
            return false;
        }
        let is_read =
            matches!(phase, Some(WaitPhase::ResolvingStreamIds | WaitPhase::ConfirmingEmpty));
        // Under the exactly-once wrapper `ONCE`, a null array is a stored timeout reply, so it ends the wait.
        let may_go_on = command.id != Id::ONCE && phase != Some(WaitPhase::FinalAttempt);
        // If the attempt also pops for other blocked clients, its error may belong to one of them.
        let is_serving = matches!(phase, Some(WaitPhase::SharedPop(_)));
        prefetch.outcome = match outcome {
            Some(Ok(reply))
                if is_read || **reply == *ABORTED || **reply == *TIMEOUT_REPLY && may_go_on =>
            {
                Some(Ok(reply.to_vec()))
            }
            // The wait continues only if the attempt changed nothing. If a write may have run, only the client can
            // retry it.
            Some(Err(error))
                if error.is_outage()
                    || is_serving && error.code() != ErrorClass::Uncertain
                    || *error == UNANSWERED_WRITE && (is_read || command.is_read()) =>
            {
                Some(Err(error.clone()))
            }
            _ => None,
        };
        prefetch.is_answered = prefetch.outcome.is_none();
        prefetch.is_answered
    }
}
