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
use super::state::MultiStep;
use crate::connection::{Connection, ReplyShape};
use crate::plan::{
    CALL_OVERHEAD_MAX, CallKind, ExecReply, MergeInfo, Plan, Route, Sharing, Step, Steps, Traits,
    Work, hash_prefix_of, is_one_slot,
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
    work: Work,
    phase: Phase,
    /// The work's outcome, from when it is known until it becomes the reply.
    outcome: Option<CallResult>,
    /// The reply of a two-round read, used instead of `outcome`.
    reply: Option<ExecReply>,
    /// The optimistic single-group call needed another group, and has delayed the commands pipelined after it.
    was_misrouted: bool,
}

#[derive(Debug)]
enum Phase {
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
        work: Work,
        steps: &mut Steps<'_>,
    ) -> Self {
        let mut atomic = Self::from_sent_call(shared, plan, shape, work);
        match plan.route {
            Route::OneGroup(_) => atomic.send_optimistic(steps),
            Route::ValidatedRead(_) if let Some(read) = StampedRead::begin(&atomic.work, steps) => {
                atomic.phase = Phase::Reading(Box::new(read));
            }
            _ => atomic.commit(plan.sharing, steps),
        }
        atomic
    }

    /// Creates a job whose optimistic single-group call is already in flight.
    pub(super) const fn from_sent_call(
        shared: Rc<Coordination>,
        plan: Plan,
        reply_shape: ReplyShape,
        work: Work,
    ) -> Self {
        let (phase, was_misrouted) = (Phase::Optimistic, false);
        Self { shared, plan, reply_shape, work, phase, outcome: None, reply: None, was_misrouted }
    }

    /// Returns the command's outcome, if it is known and `finish` has not yet turned it into the reply.
    pub(super) const fn outcome(&self) -> Option<&CallResult> {
        self.outcome.as_ref()
    }

    /// The prefix of the work's call, which asks for the keys that scripts have read if the plan wants them.
    fn call_prefix(&self) -> Vec<u8> {
        call_of(self.plan.reports_reads.then_some(TRACK_READS_PREFIX))
    }

    fn send_optimistic(&self, steps: &mut Steps<'_>) {
        let work = &self.work;
        // A call that is sent in chunks cannot be resent with its script sources, so it includes them at once.
        let is_staged = work.size() + CALL_OVERHEAD_MAX > steps.call_bytes_max;
        let by_hash = if is_staged { Vec::new() } else { work.sources.distinct() };
        let sources =
            if by_hash.is_empty() { work.sources.call_prefix() } else { hash_prefix_of(&by_hash) };
        let mut head = [sources, Kind::Local.head(), self.call_prefix()].concat();
        let is_across = work.has_trait(Traits::KEYSPACE) || !is_one_slot(&work.slots);
        Scope { is_across, ..Scope::default() }.write(&mut head);
        let step = Step { slot: work.slots[0], tag: 0 };
        steps.send(step, work.call_with_prefix(head), work.is_read());
        steps.last_request().expect("sent just now").sources = by_hash;
    }

    fn commit(&mut self, sharing: Sharing, steps: &mut Steps<'_>) {
        let (call, work) = (self.work.call_with_prefix(self.call_prefix()), &mut self.work);
        let is_delegated = sharing == Sharing::ScriptInGroup;
        let method = if is_delegated { Method::Delegated } else { work.commit_method(steps.rules) };
        let primary_slot = work.primary_slot;
        if sharing != Sharing::Never {
            let (slots, sources) = (work.slots.clone(), work.sources.clone());
            let has_watch_or_once = primary_slot.is_some() || !work.watched_keys.is_empty();
            let is_pipelined = self.plan.is_pipelined();
            let merge =
                MergeInfo { slots, sources, method, has_watch_or_once, primary_slot, is_pipelined };
            steps.queue_mergeable(call, merge);
            self.phase = Phase::SharedCommit;
            return;
        }
        work.calls = Rope::default();
        // A command on the whole keyspace needs a primary slot, because slot ranges are prepared only through the primary.
        let is_keyspace = work.has_trait(Traits::KEYSPACE);
        let primary_slot =
            primary_slot.or(is_keyspace.then(|| self.shared.most_contested_slot(&work.slots)));
        let call = (work.sources.call_prefix(), call);
        let clients =
            work.waiting_since.map_or(CommitClients::OneClient, CommitClients::WokenClient);
        let request = CommitRequest { call, slots: &work.slots, primary_slot, method, clients };
        let commit = CommitDriver::begin(self.shared.clone(), request, steps);
        self.phase = Phase::Committing(Box::new(commit));
    }

    fn handle_optimistic(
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
            // The group has not adopted the cluster version yet. Fall back to a commit, which waits until it has.
            Err(failure) if failure.is_unknown_call() => {}
            Err(_) => return Some(outcome),
        }
        // Only a write can be overtaken here, because no write is ever in flight together with a read of undeclared slots.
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
                if self.work.has_trait(Traits::TRY) {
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

impl MultiStep for AtomicJob {
    fn take(&mut self, step: Step, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let outcome = match &mut self.phase {
            Phase::Optimistic => self.handle_optimistic(outcome, steps),
            Phase::Reading(read) => {
                let result = read.advance(&self.work, step, outcome, steps);
                result.and_then(|result| self.end_read(result, steps))
            }
            Phase::SharedCommit
                if matches!(outcome, Err(Failure::Refused(Refusal::BatchFailed))) =>
            {
                self.commit(Sharing::Never, steps);
                None
            }
            Phase::SharedCommit => Some(outcome),
            Phase::Committing(commit) => commit.handle_outcome(step.slot, outcome, steps),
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
        if let Phase::Committing(commit) = &self.phase {
            commit.check_invariants();
        }
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        if let Phase::Committing(commit) = &mut self.phase {
            commit.handle_outages(steps);
        }
    }

    fn has_reply(&self) -> bool {
        self.outcome.is_some() || self.reply.is_some()
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        if self.work.has_trait(Traits::TRY) && !state.record_attempt(self.outcome.as_ref()) {
            return None;
        }
        if self.plan.reports_reads {
            self.extract_read_keys(state);
        }
        if self.was_misrouted && self.work.has_trait(Traits::ANY_KEYS) {
            state.batch.mark_multi_group();
        }
        self.reply
            .take()
            .or_else(|| Some(state.outcome_to_reply(self.reply_shape, self.outcome.take()?)))
    }
}
