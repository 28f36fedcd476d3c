//! Atomic execution of a command or transaction on any keys. It begins on its planned route, and falls back to a commit.
//!
//! ```text
//! optimistic call ─ a key is elsewhere ───────────┐
//! stamped read ──── the keys change every time ───┼─▶ a shared commit ── it fails ─▶ a commit of its own
//! commit ─────────────────────────────────────────┘
//! ```

use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_client::Rejection;
use sunstar_txn::coordinator::Method;
use sunstar_txn::{Answer, ReadKeys, Step as Kind, TRACK_READS_PREFIX};

use super::commit::{CommitClients, CommitDriver, CommitRequest, Coordination};
use super::stamped_read::{ReadOutcome, StampedRead};
use super::state::MultiStepJob;
use crate::connection::{Connection, ReplyShape};
use crate::plan::{
    BatchingInfo, CALL_OVERHEAD_MAX, CallKind, CommitSharing, ExecReply, OwnedCommand, Plan, Route,
    Step, Steps, Traits, hash_prefix_of, is_one_slot,
};
use crate::protocol::{
    BAD_REPLY, CallResult, Failure, Refusal, Rope, StepResult, UNANSWERED_WRITE,
};

/// An atomic command or transaction in flight: as an optimistic single-group call, a two-round read, or a commit.
#[derive(Debug)]
pub(super) struct AtomicJob {
    shared: Rc<Coordination>,
    plan: Plan,
    reply_shape: ReplyShape,
    work: OwnedCommand,
    phase: AtomicPhase,
    /// The result of the command or transaction, from when it is known until it becomes the client's reply.
    outcome: Option<CallResult>,
    /// The merged reply of a lock-free cross-group read, used instead of `outcome`.
    reply: Option<ExecReply>,
    /// Whether the command was sent to one group but needed another, and so delayed the commands pipelined after it.
    was_misrouted: bool,
}

#[derive(Debug)]
enum AtomicPhase {
    Optimistic,
    Reading(Box<StampedRead>),
    SharedCommit,
    Committing(Box<CommitDriver>),
}

impl AtomicJob {
    pub(super) fn begin(
        shared: Rc<Coordination>,
        plan: Plan,
        shape: ReplyShape,
        work: OwnedCommand,
        steps: &mut Steps<'_>,
    ) -> Self {
        let mut atomic = Self::from_sent_call(shared, plan, shape, work);
        match plan.route {
            Route::OneGroup(_) => atomic.try_in_single_group(steps),
            Route::ValidatedRead(_) if let Some(read) = StampedRead::begin(&atomic.work, steps) => {
                atomic.phase = AtomicPhase::Reading(Box::new(read));
            }
            _ => atomic.commit(plan.sharing, steps),
        }
        atomic
    }

    /// Creates the job for a command that was already sent to the one group that seems to own all its keys.
    pub(super) const fn from_sent_call(
        shared: Rc<Coordination>,
        plan: Plan,
        reply_shape: ReplyShape,
        work: OwnedCommand,
    ) -> Self {
        let (phase, was_misrouted) = (AtomicPhase::Optimistic, false);
        Self { shared, plan, reply_shape, work, phase, outcome: None, reply: None, was_misrouted }
    }

    /// Returns the command's outcome, if it is known and `finish` has not yet turned it into the reply.
    pub(super) const fn outcome(&self) -> Option<&CallResult> {
        self.outcome.as_ref()
    }

    /// Returns the request prefix that asks which keys scripts have read, if `CLIENT TRACKING` needs that.
    fn call_prefix(&self) -> Vec<u8> {
        call_of(self.plan.reports_read_keys.then_some(TRACK_READS_PREFIX))
    }

    fn try_in_single_group(&self, steps: &mut Steps<'_>) {
        let work = &self.work;
        // A call that is sent in chunks cannot be resent with its script sources, so it includes them at once.
        let is_staged = work.size() + CALL_OVERHEAD_MAX > steps.call_bytes_max;
        let by_hash = if is_staged { Vec::new() } else { work.sources.distinct() };
        let sources =
            if by_hash.is_empty() { work.sources.call_prefix() } else { hash_prefix_of(&by_hash) };
        let mut head = [sources, Kind::Local.head(), self.call_prefix()].concat();
        let is_across = work.has_flag(Traits::KEYSPACE) || !is_one_slot(&work.slots);
        Scope { is_across, ..Scope::default() }.write(&mut head);
        let step = Step { slot: work.slots[0], tag: 0 };
        steps.send(step, work.call_with_prefix(head), work.is_read());
        steps.last_request().expect("sent just now").sources = by_hash;
    }

    fn commit(&mut self, sharing: CommitSharing, steps: &mut Steps<'_>) {
        let (call, work) = (self.work.call_with_prefix(self.call_prefix()), &mut self.work);
        let is_delegated = sharing == CommitSharing::ScriptInGroup;
        let method = if is_delegated { Method::Delegated } else { work.commit_method(steps.rules) };
        let primary_slot = work.primary_slot;
        if sharing != CommitSharing::Never {
            let merge = BatchingInfo {
                slots: work.slots.clone(),
                sources: work.sources.clone(),
                method,
                has_watch_or_once: primary_slot.is_some() || !work.watched_keys.is_empty(),
                primary_slot,
                is_pipelined: self.plan.is_pipelined(),
            };
            steps.queue_batchable_txn(call, merge);
            self.phase = AtomicPhase::SharedCommit;
            return;
        }
        work.calls = Rope::default();
        // A whole-keyspace command needs a primary slot (which decides the commit): only that can prepare slot ranges.
        let is_keyspace = work.has_flag(Traits::KEYSPACE);
        let primary_slot =
            primary_slot.or(is_keyspace.then(|| self.shared.most_contested_slot(&work.slots)));
        let call = (work.sources.call_prefix(), call);
        let clients =
            work.waiting_since.map_or(CommitClients::OneClient, CommitClients::WokenClient);
        let request = CommitRequest { call, slots: &work.slots, primary_slot, method, clients };
        let commit = CommitDriver::begin(self.shared.clone(), request, steps);
        self.phase = AtomicPhase::Committing(Box::new(commit));
    }

    fn on_single_group_result(
        &mut self,
        outcome: CallResult,
        steps: &mut Steps<'_>,
    ) -> Option<CallResult> {
        match outcome.as_ref().map(|bytes| (bytes, Answer::read(bytes))) {
            Ok((bytes, Some(Answer::Committed(_, reply)))) => {
                return Some(Ok(bytes.slice_ref(reply)));
            }
            Ok((_, Some(Answer::Foreign))) => self.was_misrouted = steps.has_later_command,
            Ok(_) => return Some(Err(BAD_REPLY)),
            // The group has not adopted the cluster version yet. Fall back to two-phase commit, which waits until it has.
            Err(failure) if failure.is_unknown_call() => {}
            Err(_) => return Some(outcome),
        }
        // Later pipelined commands can overtake only a write: no write is in flight alongside a read of undeclared slots.
        let is_in_order = self.work.is_read()
            || self.plan.is_exclusive
            || self.plan.route == Route::OneGroup(CallKind::Optimistic { blocks_pipeline: true });
        if !is_in_order && !steps.make_exclusive() {
            return Some(Err(Refusal::OvertakenInPipeline.into()));
        }
        self.commit(self.plan.sharing, steps);
        None
    }

    fn end_read(&mut self, result: ReadOutcome, steps: &mut Steps<'_>) -> Option<CallResult> {
        match result {
            ReadOutcome::NeedsCommit => self.commit(self.plan.sharing, steps),
            ReadOutcome::Replied(Err(failure)) => return Some(Err(failure)),
            ReadOutcome::Replied(Ok(reply)) => {
                self.shared.update_totals(|it| it.reads += 1);
                // A blocking command inspects its attempt's outcome, so copy that short reply. Other replies may be too
                // long to copy.
                if self.work.has_flag(Traits::TRY) {
                    return Some(Ok(reply.with_bytes(<[u8]>::to_vec).into()));
                }
                self.reply = Some(ExecReply::Reply(reply));
            }
        }
        None
    }

    /// Takes the keys that scripts have read off the end of the reply, and passes them to the connection's tracking.
    fn extract_read_keys(&mut self, state: &mut Connection) {
        let whole = self.outcome.clone().and_then(Result::ok);
        let mut keys = Some(Vec::new());
        if let Some((bytes, (reply, read))) =
            whole.as_ref().and_then(|it| Some((it, ReadKeys::split_reply(it)?)))
        {
            (self.outcome, keys) = (Some(Ok(bytes.slice_ref(reply))), read);
        }
        if let Some(tracking) = &mut state.tracking {
            tracking.end_script(keys);
        }
    }
}

impl MultiStepJob for AtomicJob {
    fn take(&mut self, step: Step, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let outcome = match &mut self.phase {
            AtomicPhase::Optimistic => self.on_single_group_result(outcome, steps),
            AtomicPhase::Reading(read) => {
                let result = read.advance(&self.work, step, outcome, steps);
                result.and_then(|result| self.end_read(result, steps))
            }
            AtomicPhase::SharedCommit
                if matches!(outcome, Err(Failure::Refused(Refusal::BatchFailed))) =>
            {
                self.commit(CommitSharing::Never, steps);
                None
            }
            AtomicPhase::SharedCommit => Some(outcome),
            AtomicPhase::Committing(commit) => commit.handle_outcome(step.slot, outcome, steps),
        };
        match outcome {
            // A read has no effect, so its failure is never reported as an unknown outcome.
            Some(Err(failure)) if self.work.is_read() && failure == UNANSWERED_WRITE => {
                self.outcome = Some(Err(Failure::Rejected(Rejection::TimedOut)));
            }
            Some(outcome) => self.outcome = Some(outcome),
            None => {}
        }
        Ok(())
    }

    fn check_invariants(&self) {
        if let AtomicPhase::Committing(commit) = &self.phase {
            commit.check_invariants();
        }
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        if let AtomicPhase::Committing(commit) = &mut self.phase {
            commit.handle_outages(steps);
        }
    }

    fn has_reply(&self) -> bool {
        self.outcome.is_some() || self.reply.is_some()
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        if self.work.has_flag(Traits::TRY) && !state.record_attempt(self.outcome.as_ref()) {
            return None;
        }
        if self.plan.reports_read_keys {
            self.extract_read_keys(state);
        }
        if self.was_misrouted && self.work.has_flag(Traits::ANY_KEYS) {
            state.batch.mark_multi_group();
        }
        let reply = self.reply.take();
        reply.or_else(|| Some(state.outcome_to_reply(self.reply_shape, self.outcome.take()?)))
    }
}
