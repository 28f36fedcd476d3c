//! Leads the batches of the `merger` through their transactions, and answers their members.

use std::rc::Rc;

use sunstar_base::{Micros, Time};

use super::commit::{Commit, Entry, Need, News, SharedBatch, Whose};
use super::state::{EncodedMultiStep, Router};
use crate::connection::Connection;
use crate::context::Context;
use crate::node::Mode;
use crate::plan::{Step, Steps};
use crate::protocol::{Answered, Refusal};

/// A core's decisions are removed together, so often. Each by itself would cost its group a disk write.
const FORGET_PERIOD: Micros = Micros::from_millis(20);

/// A batch in flight. It goes on after its decision, to release its slots.
#[derive(Debug)]
struct Flight {
    commit: Commit,
    batch: SharedBatch,
    news: Rc<News>,
    /// Of its members, from its decision until its keys are free.
    needs: Vec<Need>,
    /// Its members have their outcomes.
    is_decided: bool,
}

impl Router {
    /// Answers those that are decided, and sends those that can go.
    pub(crate) fn send_merged(&mut self, cx: &mut Context) {
        for batch in self.merger.news.stalled.take() {
            self.merger.set_aside(&mut batch.borrow_mut());
        }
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
            let commit = Commit::begin(
                self.coordination.clone(),
                batch.take_call().expect("it is new"),
                (&slots, batch.home),
                (batch.method, batch.whose()),
                &mut steps,
            );
            drop(batch);
            let (requests, news) = (steps.into_requests(), self.merger.news.clone());
            let mut flight =
                Flight { commit, batch: shared, news, needs: Vec::new(), is_decided: false };
            flight.tell_merger();
            self.send_unawaited(cx, flight, requests);
        }
    }
}

impl Flight {
    /// Hands the members over with the transaction's outcome, unless they have left it.
    fn decide(&mut self, told: Answered) {
        if !std::mem::replace(&mut self.is_decided, true) {
            let batch = self.batch.take();
            self.needs.extend(batch.needs());
            self.news.decided.borrow_mut().push((batch, told));
        }
    }

    /// Takes up the members that have joined while the transaction was yielding.
    fn take_members(&mut self) {
        if let Some(call) = self.batch.borrow_mut().take_call() {
            self.commit.extend(call);
        }
    }

    /// Tells what the transaction's new phase means for other work on its keys.
    fn tell_merger(&mut self) {
        let is_stalled = self.commit.is_stalled();
        if is_stalled && self.batch.borrow().whose() == Whose::Several {
            // Some of the members may not need the group that is down.
            self.commit.give_up();
            self.decide(Err(Refusal::Unshared.into()));
        } else if is_stalled && !self.batch.borrow().is_aside {
            self.news.stalled.borrow_mut().push(self.batch.clone());
        }
        if is_stalled || self.commit.has_released() {
            self.news.released.borrow_mut().append(&mut self.needs);
        }
        let is_open = self.commit.is_yielding() && !self.batch.borrow().is_aside;
        self.batch.borrow_mut().entry = if is_open { Entry::Unbound } else { Entry::Nobody };
        self.news.has_opened.update(|it| it || is_open);
    }
}

impl EncodedMultiStep for Flight {
    fn take(&mut self, step: Step, outcome: Answered, steps: &mut Steps<'_>) {
        self.take_members();
        if let Some(told) = self.commit.take(step.slot, outcome, steps) {
            self.decide(told);
        }
        let pause = Micros(FORGET_PERIOD.0 - steps.now.0 % FORGET_PERIOD.0);
        if let Some(last) = steps.last_request().filter(|_| self.commit.is_forgetting()) {
            last.pause = pause;
        }
        self.tell_merger();
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        self.take_members();
        self.commit.review_outages(steps);
        self.tell_merger();
    }

    fn finish(&mut self, _: &mut Connection) {}
}
