//! Commits the batches of transactions that `merger` forms, and answers each transaction's client.

use std::rc::Rc;

use sunstar_base::Micros;
use sunstar_wire::retries::Timeout;

use super::commit::{
    BatchAdmission, CommitDriver, CommitProgressEvents, CommitRequest, DistantNodes, KeyOrPipeline,
    TxnBatchHandle,
};
use super::state::{MultiStepJob, Router};
use crate::context::Context;
use crate::node::RedisMode;
use crate::plan::{StepId, Steps};
use crate::protocol::{CallResult, Refusal, StepResult};

/// How often a core deletes its commit decision records, in one batch. Individually, each would cost a disk write.
const DECISION_CLEANUP_PERIOD: Micros = Micros::from_millis(20);

/// One two-phase commit for a batch of transactions. It lives on after the outcome is known, to release its locks.
#[derive(Debug)]
struct BatchCommit {
    driver: CommitDriver,
    batch: TxnBatchHandle,
    commit_events: Rc<CommitProgressEvents>,
    /// The keys and pipelines that the batch's transactions still lock; filled in once the commit is decided.
    locks: Vec<KeyOrPipeline>,
    /// Whether the commit's result has been reported for the batch's transactions.
    is_decided: bool,
}

impl Router {
    /// Answers the transactions of decided batches, and starts the batches that are ready.
    pub(crate) fn advance_commit_batches(&mut self, cx: &mut Context) {
        for batch in self.commit_batcher.commit_events.stalled_batches.take() {
            self.commit_batcher.suspend(&mut batch.borrow_mut());
        }
        for (batch, outcome) in self.commit_batcher.commit_events.decided_batches.take() {
            let is_committed = outcome.is_ok();
            let members = self.commit_batcher.finish_batch(cx, batch, outcome);
            // The statistics have counted the shared commit as one transaction, so add the batch's other transactions.
            let others = if is_committed { members.len() as u64 - 1 } else { 0 };
            self.txn_context.update_cross_group_totals(|it| it.committed += others);
            for (member, outcome) in members {
                let pending = member.pending_command;
                self.handle_step(cx, member.job_id, member.step_id, outcome, pending);
            }
        }

        for shared in self.commit_batcher.take_batches(cx.now) {
            self.txn_context.distant_nodes.replace(DistantNodes::of(cx));
            let mut batch = shared.borrow_mut();
            let (mut steps, slots) =
                (cx.new_steps(RedisMode::Plain, 0), batch.slots().collect::<Vec<_>>());
            let request = CommitRequest {
                encoded_txn: batch.take_request_if_changed().expect("it is new"),
                slots: &slots,
                home_slot: batch.home_slot,
                commit_method: batch.commit_method,
                clients: batch.clients_sharing_commit(),
            };
            let driver = CommitDriver::begin(self.txn_context.clone(), request, &mut steps);
            drop(batch);
            let (requests, commit_events) =
                (steps.requests, self.commit_batcher.commit_events.clone());
            let mut job = BatchCommit {
                driver,
                batch: shared,
                commit_events,
                locks: Vec::new(),
                is_decided: false,
            };
            job.report_progress();
            self.start_background_job(cx, job, requests);
        }
    }
}

impl BatchCommit {
    /// Queues the commit's outcome for the `TxnCommitBatcher`, with the transactions that shared it. Acts only once.
    fn report_commit_outcome(&mut self, outcome: CallResult) {
        if !std::mem::replace(&mut self.is_decided, true) {
            let batch = self.batch.take();
            self.locks.extend(batch.used_keys_and_pipelines());
            self.commit_events.decided_batches.borrow_mut().push((batch, outcome));
        }
    }

    /// Extends the commit to the transactions that joined the batch between two attempts, while it held no locks.
    fn add_new_members(&mut self) {
        let mut batch = self.batch.borrow_mut();
        if let Some(call) = batch.take_request_if_changed() {
            self.driver.coordinator.extend(call, &batch.slots().collect::<Vec<_>>());
        }
    }

    /// Aborts a shared commit that takes too long, if still possible, so that its unrelated transactions retry alone.
    fn split_batch_if_overdue(&mut self, steps: &mut Steps<'_>) {
        let has_met_lock = !self.driver.coordinator.is_prompt();
        if self.batch.borrow().delays_unrelated_txns(has_met_lock)
            && self.driver.maybe_abandon(steps)
        {
            // A batch that waits for a lock misses no answer.
            if !has_met_lock {
                Timeout::Transaction.count();
            }
            self.report_commit_outcome(Err(Refusal::BatchFailed.into()));
            self.commit_events.unlocked_keys_and_pipelines.borrow_mut().append(&mut self.locks);
        }
    }

    /// Reports the commit's progress, such as a stall or released locks, for other transactions that need its keys.
    fn report_progress(&mut self) {
        let is_stalled = self.driver.coordinator.is_stalled();
        if is_stalled && self.batch.borrow().has_multiple_txns() {
            // A group is down. Give up the shared commit, so that transactions which do not need it can go on alone.
            self.driver.coordinator.give_up();
            self.report_commit_outcome(Err(Refusal::BatchFailed.into()));
        } else if is_stalled && !self.batch.borrow().is_suspended {
            self.commit_events.stalled_batches.borrow_mut().push(self.batch.clone());
        }
        if is_stalled || self.driver.coordinator.has_released() {
            self.commit_events.unlocked_keys_and_pipelines.borrow_mut().append(&mut self.locks);
        }
        let is_open = self.driver.coordinator.is_yielding() && !self.batch.borrow().is_suspended;
        self.batch.borrow_mut().admission =
            if is_open { BatchAdmission::OnlyCompatibleTxns } else { BatchAdmission::Closed };
        let is_delayed = self.batch.borrow_mut().pool_state.as_mut().is_some_and(|pool| {
            pool.has_commit_restarted |= self.driver.coordinator.is_yielding();
            !self.driver.coordinator.is_prompt() && std::mem::take(&mut pool.counts_as_in_flight)
        });
        self.commit_events.has_reopened_batch.update(|it| it || is_open || is_delayed);
    }
}

impl MultiStepJob for BatchCommit {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        self.add_new_members();
        if let Some(outcome) = self.driver.handle_outcome(step.slot, outcome, steps) {
            self.report_commit_outcome(outcome);
        }
        let pause = Micros(DECISION_CLEANUP_PERIOD.0 - steps.now.0 % DECISION_CLEANUP_PERIOD.0);
        if let Some(last) =
            steps.last_queued_request().filter(|_| self.driver.coordinator.is_forgetting())
        {
            last.delay = pause;
        }
        self.split_batch_if_overdue(steps);
        self.report_progress();
        Ok(())
    }

    fn restartable_count(&self, _: &Steps<'_>) -> usize {
        self.batch.borrow().restartable_count()
    }

    fn check_invariants(&self) {
        self.driver.check_invariants();
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        self.add_new_members();
        self.driver.release_locks_if_group_down(steps);
        self.split_batch_if_overdue(steps);
        self.report_progress();
    }
}
