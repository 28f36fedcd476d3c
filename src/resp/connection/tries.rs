//! What becomes of a blocking command that has run without waiting.

use sunstar_commands::Id;

use super::state::Connection;
use super::wait_across::WaitPhase;
use crate::plan::ABORTED;
use crate::protocol::{Answered, Code, UNANSWERED};

/// The reply of a command that has timed out.
pub(crate) const NOTHING: &[u8] = b"*-1\r\n";

impl Connection {
    /// Notes the outcome of a blocking command's try. Returns whether that outcome is the command's reply.
    pub(crate) fn ends_wait(&mut self, outcome: Option<&Answered>) -> bool {
        let (called, phase) = (self.called(), self.waiting.across.as_ref().map(|it| it.phase));
        let prefetch = self.prefetch.get_or_insert_default();
        if let Some(popped) = &mut prefetch.popped {
            match outcome {
                Some(Ok(reply)) if **reply == *ABORTED => popped.reply = NOTHING.to_vec().into(),
                Some(Ok(reply)) => popped.reply = reply.clone(),
                Some(Err(failure)) if *failure == UNANSWERED => {}
                _ => prefetch.popped = None,
            }
        }
        if prefetch.popped.is_some() {
            return false;
        }
        let is_read = matches!(phase, Some(WaitPhase::Resolving | WaitPhase::Confirming));
        // Under `ONCE`, the null array is a timeout that is remembered.
        let may_go_on = called.id != Id::ONCE && phase != Some(WaitPhase::Concluding);
        // The error of a try that serves guests may be theirs.
        let is_serving = matches!(phase, Some(WaitPhase::Serving(_)));
        prefetch.outcome = match outcome {
            Some(Ok(reply))
                if is_read || **reply == *ABORTED || **reply == *NOTHING && may_go_on =>
            {
                Some(Ok(reply.to_vec()))
            }
            // The wait goes on only if the try changed nothing. A write that may have run is for the client to repeat.
            Some(Err(error))
                if error.is_outage()
                    || is_serving && error.code() != Code::Uncertain
                    || *error == UNANSWERED && (is_read || called.reads()) =>
            {
                Some(Err(error.clone()))
            }
            _ => None,
        };
        prefetch.is_answered = prefetch.outcome.is_none();
        prefetch.is_answered
    }
}
