//! At cluster version 4, a flush is first tried atomically. If it is too large (`commit/size_probes.rs`), it goes slot by slot.

use super::atomic::AtomicJob;
use super::state::MultiStepJob;
use crate::connection::Connection;
use crate::plan::{ExecReply, Request, Step, Steps};
use crate::protocol::{CallResult, Failure, Refusal, StepResult};

#[derive(Debug)]
pub(super) struct LegacyFlush<J> {
    /// The atomic flush; `None` once it was refused and has released its locks.
    atomic_job: Option<AtomicJob>,
    per_slot_job: J,
    /// The first requests of the slot-by-slot flush, sent only if the atomic flush is too large.
    first_steps: Vec<Request>,
}

impl<J> LegacyFlush<J> {
    /// Creates the job from an atomic flush, a fallback that flushes slot by slot, and the fallback's first steps.
    pub(super) const fn new(atomic: AtomicJob, per_slot_job: J, first_steps: Vec<Request>) -> Self {
        Self { atomic_job: Some(atomic), per_slot_job, first_steps }
    }
}

impl<J: MultiStepJob> MultiStepJob for LegacyFlush<J> {
    fn take(&mut self, step: Step, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let Some(atomic) = &mut self.atomic_job else {
            return self.per_slot_job.take(step, outcome, steps);
        };
        atomic.take(step, outcome, steps)?;
        if is_too_large(atomic) && steps.in_flight == 0 && steps.last_request().is_none() {
            self.atomic_job = None;
            for Request { step, call, is_read, .. } in self.first_steps.drain(..) {
                steps.send(step, call, is_read);
            }
        }
        Ok(())
    }

    fn check_invariants(&self) {
        self.atomic_job.iter().for_each(AtomicJob::check_invariants);
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        if let Some(atomic) = &mut self.atomic_job {
            atomic.review_outages(steps);
        }
    }

    fn has_reply(&self) -> bool {
        self.atomic_job.as_ref().is_some_and(|it| it.has_reply() && !is_too_large(it))
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        match &mut self.atomic_job {
            Some(atomic) => atomic.finish(state),
            None => self.per_slot_job.finish(state),
        }
    }
}

fn is_too_large(atomic: &AtomicJob) -> bool {
    matches!(atomic.outcome(), Some(Err(Failure::Refused(Refusal::TooLargeToCommit))))
}
