//! Leads the batches of the `merger` through their transactions, and answers their members.

use super::crossing::{Crossing, Told};
use super::merger::{Batch, Decided};
use super::state::{EncodedMultiStep, Router};
use crate::connection::Connection;
use crate::context::Context;
use crate::plan::{Step, Steps};

const LATE: &str = "TRYAGAIN earlier transactions on its keys take too long. Nothing was executed";

/// A batch in flight. It goes on after its decision, to release its slots.
#[derive(Debug)]
struct Flight {
    crossing: Crossing,
    batch: Batch,
    decided: Decided,
}

impl Router {
    /// Answers those that are decided, and sends those that can go.
    pub(crate) fn send_merged(&mut self, cx: &mut Context) {
        for (batch, told) in self.merger.decided.take() {
            let is_committed = told.is_ok();
            let members = self.merger.end(batch, told);
            // The transaction has counted itself.
            let others = if is_committed { members.len() as u64 - 1 } else { 0 };
            self.coordination.count(|it| it.committed += others);
            for (member, outcome) in members {
                self.advance(cx, (member.number, member.step), outcome, member.pending);
            }
        }
        for member in self.merger.take_late(cx.now, cx.settings.patience) {
            self.advance(cx, (member.number, member.step), Err(LATE.to_owned()), member.pending);
        }
        for batch in self.merger.take_batches() {
            let (mut steps, slots) = (cx.steps(0), batch.slots().collect::<Vec<_>>());
            let crossing = Crossing::begin(
                self.coordination.clone(),
                batch.call(),
                (&slots, batch.home),
                &mut steps,
            );
            let (requests, decided) = (steps.into_requests(), self.merger.decided.clone());
            self.send_unawaited(cx, Flight { crossing, batch, decided }, requests);
        }
    }
}

impl EncodedMultiStep for Flight {
    fn take(&mut self, step: Step, outcome: Told, steps: &mut Steps<'_>) {
        if let Some(told) = self.crossing.take(step.slot, outcome, steps) {
            self.decided.borrow_mut().push((std::mem::take(&mut self.batch), told));
        }
    }

    fn finish(&mut self, _: &mut Connection) {}
}
