//! `DBSIZE`, `KEYS`, `RANDOMKEY` and `SCAN` as one call, while one group has all slots.
//!
//! If the group cannot answer in one step, it says *foreign*. That holds back the connection's later reads, so the walk
//! through the slots that follows is not overtaken.

use sunstar_base::Slot;
use sunstar_base::scope::Scope;
use sunstar_commands::Id;
use sunstar_txn::{Answer, Step as Kind};

use super::state::MultiStepJob;
use crate::connection::Connection;
use crate::context::{build_call, push_scope_and_name};
use crate::plan::{ExecReply, StepId, StepRequest, Steps};
use crate::protocol::{Args, BAD_REPLY, CallResult, SharedBytes, StepResult};

#[derive(Debug)]
pub(super) struct Glance {
    walk: Box<dyn MultiStepJob>,
    /// The first requests of `walk`, until the glance has its outcome.
    held_requests: Option<Vec<StepRequest>>,
    reply: Option<SharedBytes>,
}

impl Glance {
    /// Replaces the first requests of `walk`, which are in `steps`, by a glance at the command `args`.
    pub(super) fn begin(
        walk: Box<dyn MultiStepJob>,
        args: Args<'_>,
        steps: &mut Steps<'_>,
    ) -> Self {
        let (held_requests, mut head) =
            (Some(std::mem::take(&mut steps.requests)), Kind::Local.head());
        let scope = Scope { database: steps.database, is_across: true };
        push_scope_and_name(scope, Id::CALL_GLANCE.command(), &mut head);
        steps.queue_call(StepId { slot: Slot::default(), tag: 0 }, build_call(head, args), true);
        Self { walk, held_requests, reply: None }
    }
}

impl MultiStepJob for Glance {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let Some(requests) = self.held_requests.take() else {
            return self.walk.take(step, outcome, steps);
        };
        let bytes = outcome?;
        match Answer::read(&bytes) {
            Some(Answer::Committed(_, reply)) => self.reply = Some(bytes.slice_ref(reply)),
            Some(Answer::Foreign) => steps.requests.extend(requests),
            _ => return Err(BAD_REPLY),
        }
        Ok(())
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        self.walk.review_outages(steps);
    }

    fn check_invariants(&self) {
        self.walk.check_invariants();
    }

    fn has_reply(&self) -> bool {
        self.walk.has_reply()
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        let reply = self.reply.take().map(|reply| ExecReply::Reply(reply.into()));
        reply.or_else(|| self.walk.finish(state))
    }
}
