//! Takes the batches of the `merger` through their commits, and answers their members.

use std::rc::Rc;

use sunstar_base::Micros;

use super::commit::{BatchEvents, Commit, Entry, Need, SharedBatch};
use super::state::{MultiStep, Router};
use crate::context::Context;
use crate::node::Mode;
use crate::plan::{Step, Steps};
use crate::protocol::{Answered, Failure, Refusal};

/// How often a core removes the records of its decisions, all together. One by one, each would cost a disk write.
const FORGET_PERIOD: Micros = Micros::from_millis(20);

/// The commit of a batch. It goes on after its decision, to release its locks.
#[derive(Debug)]
struct BatchCommit {
    commit: Commit,
    batch: SharedBatch,
    events: Rc<BatchEvents>,
    /// The keys and pipelines of the batch's members, from the decision until the locks are released.
    needs: Vec<Need>,
    /// The batch's members have their outcomes.
    is_decided: bool,
}

impl Router {
    /// Answers the members of decided batches, and begins the batches that can go.
    pub(crate) fn send_merged(&mut self, cx: &mut Context) {
        for batch in self.merger.events.stalled.take() {
            self.merger.set_aside(&mut batch.borrow_mut());
        }
        for (batch, outcome) in self.merger.events.decided.take() {
            let is_committed = outcome.is_ok();
            let members = self.merger.end(cx, batch, outcome);
            // The commit has counted one transaction; each further member counts as another.
            let others = if is_committed { members.len() as u64 - 1 } else { 0 };
            self.coordination.count(|it| it.committed += others);
            for (member, outcome) in members {
                self.advance(cx, member.number, member.step, outcome, member.pending);
            }
        }

        for shared in self.merger.take_batches(cx.now) {
            let mut batch = shared.borrow_mut();
            let (mut steps, slots) = (cx.steps(Mode::Plain, 0), batch.slots().collect::<Vec<_>>());
            let commit = Commit::begin(
                self.coordination.clone(),
                batch.take_call().expect("it is new"),
                (&slots, batch.primary),
                (batch.method, batch.whose()),
                &mut steps,
            );
            drop(batch);
            let (requests, events) = (steps.requests, self.merger.events.clone());
            let mut job =
                BatchCommit { commit, batch: shared, events, needs: Vec::new(), is_decided: false };
            job.update_merger();
            self.send_unawaited(cx, job, requests);
        }
    }
}

impl BatchCommit {
    /// Hands the members back to the merger with the commit's outcome, unless that was done before.
    fn decide(&mut self, outcome: Answered) {
        if !std::mem::replace(&mut self.is_decided, true) {
            let batch = self.batch.take();
            self.needs.extend(batch.needs());
            self.events.decided.borrow_mut().push((batch, outcome));
        }
    }

    /// Takes up the members that have joined while the transaction was yielding.
    fn take_members(&mut self) {
        let mut batch = self.batch.borrow_mut();
        if let Some(call) = batch.take_call() {
            self.commit.extend(call, &batch.slots().collect::<Vec<_>>());
        }
    }

    /// Lets the strangers of a late batch go on by themselves, if it can still be kept from committing.
    fn maybe_split(&mut self, steps: &mut Steps<'_>) {
        if self.batch.borrow().holds_up_strangers(!self.commit.is_prompt())
            && self.commit.maybe_abandon(steps)
        {
            self.decide(Err(Refusal::Unshared.into()));
            self.events.released.borrow_mut().append(&mut self.needs);
        }
    }

    /// Reports to the merger what the commit's new phase means for other work on its keys.
    fn update_merger(&mut self) {
        let is_stalled = self.commit.is_stalled();
        if is_stalled && self.batch.borrow().is_shared() {
            // Some of the members may not need the group that is down.
            self.commit.give_up();
            self.decide(Err(Refusal::Unshared.into()));
        } else if is_stalled && !self.batch.borrow().is_aside {
            self.events.stalled.borrow_mut().push(self.batch.clone());
        }
        if is_stalled || self.commit.has_released() {
            self.events.released.borrow_mut().append(&mut self.needs);
        }
        let is_open = self.commit.is_yielding() && !self.batch.borrow().is_aside;
        self.batch.borrow_mut().entry = if is_open { Entry::Unbound } else { Entry::Nobody };
        let is_delayed = self.batch.borrow_mut().party.as_mut().is_some_and(|party| {
            party.has_yielded |= self.commit.is_yielding();
            !self.commit.is_prompt() && std::mem::take(&mut party.paces)
        });
        self.events.has_opened.update(|it| it || is_open || is_delayed);
    }
}

impl MultiStep for BatchCommit {
    fn take(
        &mut self,
        step: Step,
        outcome: Answered,
        steps: &mut Steps<'_>,
    ) -> Result<(), Failure> {
        self.take_members();
        if let Some(outcome) = self.commit.take(step.slot, outcome, steps) {
            self.decide(outcome);
        }
        let pause = Micros(FORGET_PERIOD.0 - steps.now.0 % FORGET_PERIOD.0);
        if let Some(last) = steps.last_request().filter(|_| self.commit.is_forgetting()) {
            last.pause = pause;
        }
        self.maybe_split(steps);
        self.update_merger();
        Ok(())
    }

    fn check_invariants(&self) {
        self.commit.check_invariants();
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        self.take_members();
        self.commit.review_outages(steps);
        self.maybe_split(steps);
        self.update_merger();
    }
}
