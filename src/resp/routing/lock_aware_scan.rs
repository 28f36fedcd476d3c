//! Lets `DBSIZE`, `KEYS`, `SCAN` and `RANDOMKEY` wait for cross-group pipelines that are only partly applied.
//!
//! Each of their steps reads thousands of slots, and under load some of these are always locked. So a step first learns
//! which locks there are, and is then sent again to wait for those alone.

use std::collections::BTreeMap;

use sunstar_base::call::push_argument;
use sunstar_txn::{Answer, Step as Kind};

use super::state::MultiStepJob;
use crate::connection::Connection;
use crate::plan::{ExecReply, StepId, Steps};
use crate::protocol::{CallResult, Rope, StepResult};

/// Wraps a keyspace scan, so that each of its reads waits for the key locks of earlier pipelines.
#[derive(Debug)]
pub(super) struct LockAwareScan<J> {
    job: J,
    /// Each read in flight, without the prefix that makes it wait for locks, kept for resending.
    in_flight: BTreeMap<StepId, Rope>,
}

impl<J> LockAwareScan<J> {
    /// Wraps a scan `job` whose first read is already queued, and makes that read wait for keys locked by pipelines.
    pub(super) fn wrap_started_scan(job: J, steps: &mut Steps<'_>) -> Self {
        let mut scan = Self { job, in_flight: BTreeMap::new() };
        scan.make_requests_wait_for_locks(steps);
        scan
    }

    /// Wraps the scan `job`. Its first requests, which are in `steps`, are not sent until [`Self::send_reads`].
    pub(super) fn new(job: J, steps: Steps<'_>) -> Self {
        let in_flight = steps.requests.into_iter().map(|it| (it.step_id, it.call)).collect();
        Self { job, in_flight }
    }

    pub(super) fn send_reads(&self, steps: &mut Steps<'_>) {
        for (&step, call) in &self.in_flight {
            steps.queue_call(step, wrap_to_wait_for_locks(call, &[]), true);
        }
    }

    fn make_requests_wait_for_locks(&mut self, steps: &mut Steps<'_>) {
        for request in &mut steps.requests {
            let wrapped = wrap_to_wait_for_locks(&request.call, &[]);
            self.in_flight.insert(request.step_id, std::mem::replace(&mut request.call, wrapped));
        }
    }
}

impl<J: MultiStepJob> MultiStepJob for LockAwareScan<J> {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        if let Some(Answer::Claims(nonces)) = outcome.as_deref().ok().and_then(Answer::read)
            && let Some(call) = self.in_flight.get(&step)
        {
            steps.queue_call(step, wrap_to_wait_for_locks(call, nonces), true);
        } else {
            self.in_flight.remove(&step);
            self.job.take(step, outcome, steps)?;
            self.make_requests_wait_for_locks(steps);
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

/// Prefixes the read `call` so that the group runs it only once the locks with the IDs `nonces` are released. If
/// `nonces` is empty, the group reports the locks that are currently held instead.
fn wrap_to_wait_for_locks(call: &Rope, nonces: &[u8]) -> Rope {
    let mut past = Rope::from(Kind::Past.head());
    push_argument(past.tail_buffer(), nonces);
    past.append(call);
    past
}
