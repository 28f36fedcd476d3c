//! Calls to the cluster's registry of scripts and libraries, which is part of slot 0.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_client::Reply;

use super::state::{MultiStepJob, Router};
use crate::connection::{Connection, ReplyShape};
use crate::context::Context;
use crate::plan::{AccessMode, ExecReply, StepId, Steps};
use crate::protocol::{CallResult, EarlyExit, StepResult, Verdict};

pub(crate) const REGISTRY_READ_COMMAND: &[u8] = b"REGISTRY_RO";
pub(crate) const REGISTRY_WRITE_COMMAND: &[u8] = b"REGISTRY";

#[derive(Debug)]
pub(crate) struct ScriptRegistryRequest {
    /// Whether the script registry's response goes to the client. Otherwise it is kept in `Prefetch` for the command.
    relays_reply_to_client: bool,
    outcome: Option<CallResult>,
}

impl Router {
    /// Sends a call to the script registry, and answers the current command with its reply.
    pub(crate) fn forward_to_script_registry(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        words: &[&[u8]],
    ) -> Verdict {
        state.prefetched_data = None;
        self.call_script_registry(cx, state, words, true)
    }

    /// Fetches a string from the cluster-wide store of scripts and functions. The first call sends the request and
    /// returns `EarlyExit::Wait`; the client's command is then rerun, and that call returns the reply.
    pub(crate) fn query_script_registry(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        words: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, EarlyExit> {
        if let Some(outcome) = state.prefetched_data.take().and_then(|prefetch| prefetch.outcome) {
            let Some(Reply::Bulk(bytes)) = Reply::read(&outcome?) else { return Ok(None) };
            return Ok(Some(bytes));
        }
        if state.can_start_command_with(AccessMode::Exclusive) {
            self.call_script_registry(cx, state, words, false);
        }
        Err(EarlyExit::Wait)
    }

    fn call_script_registry(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        words: &[&[u8]],
        relays_reply_to_client: bool,
    ) -> Verdict {
        let job = ScriptRegistryRequest { relays_reply_to_client, outcome: None };
        self.begin_multi_step_command(cx, state, AccessMode::Exclusive, job, |steps| {
            let step = StepId { slot: Slot::default(), tag: 0 };
            steps.queue_call(step, call_of(words), words[0] == REGISTRY_READ_COMMAND);
        })
    }
}

impl MultiStepJob for ScriptRegistryRequest {
    fn take(&mut self, _: StepId, outcome: CallResult, _: &mut Steps<'_>) -> StepResult {
        self.outcome = Some(outcome);
        Ok(())
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        let outcome = self.outcome.take()?;
        if self.relays_reply_to_client {
            return Some(state.outcome_to_reply(ReplyShape::Raw, outcome));
        }
        state.prefetched_data.get_or_insert_default().outcome = Some(outcome.map(|it| it.to_vec()));
        None
    }
}
