//! Finishes the transactions that their gateways or clients have abandoned: prepared slots and decisions that outlast
//! their leases in the replicas of this core.
//!
//! Clocks affect only when the decision is requested. The primary slot returns the same decision to every request.

use sunstar_base::backoff::Backoff;
use sunstar_base::{Micros, SlotSet};
use sunstar_txn::Unfinished;

use super::commit::CommitDriver;
use super::state::{MultiStepJob, Router, UnfinishedTxn};
use crate::context::Context;
use crate::node::RedisMode;
use crate::plan::{Step, Steps};
use crate::protocol::{CallResult, StepResult};

/// The delay after an abandoned transaction's lease expires until a follower finishes it, if the leader's node has not.
const FOLLOWER_RESOLVE_DELAY: Micros = Micros::from_secs(1);

/// The pauses between attempts to finish a transaction. An attempt itself waits out a short outage.
const RETRY_BACKOFF: Backoff = Backoff::from_millis(2_000, 4_000);

/// How long an unfinished transaction is remembered after a replica last reported it. It may still exist, because a
/// replica reports nothing while it runs a long command.
const SEEN_TXN_TTL: Micros = Micros::from_secs(30);

#[derive(Debug)]
struct AbandonedTxnJob(CommitDriver);

impl Router {
    /// Finishes abandoned transactions. `seen`: the unfinished ones in this core's replicas, and whether each replica leads.
    pub(crate) fn resolve_abandoned(&mut self, cx: &mut Context, seen: &[(Unfinished, bool)]) {
        let mut oldest = Micros(0);
        for &(left, leads) in seen {
            let new = UnfinishedTxn { first_seen: cx.now, last_seen: cx.now, last_tried: None };
            let entry =
                self.unfinished_txns.entry((left.transaction.nonce, left.held)).or_insert(new);
            entry.last_seen = cx.now;
            let age = cx.now.since(entry.first_seen);
            let delay = if leads { 0 } else { FOLLOWER_RESOLVE_DELAY.0 };
            oldest = if leads && left.held.is_some() { oldest.max(age) } else { oldest };
            let is_abandoned = age.0 >= u64::from(left.transaction.lease_ms) * 1_000 + delay;
            let is_retry_due = |at| cx.now.since(at) >= RETRY_BACKOFF.after_failing(age);
            if is_abandoned && entry.last_tried.is_none_or(is_retry_due) {
                entry.last_tried = Some(cx.now);
                let mut steps = cx.new_steps(RedisMode::Plain, 0);
                let shared = self.coordination.clone();
                let job = AbandonedTxnJob(CommitDriver::from_abandoned(shared, left, &mut steps));
                let requests = steps.requests;
                self.start_background_job(cx, job, requests);
            }
        }
        self.unfinished_txns.retain(|_, entry| cx.now.since(entry.last_seen) < SEEN_TXN_TTL);
        let held: SlotSet =
            seen.iter().filter_map(|(left, leads)| left.held.filter(|_| *leads)).collect();
        self.coordination.update_totals(|it| {
            (it.prepared_slots, it.oldest_prepare_ms) = (held.len().into(), oldest.0 / 1_000);
        });
    }
}

impl MultiStepJob for AbandonedTxnJob {
    fn take(&mut self, step: Step, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        self.0.handle_outcome(step.slot, outcome, steps);
        Ok(())
    }

    fn check_invariants(&self) {
        self.0.check_invariants();
    }
}
