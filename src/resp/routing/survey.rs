//! Lets `DBSIZE`, `KEYS`, `SCAN` and `RANDOMKEY` see the commands of pipelines that have begun to take effect.
//!
//! Each of their steps reads thousands of slots, and under load some of these are always locked. So a step first learns
//! which locks there are, and is then sent again to wait for those alone.

use sunstar_base::Slot;
use sunstar_base::call::push_argument;
use sunstar_txn::{Answer, Step as Kind};

use super::state::MultiStep;
use crate::connection::Connection;
use crate::plan::{ExecReply, Step, Steps};
use crate::protocol::{Answered, Failure, Rope};

/// Wraps a command that has one read in flight at a time, so that each read waits for earlier locked batches.
#[derive(Debug)]
pub(super) struct Survey<J> {
    job: J,
    /// The call of the step in flight, as the command has made it.
    call: Rope,
}

impl<J> Survey<J> {
    /// Takes over the first step that `job` has just asked for.
    pub(super) fn around(job: J, steps: &mut Steps<'_>) -> Self {
        let mut survey = Self { job, call: Rope::default() };
        survey.wrap(steps);
        survey
    }

    /// A survey that begins at slot 0. Its first step, which `ask` asks for, waits for [`Self::send`].
    pub(super) fn new(job: J, mut steps: Steps<'_>, ask: impl FnOnce(&mut Steps<'_>)) -> Self {
        ask(&mut steps);
        Self { job, call: steps.requests.pop().expect("all slots are served").call }
    }

    pub(super) fn send(&self, steps: &mut Steps<'_>) {
        steps.send(Step { slot: Slot::default(), part: 0 }, self.past(&[]), true);
    }

    fn wrap(&mut self, steps: &mut Steps<'_>) {
        if let Some(request) = steps.last_request() {
            self.call = std::mem::take(&mut request.call);
            request.call = self.past(&[]);
        }
    }

    fn past(&self, nonces: &[u8]) -> Rope {
        let mut call = Rope::from(Kind::Past.head());
        push_argument(call.end(), nonces);
        call.append(&self.call);
        call
    }
}

impl<J: MultiStep> MultiStep for Survey<J> {
    fn take(
        &mut self,
        step: Step,
        outcome: Answered,
        steps: &mut Steps<'_>,
    ) -> Result<(), Failure> {
        if let Some(Answer::Claims(nonces)) = outcome.as_deref().ok().and_then(Answer::read) {
            steps.send(step, self.past(nonces), true);
        } else if outcome.as_ref().is_err_and(Failure::is_unknown_call) && !self.call.is_empty() {
            // A group of an earlier cluster version has no locked batches.
            steps.send(step, std::mem::take(&mut self.call), true);
        } else {
            self.job.take(step, outcome, steps)?;
            self.wrap(steps);
        }
        Ok(())
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        self.job.finish(state)
    }
}
