//! A plain flush happens at one moment. One that is too large for that (`fourth_version`) goes slot by slot instead.

use sunstar_wire::resp::Writer;

use super::atomic::Atomic;
use super::spread::work_everywhere;
use super::state::{EncodedMultiStep, Router};
use crate::connection::Connection;
use crate::context::Context;
use crate::plan::{ExecReply, Request, Step, Steps, Way};
use crate::protocol::{Answered, Args, Failure, Refusal, Verdict};

#[derive(Debug)]
struct Flushing<J> {
    /// `None` once it was refused and has released its slots.
    atomic: Option<Atomic>,
    stepwise: J,
    /// The first steps of that.
    requests: Vec<Request>,
}

impl Router {
    /// `stepwise` flushes slot by slot, and `ask` asks for its first steps.
    pub(crate) fn begin_flush(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        args: Args<'_>,
        stepwise: impl EncodedMultiStep + 'static,
        ask: impl FnOnce(&mut Steps<'_>),
    ) -> Verdict {
        if !self.is_atomic(state.mode()) {
            return self.begin_steps(cx, state, Way::Node, stepwise, ask);
        }
        let work = work_everywhere(state, args);
        let whole = self.plan(cx, state, work).expect("atomic work is not split");
        let (mut steps, mut later) =
            (cx.steps(state.mode(), 0), cx.steps(state.mode(), state.modes.database));
        ask(&mut later);
        let atomic = Some(Atomic::begin(self.coordination.clone(), whole, &mut steps));
        let job = Flushing { atomic, stepwise, requests: later.into_requests() };
        let command = state.called().container();
        self.send_requests(cx, state, (command, Way::Node), job, steps.into_requests())
    }
}

impl<J: EncodedMultiStep> EncodedMultiStep for Flushing<J> {
    fn take(&mut self, step: Step, outcome: Answered, steps: &mut Steps<'_>) {
        let Some(atomic) = &mut self.atomic else {
            return self.stepwise.take(step, outcome, steps);
        };
        atomic.take(step, outcome, steps);
        if is_too_large(atomic) && steps.in_flight == 0 && steps.last_request().is_none() {
            self.atomic = None;
            for Request { step, call, reads, .. } in self.requests.drain(..) {
                steps.send(step, call, reads);
            }
        }
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        if let Some(atomic) = &mut self.atomic {
            atomic.review_outages(steps);
        }
    }

    fn has_reply(&self) -> bool {
        self.atomic.as_ref().is_some_and(|it| it.has_reply() && !is_too_large(it))
    }

    fn finish(&mut self, state: &mut Connection) {
        match &mut self.atomic {
            Some(atomic) => atomic.finish(state),
            None => self.stepwise.finish(state),
        }
    }

    fn take_reply(&mut self) -> Option<ExecReply> {
        self.atomic.as_mut()?.take_reply()
    }

    fn answer(&self, writer: &mut Writer<'_>) {
        self.stepwise.answer(writer);
    }
}

fn is_too_large(atomic: &Atomic) -> bool {
    matches!(atomic.outcome(), Some(Err(Failure::Refused(Refusal::TooLargeToCommit))))
}
