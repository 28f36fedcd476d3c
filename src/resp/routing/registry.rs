//! Calls to the cluster's registry of scripts and libraries, which is part of slot 0.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_client::Reply;

use super::state::{MultiStep, Router};
use crate::connection::{Connection, Shape};
use crate::context::Context;
use crate::plan::{ExecReply, Step, Steps, Way};
use crate::protocol::{Answered, Failure, Refusal, Unresolved, Verdict};

pub(crate) const READ: &[u8] = b"REGISTRY_RO";
pub(crate) const WRITE: &[u8] = b"REGISTRY";

#[derive(Debug)]
pub(crate) struct RegistryCall {
    /// Whether the outcome is the command's reply. Otherwise it is left in the connection's `Prefetch`.
    answers: bool,
    outcome: Option<Answered>,
}

impl Router {
    /// Has the registry answer the current command.
    pub(crate) fn pass_to_registry(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        words: &[&[u8]],
    ) -> Verdict {
        state.prefetch = None;
        self.call_registry(cx, state, words, true)
    }

    /// Asks the registry for a string. Returns `Unresolved::Wait` first, and the reply when the command is executed again.
    pub(crate) fn consult_registry(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        words: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, Unresolved> {
        if let Some(outcome) = state.prefetch.take().and_then(|prefetch| prefetch.outcome) {
            return Ok(if let Some(Reply::Bulk(bytes)) = Reply::read(&outcome?) {
                Some(bytes)
            } else {
                None
            });
        }
        if state.takes(Way::Exclusive) {
            self.call_registry(cx, state, words, false);
        }
        Err(Unresolved::Wait)
    }

    fn call_registry(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        words: &[&[u8]],
        answers: bool,
    ) -> Verdict {
        let job = RegistryCall { answers, outcome: None };
        self.begin_steps(cx, state, Way::Exclusive, job, |steps| {
            steps.send(Step { slot: Slot::default(), part: 0 }, call_of(words), words[0] == READ);
        })
    }
}

impl MultiStep for RegistryCall {
    fn take(&mut self, _: Step, outcome: Answered, _: &mut Steps<'_>) -> Result<(), Failure> {
        let is_too_old = outcome.as_ref().is_err_and(Failure::is_unknown_call);
        self.outcome = Some(if is_too_old { Err(Refusal::NoRegistry.into()) } else { outcome });
        Ok(())
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        let outcome = self.outcome.take()?;
        if self.answers {
            return Some(state.reply_to(Shape::Reply, outcome));
        }
        state.prefetch.get_or_insert_default().outcome = Some(outcome.map(|it| it.to_vec()));
        None
    }
}
