//! Commits the batches of transactions that `merger` forms, and answers each transaction's client.

use std::rc::Rc;

use sunstar_base::Micros;

use super::commit::{CommitDriver, CommitEvents, CommitRequest, JoinPolicy, Resource, SharedBatch};
use super::state::{MultiStepJob, Router};
use crate::context::Context;
use crate::node::RedisMode;
use crate::plan::{Step, Steps};
use crate::protocol::{CallResult, Refusal, StepResult};

/// How often a core deletes its commit decision records, in one batch. Individually, each would cost a disk write.
const DECISION_CLEANUP_PERIOD: Micros = Micros::from_millis(20);

/// The shared commit of a batch of transactions. It keeps running after its decision, to release its locks.
#[derive(Debug)]
struct BatchCommit {
    commit: CommitDriver,
    batch: SharedBatch,
    events: Rc<CommitEvents>,
    /// The keys and pipelines that the batch's transactions still lock; filled in once the commit is decided.
    locks: Vec<Resource>,
    /// Whether the commit's result has been reported for the batch's transactions.
    is_decided: bool,
}

impl Router {
    /// Answers the transactions of decided batches, and starts the batches that are ready.
    pub(crate) fn advance_commit_batches(&mut self, cx: &mut Context) {
        for batch in self.merger.events.stalled_batches.take() {
            self.merger.suspend(&mut batch.borrow_mut());
        }
        for (batch, outcome) in self.merger.events.decided_batches.take() {
            let is_committed = outcome.is_ok();
            let members = self.merger.finish_batch(cx, batch, outcome);
            // The statistics have counted the shared commit as one transaction, so add the batch's other transactions.
            let others = if is_committed { members.len() as u64 - 1 } else { 0 };
            self.coordination.update_totals(|it| it.committed += others);
            for (member, outcome) in members {
                self.handle_step(cx, member.job_id, member.step, outcome, member.pending);
            }
        }

        for shared in self.merger.take_batches(cx.now) {
            let mut batch = shared.borrow_mut();
            let (mut steps, slots) =
                (cx.new_steps(RedisMode::Plain, 0), batch.slots().collect::<Vec<_>>());
            let request = CommitRequest {
                call: batch.take_call().expect("it is new"),
                slots: &slots,
                primary_slot: batch.primary_slot,
                method: batch.commit_method,
                clients: batch.commit_clients(),
            };
            let commit = CommitDriver::begin(self.coordination.clone(), request, &mut steps);
            drop(batch);
            let (requests, events) = (steps.requests, self.merger.events.clone());
            let mut job =
                BatchCommit { commit, batch: shared, events, locks: Vec::new(), is_decided: false };
            job.report_progress();
            self.start_background_job(cx, job, requests);
        }
    }
}

impl BatchCommit {
    /// Passes the batch's transactions and the commit's outcome to the `CommitMerger`. Later calls do nothing.
    fn report_decision(&mut self, outcome: CallResult) {
        if !std::mem::replace(&mut self.is_decided, true) {
            let batch = self.batch.take();
            self.locks.extend(batch.resources());
            self.events.decided_batches.borrow_mut().push((batch, outcome));
        }
    }

    /// Adds the transactions that joined the batch while its commit had released its locks to retry.
    fn absorb_new_members(&mut self) {
        let mut batch = self.batch.borrow_mut();
        if let Some(call) = batch.take_call() {
            self.commit.replace_call(call, &batch.slots().collect::<Vec<_>>());
        }
    }

    /// Splits an overdue batch of unrelated transactions so that each retries alone, if it can still be aborted.
    fn maybe_split(&mut self, steps: &mut Steps<'_>) {
        if self.batch.borrow().delays_unrelated_txns(!self.commit.has_never_waited())
            && self.commit.maybe_abandon(steps)
        {
            self.report_decision(Err(Refusal::BatchFailed.into()));
            self.events.released_resources.borrow_mut().append(&mut self.locks);
        }
    }

    /// Reports the commit's progress, such as a stall or released locks, for other transactions that need its keys.
    fn report_progress(&mut self) {
        let is_stalled = self.commit.is_stalled();
        if is_stalled && self.batch.borrow().has_multiple_txns() {
            // Split the batch, because some of its transactions may not need the group that is down.
            self.commit.stop_retrying();
            self.report_decision(Err(Refusal::BatchFailed.into()));
        } else if is_stalled && !self.batch.borrow().is_suspended {
            self.events.stalled_batches.borrow_mut().push(self.batch.clone());
        }
        if is_stalled || self.commit.has_released_locks() {
            self.events.released_resources.borrow_mut().append(&mut self.locks);
        }
        let is_open = self.commit.is_about_to_retry() && !self.batch.borrow().is_suspended;
        self.batch.borrow_mut().join_policy =
            if is_open { JoinPolicy::CompatibleOnly } else { JoinPolicy::Closed };
        let is_delayed = self.batch.borrow_mut().pool_state.as_mut().is_some_and(|pool| {
            pool.has_restarted |= self.commit.is_about_to_retry();
            !self.commit.has_never_waited() && std::mem::take(&mut pool.counts_as_in_flight)
        });
        self.events.has_open_batch.update(|it| it || is_open || is_delayed);
    }
}

impl MultiStepJob for BatchCommit {
    fn take(&mut self, step: Step, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        self.absorb_new_members();
        if let Some(outcome) = self.commit.handle_outcome(step.slot, outcome, steps) {
            self.report_decision(outcome);
        }
        let pause = Micros(DECISION_CLEANUP_PERIOD.0 - steps.now.0 % DECISION_CLEANUP_PERIOD.0);
        if let Some(last) = steps.last_request().filter(|_| self.commit.is_cleaning_up()) {
            last.delay = pause;
        }
        self.maybe_split(steps);
        self.report_progress();
        Ok(())
    }

    fn check_invariants(&self) {
        self.commit.check_invariants();
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        self.absorb_new_members();
        self.commit.handle_outages(steps);
        self.maybe_split(steps);
        self.report_progress();
    }
}
