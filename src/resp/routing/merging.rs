//! Leads the batches of the `merger` through their transactions, and answers their members.

use std::rc::Rc;

use sunstar_base::{Micros, Time};

use super::crossing::{Crossing, Told};
use super::merger::{Entry, Need, News, SharedBatch};
use super::state::{EncodedMultiStep, Router};
use crate::connection::Connection;
use crate::context::Context;
use crate::node::Mode;
use crate::plan::{Step, Steps};

/// A core's decisions are removed together, so often. Each by itself would cost its group a disk write.
const FORGET_PERIOD: Micros = Micros::from_millis(20);

/// A batch in flight. It goes on after its decision, to release its slots.
#[derive(Debug)]
struct Flight {
    crossing: Crossing,
    batch: SharedBatch,
    news: Rc<News>,
    /// Of its members, from its decision until its keys are free.
    needs: Vec<Need>,
}

impl Router {
    /// Answers those that are decided, and sends those that can go.
    pub(crate) fn send_merged(&mut self, cx: &mut Context) {
        for (batch, told) in self.merger.news.decided.take() {
            let is_committed = told.is_ok();
            let members = self.merger.end(
                batch,
                told,
                Time(cx.now.0.saturating_sub(cx.settings.patience.0 / 2)),
            );
            // The transaction has counted itself.
            let others = if is_committed { members.len() as u64 - 1 } else { 0 };
            self.coordination.count(|it| it.committed += others);
            for (member, outcome) in members {
                self.advance(cx, (member.number, member.step), outcome, member.pending);
            }
        }

        for shared in self.merger.take_batches() {
            let mut batch = shared.borrow_mut();
            let (mut steps, slots) = (cx.steps(Mode::Plain, 0), batch.slots().collect::<Vec<_>>());
            let crossing = Crossing::begin(
                self.coordination.clone(),
                batch.take_call().expect("it is new"),
                (&slots, batch.home),
                (batch.method, batch.whose()),
                &mut steps,
            );
            batch.entry = entry_of(&crossing);
            drop(batch);
            let (requests, news) = (steps.into_requests(), self.merger.news.clone());
            let flight = Flight { crossing, batch: shared, news, needs: Vec::new() };
            self.send_unawaited(cx, flight, requests);
        }
    }
}

impl EncodedMultiStep for Flight {
    fn take(&mut self, step: Step, outcome: Told, steps: &mut Steps<'_>) {
        let mut batch = self.batch.borrow_mut();
        if let Some(call) = batch.take_call() {
            self.crossing.extend(call);
        }
        if let Some(told) = self.crossing.take(step.slot, outcome, steps) {
            self.needs.extend(batch.needs());
            self.news.decided.borrow_mut().push((std::mem::take(&mut batch), told));
        }
        if self.crossing.has_released() {
            self.news.released.borrow_mut().append(&mut self.needs);
        }
        let pause = Micros(FORGET_PERIOD.0 - steps.now.0 % FORGET_PERIOD.0);
        if let Some(last) = steps.last_request().filter(|_| self.crossing.is_forgetting()) {
            last.pause = pause;
        }
        batch.entry = entry_of(&self.crossing);
        self.news.has_opened.update(|it| it || self.crossing.is_yielding());
    }

    fn finish(&mut self, _: &mut Connection) {}
}

fn entry_of(crossing: &Crossing) -> Entry {
    if crossing.is_yielding() { Entry::Unbound } else { Entry::Nobody }
}
