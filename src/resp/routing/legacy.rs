//! At cluster version 4, a flush is first tried atomically. If it is too large (`commit/legacy.rs`), it goes slot by slot.

use super::atomic::AtomicJob;
use super::state::MultiStep;
use crate::connection::Connection;
use crate::plan::{ExecReply, Request, Step, Steps};
use crate::protocol::{CallResult, Failure, Refusal};

#[derive(Debug)]
pub(super) struct LegacyFlush<J> {
    /// The atomic flush; `None` once it was refused and has released its locks.
    atomic: Option<AtomicJob>,
    stepwise: J,
    /// The first steps of the flush that goes slot by slot.
    requests: Vec<Request>,
}

impl<J> LegacyFlush<J> {
    /// `stepwise` flushes slot by slot, and `requests` are its first steps.
    pub(super) const fn new(atomic: AtomicJob, stepwise: J, requests: Vec<Request>) -> Self {
        Self { atomic: Some(atomic), stepwise, requests }
    }
}

impl<J: MultiStep> MultiStep for LegacyFlush<J> {
    fn take(
        &mut self,
        step: Step,
        outcome: CallResult,
        steps: &mut Steps<'_>,
    ) -> Result<(), Failure> {
        let Some(atomic) = &mut self.atomic else {
            return self.stepwise.take(step, outcome, steps);
        };
        atomic.take(step, outcome, steps)?;
        if is_too_large(atomic) && steps.in_flight == 0 && steps.last_request().is_none() {
            self.atomic = None;
            for Request { step, call, reads, .. } in self.requests.drain(..) {
                steps.send(step, call, reads);
            }
        }
        Ok(())
    }

    fn check_invariants(&self) {
        self.atomic.iter().for_each(AtomicJob::check_invariants);
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        if let Some(atomic) = &mut self.atomic {
            atomic.review_outages(steps);
        }
    }

    fn has_reply(&self) -> bool {
        self.atomic.as_ref().is_some_and(|it| it.has_reply() && !is_too_large(it))
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        match &mut self.atomic {
            Some(atomic) => atomic.finish(state),
            None => self.stepwise.finish(state),
        }
    }
}

fn is_too_large(atomic: &AtomicJob) -> bool {
    matches!(atomic.outcome(), Some(Err(Failure::Refused(Refusal::TooLargeToCommit))))
}
