//! Lets `DBSIZE`, `KEYS`, `SCAN` and `RANDOMKEY` wait for cross-group pipelines that are only partly applied.
//!
//! Each of their steps reads thousands of slots, and under load some of these are always locked. So a step first learns
//! which locks there are, and is then sent again to wait for those alone.

use std::collections::BTreeMap;

use sunstar_base::call::push_argument;
use sunstar_txn::{Answer, Step as Kind};

use super::state::MultiStepJob;
use crate::connection::Connection;
use crate::plan::{ExecReply, Step, Steps};
use crate::protocol::{CallResult, Failure, Rope, StepResult};

/// Wraps a keyspace scan, so that each of its reads waits for the key locks of earlier pipelines.
#[derive(Debug)]
pub(super) struct LockAwareScan<J> {
    job: J,
    /// Each read in flight, without the prefix that makes it wait for locks, kept for resending.
    in_flight: BTreeMap<Step, Rope>,
}

impl<J> LockAwareScan<J> {
    /// Wraps the scan `job`, and makes the first read that it has just queued wait for pipelines' key locks.
    pub(super) fn from_started_job(job: J, steps: &mut Steps<'_>) -> Self {
        let mut scan = Self { job, in_flight: BTreeMap::new() };
        scan.add_lock_waits(steps);
        scan
    }

    /// Wraps the scan `job`. Its first request, which `start` builds, is not sent until [`Self::send`].
    pub(super) fn new(job: J, mut steps: Steps<'_>, start: impl FnOnce(&mut Steps<'_>)) -> Self {
        start(&mut steps);
        Self { job, in_flight: steps.requests.into_iter().map(|it| (it.step, it.call)).collect() }
    }

    pub(super) fn send(&self, steps: &mut Steps<'_>) {
        for (&step, call) in &self.in_flight {
            steps.send(step, with_lock_wait(call, &[]), true);
        }
    }

    fn add_lock_waits(&mut self, steps: &mut Steps<'_>) {
        for request in &mut steps.requests {
            let wrapped = with_lock_wait(&request.call, &[]);
            self.in_flight.insert(request.step, std::mem::replace(&mut request.call, wrapped));
        }
    }
}

impl<J: MultiStepJob> MultiStepJob for LockAwareScan<J> {
    fn take(&mut self, step: Step, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        if let Some(Answer::Claims(nonces)) = outcome.as_deref().ok().and_then(Answer::read)
            && let Some(call) = self.in_flight.get(&step)
        {
            steps.send(step, with_lock_wait(call, nonces), true);
        } else if let Some(call) = self.in_flight.remove(&step)
            && outcome.as_ref().is_err_and(Failure::is_unknown_call)
        {
            // A group with an earlier cluster version has no pipeline locks to wait for.
            steps.send(step, call, true);
        } else {
            self.job.take(step, outcome, steps)?;
            self.add_lock_waits(steps);
        }
        Ok(())
    }

    fn has_reply(&self) -> bool {
        self.job.has_reply()
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        self.job.finish(state)
    }
}

/// Wraps `call` so that it waits for the locks with these `nonces`, or reports the current locks if `nonces` is empty.
fn with_lock_wait(call: &Rope, nonces: &[u8]) -> Rope {
    let mut past = Rope::from(Kind::Past.head());
    push_argument(past.tail(), nonces);
    past.append(call);
    past
}
