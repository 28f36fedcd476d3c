//! Calls to the cluster's registry of scripts and libraries, which is part of slot 0.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_client::Reply;

use super::state::{MultiStepJob, Router};
use crate::connection::{Connection, ReplyShape};
use crate::context::Context;
use crate::plan::{AccessMode, ExecReply, Step, Steps};
use crate::protocol::{CallResult, EarlyExit, Failure, Refusal, StepResult, Verdict};

pub(crate) const REGISTRY_READ: &[u8] = b"REGISTRY_RO";
pub(crate) const REGISTRY_WRITE: &[u8] = b"REGISTRY";

#[derive(Debug)]
pub(crate) struct RegistryCall {
    /// Whether the script registry's response is the client's reply, instead of being stored in `Prefetch`.
    answers_client: bool,
    outcome: Option<CallResult>,
}

impl Router {
    /// Sends a call to the script registry, and answers the current command with its reply.
    pub(crate) fn pass_to_registry(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        words: &[&[u8]],
    ) -> Verdict {
        state.prefetch = None;
        self.call_registry(cx, state, words, true)
    }

    /// Asks the cluster's script registry for a string. Returns `EarlyExit::Wait` first, and the reply when the command
    /// is executed again.
    pub(crate) fn fetch_from_registry(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        words: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, EarlyExit> {
        if let Some(outcome) = state.prefetch.take().and_then(|prefetch| prefetch.outcome) {
            let Some(Reply::Bulk(bytes)) = Reply::read(&outcome?) else { return Ok(None) };
            return Ok(Some(bytes));
        }
        if state.accepts_access(AccessMode::Exclusive) {
            self.call_registry(cx, state, words, false);
        }
        Err(EarlyExit::Wait)
    }

    fn call_registry(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        words: &[&[u8]],
        answers_client: bool,
    ) -> Verdict {
        let job = RegistryCall { answers_client, outcome: None };
        self.begin_multi_step(cx, state, AccessMode::Exclusive, job, |steps| {
            let step = Step { slot: Slot::default(), tag: 0 };
            steps.send(step, call_of(words), words[0] == REGISTRY_READ);
        })
    }
}

impl MultiStepJob for RegistryCall {
    fn take(&mut self, _: Step, outcome: CallResult, _: &mut Steps<'_>) -> StepResult {
        let is_too_old = outcome.as_ref().is_err_and(Failure::is_unknown_call);
        self.outcome = Some(if is_too_old { Err(Refusal::NoRegistry.into()) } else { outcome });
        Ok(())
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        let outcome = self.outcome.take()?;
        if self.answers_client {
            return Some(state.outcome_to_reply(ReplyShape::Raw, outcome));
        }
        state.prefetch.get_or_insert_default().outcome = Some(outcome.map(|it| it.to_vec()));
        None
    }
}
