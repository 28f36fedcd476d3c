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

use super::commit::{CommitClients, CommitDriver, CommitRequest, TxnContext};
use super::stamped_read::{ReadOutcome, VersionCheckedRead};
use super::state::MultiStepJob;
use crate::connection::{Connection, ReplyShape, SHORT_COMMAND_MAX};
use crate::plan::{
    CALL_OVERHEAD_MAX, CommitBatchingInfo, CommitSharing, ExecReply, OneGroupCallKind,
    OwnedCommand, Plan, Route, StepId, Steps, Traits, encode_script_hashes, is_one_slot,
};
use crate::protocol::{
    BAD_REPLY, CallResult, Failure, Refusal, Rope, StepResult, UNANSWERED_WRITE_FAILURE,
};

/// An atomic command or transaction in flight. It runs in a single group, as a lock-free read that is checked by a
/// second read, or by two-phase commit.
#[derive(Debug)]
pub(super) struct AtomicCommandJob {
    txn_context: Rc<TxnContext>,
    plan: Plan,
    reply_shape: ReplyShape,
    command: OwnedCommand,
    phase: AtomicCommandPhase,
    /// The result of the command or transaction, from when it is known until it becomes the client's reply.
    outcome: Option<CallResult>,
    /// The merged reply of a lock-free cross-group read, used instead of `outcome`.
    read_reply: Option<ExecReply>,
    /// Whether the command was sent to one group but needed another, and so delayed the commands pipelined after it.
    was_misrouted: bool,
    /// Whether the current phase has ended without effect, because its replies had no room.
    awaits_room: bool,
}

#[derive(Debug)]
enum AtomicCommandPhase {
    TryingSingleGroup,
    Reading(Box<VersionCheckedRead>),
    SharedCommit,
    Committing(Box<CommitDriver>),
}

impl AtomicCommandJob {
    pub(super) fn begin(
        shared: Rc<TxnContext>,
        plan: Plan,
        shape: ReplyShape,
        work: OwnedCommand,
        steps: &mut Steps<'_>,
    ) -> Self {
        let mut atomic = Self::from_sent_call(shared, plan, shape, work);
        match plan.route {
            Route::OneGroup(_) => atomic.try_in_single_group(steps),
            Route::CheckedMultiGroupRead(_) => atomic.begin_read(steps),
            _ => atomic.begin_cross_group_commit(plan.commit_sharing, steps),
        }
        atomic
    }

    /// Creates the job for a command that was already sent to the one group that seems to own all its keys.
    pub(super) const fn from_sent_call(
        txn_context: Rc<TxnContext>,
        plan: Plan,
        reply_shape: ReplyShape,
        command: OwnedCommand,
    ) -> Self {
        Self {
            txn_context,
            plan,
            reply_shape,
            command,
            phase: AtomicCommandPhase::TryingSingleGroup,
            outcome: None,
            read_reply: None,
            was_misrouted: false,
            awaits_room: false,
        }
    }

    /// Returns the request prefix that asks which keys scripts have read, if `CLIENT TRACKING` needs that.
    fn track_reads_prefix(&self) -> Vec<u8> {
        call_of(self.plan.reports_keys_read_by_scripts.then_some(TRACK_READS_PREFIX))
    }

    fn try_in_single_group(&self, steps: &mut Steps<'_>) {
        let work = &self.command;
        // Scripts are normally sent by hash, and resent in full if the group lacks them. A request uploaded in pieces
        // cannot be resent that way, so it includes the sources from the start.
        let is_staged = work.size() + CALL_OVERHEAD_MAX > steps.call_bytes_max;
        let by_hash = if is_staged { Vec::new() } else { work.script_sources.unique_sources() };
        let sources = if by_hash.is_empty() {
            work.script_sources.encode_as_call_prefix()
        } else {
            encode_script_hashes(&by_hash)
        };
        let mut head = [sources, Kind::Local.head(), self.track_reads_prefix()].concat();
        let is_across = work.has_any_trait(Traits::KEYSPACE) || !is_one_slot(&work.slots);
        Scope { is_across, ..Scope::default() }.write(&mut head);
        let step = StepId { slot: work.slots[0], tag: 0 };
        steps.queue_call(step, work.encode_after_prefix(head), work.is_read());
        steps.last_queued_request().expect("sent just now").script_sources = by_hash;
    }

    fn begin_read(&mut self, steps: &mut Steps<'_>) {
        match VersionCheckedRead::begin(&self.command, steps) {
            Some(read) => self.phase = AtomicCommandPhase::Reading(Box::new(read)),
            None => self.begin_cross_group_commit(self.plan.commit_sharing, steps),
        }
    }

    fn begin_cross_group_commit(&mut self, sharing: CommitSharing, steps: &mut Steps<'_>) {
        use CommitClients::{BlockedClientRetry, OneClient};
        let (encoded_txn, work) =
            (self.command.encode_after_prefix(self.track_reads_prefix()), &mut self.command);
        let is_delegated = sharing == CommitSharing::SingleGroupScript;
        let commit_method = if is_delegated { Method::Delegated } else { work.commit_method() };
        let home_slot = work.home_slot;
        if sharing != CommitSharing::Never {
            let merge = CommitBatchingInfo {
                slots: work.slots.clone(),
                script_sources: work.script_sources.clone(),
                commit_method,
                has_watch_or_once: home_slot.is_some() || !work.watched_keys.is_empty(),
                home_slot,
                shares_pipeline_commit: self.plan.shares_pipeline_commit(),
            };
            steps.queue_batchable_txn(encoded_txn, merge);
            self.phase = AtomicCommandPhase::SharedCommit;
            return;
        }
        // A short command is kept, in case it has to start over.
        if work.calls.len() > SHORT_COMMAND_MAX {
            work.calls = Rope::default();
        }
        // A command such as `FLUSHALL` locks ranges of slots, which only the slot that decides the commit can arrange.
        // So choose that home slot now.
        let is_keyspace = work.has_any_trait(Traits::KEYSPACE);
        let choose = || self.txn_context.most_contested_slot(&work.slots).unwrap_or(work.slots[0]);
        let home_slot = home_slot.or(is_keyspace.then(choose));
        let encoded_txn = (work.script_sources.encode_as_call_prefix(), encoded_txn);
        let clients = work.waiting_since.map_or(OneClient, BlockedClientRetry);
        let request =
            CommitRequest { encoded_txn, slots: &work.slots, home_slot, commit_method, clients };
        let commit = CommitDriver::begin(self.txn_context.clone(), request, steps);
        self.phase = AtomicCommandPhase::Committing(Box::new(commit));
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
            Ok((_, Some(Answer::Foreign))) => self.was_misrouted = steps.has_next_command_started,
            Ok(_) => return Some(Err(BAD_REPLY)),
            Err(_) => return Some(outcome),
        }
        // Retrying as a two-phase commit must not let later pipelined commands overtake this one. A read is safe: if it
        // may use any slot, the connection has no write in flight with it.
        let chained = Route::OneGroup(OneGroupCallKind::Optimistic { blocks_pipeline: true });
        let is_in_order =
            self.command.is_read() || self.plan.is_exclusive || self.plan.route == chained;
        if !is_in_order && !steps.try_make_exclusive() {
            return Some(Err(Refusal::LaterCommandsAlreadyStarted.into()));
        }
        self.begin_cross_group_commit(self.plan.commit_sharing, steps);
        None
    }

    fn end_read(&mut self, result: ReadOutcome, steps: &mut Steps<'_>) -> Option<CallResult> {
        use ReadOutcome::{Replied, RetryAsTransaction};
        match result {
            RetryAsTransaction => self.begin_cross_group_commit(self.plan.commit_sharing, steps),
            Replied(Err(failure)) => return Some(Err(failure)),
            Replied(Ok(reply)) => {
                self.txn_context.update_cross_group_totals(|it| it.lock_free_reads += 1);
                // Copy only the short reply of a blocking command, which must inspect it. Other replies may be huge.
                if self.command.has_any_trait(Traits::TRY) {
                    return Some(Ok(reply.with_bytes(<[u8]>::to_vec).into()));
                }
                self.read_reply = Some(ExecReply::Reply(reply));
            }
        }
        None
    }

    /// A script's reply ends with a list of the keys that it read. Strips that list and records it for `CLIENT TRACKING`.
    fn extract_read_keys(&mut self, state: &mut Connection) {
        let whole = self.outcome.clone().and_then(Result::ok);
        let mut keys = Some(Vec::new());
        if let Some((bytes, (reply, read))) =
            whole.as_ref().and_then(|it| Some((it, ReadKeys::split_reply_and_read_keys(it)?)))
        {
            (self.outcome, keys) = (Some(Ok(bytes.slice_ref(reply))), read);
        }
        if let Some(tracking) = &mut state.tracking {
            tracking.end_script(keys);
        }
    }
}

impl MultiStepJob for AtomicCommandJob {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        use AtomicCommandPhase::{Committing, Reading, SharedCommit, TryingSingleGroup};
        let outcome = match &mut self.phase {
            TryingSingleGroup => self.on_single_group_result(outcome, steps),
            Reading(read) => {
                let result = read.handle_outcome(&self.command, step, outcome, steps);
                result.and_then(|result| self.end_read(result, steps))
            }
            SharedCommit if matches!(outcome, Err(Failure::Refused(Refusal::BatchFailed))) => {
                self.begin_cross_group_commit(CommitSharing::Never, steps);
                None
            }
            SharedCommit => Some(outcome),
            Committing(commit) => commit.handle_outcome(step.slot, outcome, steps),
        };
        match outcome {
            Some(Err(Failure::Refused(Refusal::NoRoom))) => self.awaits_room = true,
            // A read has no effect, so its failure is never reported as an unknown outcome.
            Some(Err(failure)) if self.command.is_read() && failure == UNANSWERED_WRITE_FAILURE => {
                self.outcome = Some(Err(Failure::Rejected(Rejection::TimedOut)));
            }
            Some(outcome) => self.outcome = Some(outcome),
            None => {}
        }
        Ok(())
    }

    fn check_invariants(&self) {
        if let AtomicCommandPhase::Committing(commit) = &self.phase {
            commit.check_invariants();
        }
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        if let AtomicCommandPhase::Committing(commit) = &mut self.phase {
            commit.release_locks_if_group_down(steps);
        }
    }

    fn has_reply(&self) -> bool {
        self.outcome.is_some() || self.read_reply.is_some()
    }

    fn restartable_count(&self, steps: &Steps<'_>) -> usize {
        let keeps_order = match self.phase {
            AtomicCommandPhase::Reading(_) => true,
            AtomicCommandPhase::Committing(_) => !steps.has_next_command_started,
            AtomicCommandPhase::TryingSingleGroup | AtomicCommandPhase::SharedCommit => false,
        };
        // A blocked client has no place in the pool's line.
        let may_wait = !self.command.has_any_trait(Traits::TRY);
        usize::from(keeps_order && may_wait && !self.command.calls.is_empty())
    }

    fn awaits_room(&self) -> bool {
        self.awaits_room
    }

    fn start_over(&mut self, steps: &mut Steps<'_>) {
        self.awaits_room = false;
        if matches!(self.phase, AtomicCommandPhase::Reading(_)) {
            self.begin_read(steps);
        } else {
            self.begin_cross_group_commit(CommitSharing::Never, steps);
        }
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        if self.command.has_any_trait(Traits::TRY) && !state.record_attempt(self.outcome.as_ref()) {
            return None;
        }
        if self.plan.reports_keys_read_by_scripts {
            self.extract_read_keys(state);
        }
        if self.was_misrouted && self.command.has_any_trait(Traits::ANY_KEYS) {
            state.batch.mark_multi_group();
        }
        let reply = self.read_reply.take();
        reply.or_else(|| Some(state.outcome_to_reply(self.reply_shape, self.outcome.take()?)))
    }
}
