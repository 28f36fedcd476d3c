//! `FLUSHALL` and `FLUSHDB` at cluster version 4: tries one atomic transaction first, and flushes slot by slot if that
//! is too large (`commit/size_probes.rs`).

use super::atomic::AtomicCommandJob;
use super::state::MultiStepJob;
use crate::connection::Connection;
use crate::plan::{ExecReply, StepId, StepRequest, Steps};
use crate::protocol::{CallResult, StepResult};

#[derive(Debug)]
pub(super) struct LegacyFlush<J> {
    /// The job that tries to flush all slots atomically; `None` once it was refused and has released its locks.
    atomic_flush_job: Option<AtomicCommandJob>,
    per_slot_job: J,
    /// The first requests of the slot-by-slot flush, sent only if the atomic flush is too large.
    first_fallback_steps: Vec<StepRequest>,
}

impl<J> LegacyFlush<J> {
    /// Creates a job that tries `atomic` first. If that is too large, it runs `per_slot_job`, from `first_fallback_steps` on.
    pub(super) const fn new(
        atomic: AtomicCommandJob,
        per_slot_job: J,
        first_fallback_steps: Vec<StepRequest>,
    ) -> Self {
        Self { atomic_flush_job: Some(atomic), per_slot_job, first_fallback_steps }
    }
}

impl<J: MultiStepJob> MultiStepJob for LegacyFlush<J> {
    fn take(&mut self, call_id: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let Some(atomic) = &mut self.atomic_flush_job else {
            return self.per_slot_job.take(call_id, outcome, steps);
        };
        atomic.take(call_id, outcome, steps)?;
        let is_refused = atomic.is_too_large_to_commit();
        if is_refused && steps.in_flight_count == 0 && steps.last_queued_request().is_none() {
            self.atomic_flush_job = None;
            for request in self.first_fallback_steps.drain(..) {
                steps.queue_call(request.step_id, request.call, request.is_read);
            }
        }
        Ok(())
    }

    fn check_invariants(&self) {
        self.atomic_flush_job.iter().for_each(AtomicCommandJob::check_invariants);
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        if let Some(atomic) = &mut self.atomic_flush_job {
            atomic.review_outages(steps);
        }
    }

    fn has_reply(&self) -> bool {
        let atomic = self.atomic_flush_job.as_ref();
        atomic.is_some_and(|it| it.has_reply() && !it.is_too_large_to_commit())
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        match &mut self.atomic_flush_job {
            Some(atomic) => atomic.finish(state),
            None => self.per_slot_job.finish(state),
        }
    }
}
