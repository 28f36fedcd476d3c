//! Handles the outcome of a non-blocking attempt at a blocking command.

use sunstar_commands::Id;

use super::cross_group_wait::WaitPhase;
use super::state::Connection;
use crate::plan::ABORTED_REPLY;
use crate::protocol::{CallResult, ErrorClass, Failure, UNANSWERED_WRITE_FAILURE};

pub(crate) const TIMEOUT_REPLY: &[u8] = b"*-1\r\n";

impl Connection {
    /// Records the outcome of a non-blocking attempt. Returns whether that outcome is the blocking command's reply.
    pub(crate) fn record_attempt(&mut self, outcome: Option<&CallResult>) -> bool {
        let (command, phase) =
            (self.command(), self.blocking.cross_group.as_ref().map(|it| it.phase));
        let prefetch = self.prefetched_data.get_or_insert_default();
        if let Some(popped) = &mut prefetch.blocking_pop_reply {
            match outcome {
                Some(Ok(reply)) if **reply == *ABORTED_REPLY => {
                    popped.reply = TIMEOUT_REPLY.to_vec().into();
                }
                Some(Ok(reply)) => popped.reply = reply.clone(),
                Some(Err(failure)) if *failure == UNANSWERED_WRITE_FAILURE => {}
                _ => prefetch.blocking_pop_reply = None,
            }
        }
        if prefetch.blocking_pop_reply.is_some() {
            return false;
        }
        let is_read =
            matches!(phase, Some(WaitPhase::ResolvingStreamIds | WaitPhase::ConfirmingEmpty));
        // A null reply normally means "keep waiting". With `ONCE` (exactly-once) it is a cached timeout, so it is final.
        let may_go_on = command.id != Id::ONCE && phase != Some(WaitPhase::FinalAttempt);
        // One transaction may pop for several blocked clients, so an error may stem from another client's command.
        let is_serving = matches!(phase, Some(WaitPhase::SharedPop(_)));
        let must_retry = |it: &[u8]| *it == *ABORTED_REPLY || *it == *TIMEOUT_REPLY && may_go_on;
        let had_no_effect = |error: &Failure| {
            error.is_outage()
                || is_serving && error.error_class() != ErrorClass::Uncertain
                || *error == UNANSWERED_WRITE_FAILURE && (is_read || command.is_read())
        };
        prefetch.outcome = match outcome {
            Some(Ok(reply)) if is_read || must_retry(reply) => Some(Ok(reply.to_vec())),
            // Keep the client blocked only if the failed attempt changed nothing. If it may have written, return the error.
            Some(Err(error)) if had_no_effect(error) => Some(Err(error.clone())),
            _ => None,
        };
        prefetch.is_command_answered = prefetch.outcome.is_none();
        prefetch.is_command_answered
    }
}
