//! Finishes cross-group transactions whose coordinator seems gone, because their prepare or decision records in this
//! core's replicas have outlived their leases. Likewise opens the slots that a restore has left closed.
//!
//! Wrong clocks are harmless: they only change when the home slot is asked, and it always gives the same answer.

use sunstar_base::backoff::Backoff;
use sunstar_base::call::call_of;
use sunstar_base::restore::{COMPLETE_RUN_SETTING, call_in_run};
use sunstar_base::{Micros, Slot, SlotSet};
use sunstar_commands::rights::RESTORE_MARKER;
use sunstar_txn::Unfinished;
use sunstar_wire::retries::Timeout;

use super::commit::CommitDriver;
use super::state::{MultiStepJob, Router, UnfinishedTxn};
use crate::context::Context;
use crate::node::RedisMode;
use crate::plan::{StepId, Steps};
use crate::protocol::{CallResult, StepResult};

/// How long after an abandoned transaction's lease expires a follower's node resolves it, if the leader's has not.
const FOLLOWER_TXN_RESOLVE_DELAY: Micros = Micros::from_secs(1);

/// The pauses between attempts to finish a transaction. An attempt itself waits out a short outage.
const RETRY_BACKOFF: Backoff = Backoff::from_millis(2_000, 4_000);

/// How long an unfinished transaction is remembered after a replica last reported it. It may still exist, because a
/// replica reports nothing while it runs a long command.
const UNFINISHED_TXN_TRACKING_TTL: Micros = Micros::from_secs(30);

/// How long after this node has got a restore's users the restore ends without its command. Every node has them by then.
const USERS_SPREAD_DELAY: Micros = Micros::from_secs(3);

#[derive(Debug)]
struct AbandonedTxnJob(CommitDriver);

/// Opens a group's closed `slot`, and all others of that `run`, if the restore marker is gone.
#[derive(Debug)]
struct OpeningJob {
    slot: Slot,
    run: u64,
}

impl Router {
    /// Commits or aborts the cross-group transactions whose coordinator is gone. `seen` lists the unfinished
    /// transactions on this core, each with whether the replica that holds it is the leader.
    pub(crate) fn resolve_abandoned_txns(&mut self, cx: &mut Context, seen: &[(Unfinished, bool)]) {
        let mut oldest = Micros(0);
        for &(left, leads) in seen {
            let new = UnfinishedTxn { first_seen: cx.now, last_seen: cx.now, last_tried: None };
            let entry =
                self.unfinished_txns.entry((left.transaction.nonce, left.held)).or_insert(new);
            entry.last_seen = cx.now;
            let age = cx.now.since(entry.first_seen);
            let delay = if leads { 0 } else { FOLLOWER_TXN_RESOLVE_DELAY.0 };
            oldest = if leads && left.held.is_some() { oldest.max(age) } else { oldest };
            let is_abandoned = age.0 >= u64::from(left.transaction.lease_ms) * 1_000 + delay;
            let is_retry_due = |at| cx.now.since(at) >= RETRY_BACKOFF.after_failing(age);
            if is_abandoned && entry.last_tried.is_none_or(is_retry_due) {
                Timeout::Transaction.count();
                entry.last_tried = Some(cx.now);
                let mut steps = cx.new_steps(RedisMode::Plain, 0);
                let shared = self.txn_context.clone();
                let driver = CommitDriver::for_abandoned_txn(shared, left, &mut steps);
                self.start_background_job(cx, AbandonedTxnJob(driver), steps.requests);
            }
        }
        self.unfinished_txns
            .retain(|_, entry| cx.now.since(entry.last_seen) < UNFINISHED_TXN_TRACKING_TTL);
        let held: SlotSet =
            seen.iter().filter_map(|(left, leads)| left.held.filter(|_| *leads)).collect();
        self.txn_context.update_cross_group_totals(|it| {
            (it.slots_with_prepared_txns, it.oldest_prepare_age_ms) =
                (held.len().into(), oldest.0 / 1_000);
        });
    }

    /// Asks whether the restore whose `run` has closed `slot` has ended, and then opens the slot's group.
    pub(crate) fn open_after_restore(&mut self, cx: &mut Context, slot: Slot, run: u64) {
        let (mut steps, home) = (cx.new_steps(RedisMode::Plain, 0), Slot::of_key(RESTORE_MARKER));
        steps.queue_call(StepId { slot: home, tag: 1 }, call_of([b"EXISTS", RESTORE_MARKER]), true);
        // The backup's users may have locked out the command that stored them.
        if cx.cluster_settings.get(COMPLETE_RUN_SETTING) == Some(&run.to_string()) {
            let end = call_in_run(run, &call_of([b"DEL", RESTORE_MARKER])).into();
            steps.queue_after_delay(USERS_SPREAD_DELAY, StepId { slot: home, tag: 0 }, end, false);
        }
        self.start_background_job(cx, OpeningJob { slot, run }, steps.requests);
    }
}

impl MultiStepJob for OpeningJob {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        if step.tag == 1 && outcome.is_ok_and(|reply| *reply == *b":0\r\n") {
            let open = call_in_run(self.run, &call_of(["OPEN"]));
            steps.queue_call(StepId { slot: self.slot, tag: 0 }, open, false);
        }
        Ok(())
    }
}

impl MultiStepJob for AbandonedTxnJob {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        self.0.handle_outcome(step.slot, outcome, steps);
        Ok(())
    }

    fn check_invariants(&self) {
        self.0.check_invariants();
    }
}
