//! Leads the batches of the `merger` through their transactions, and answers their members.

use super::crossing::{Crossing, Told};
use super::merger::{Decided, Entry, SharedBatch};
use super::state::{EncodedMultiStep, Router};
use crate::connection::Connection;
use crate::context::Context;
use crate::node::Mode;
use crate::plan::{Step, Steps};

const LATE: &str = "TRYAGAIN earlier transactions on its keys take too long. Nothing was executed";

/// A batch in flight. It goes on after its decision, to release its slots.
#[derive(Debug)]
struct Flight {
    crossing: Crossing,
    batch: SharedBatch,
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
        for shared in self.merger.take_batches() {
            let mut batch = shared.borrow_mut();
            let (mut steps, slots) = (cx.steps(Mode::Plain, 0), batch.slots().collect::<Vec<_>>());
            let crossing = Crossing::begin(
                self.coordination.clone(),
                batch.take_call().expect("it is new"),
                (&slots, batch.home),
                batch.scripts(),
                &mut steps,
            );
            batch.entry = entry_of(&crossing);
            drop(batch);
            let (requests, decided) = (steps.into_requests(), self.merger.decided.clone());
            self.send_unawaited(cx, Flight { crossing, batch: shared, decided }, requests);
        }
    }
}

impl EncodedMultiStep for Flight {
    fn take(&mut self, step: Step, outcome: Told, steps: &mut Steps<'_>) {
        let mut batch = self.batch.borrow_mut();
        if let Some(call) = batch.take_call() {
            self.crossing.extend(call);
        }
        match self.crossing.take(step.slot, outcome, steps) {
            Some(told) => self.decided.borrow_mut().push((std::mem::take(&mut batch), told)),
            None => batch.entry = entry_of(&self.crossing),
        }
    }

    fn finish(&mut self, _: &mut Connection) {}
}

fn entry_of(crossing: &Crossing) -> Entry {
    if crossing.is_open() { Entry::Scripts } else { Entry::Nobody }
}
