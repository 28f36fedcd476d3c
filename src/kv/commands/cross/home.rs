//! The home slot of a transaction: it runs the call, and its log decides the transaction.
//!
//! Recovery of an abandoned prepare queries this slot. If no decision exists, the slot raises its *fence* counter, and
//! a transaction commits only if the fence is unchanged since it began. So an abort needs no record of its own, and no
//! clock.

use sunstar_base::Slot;
use sunstar_store::table::records::{TXN_FENCE_RECORD_NAME, txn_decision_record_name};
use sunstar_txn::dating::{SKEW_MAX_MS, ValidityWindow};
use sunstar_txn::encoding::{bytes_of, slots_of, take_word};
use sunstar_txn::envelope::{CoveredSlots, Envelope};
use sunstar_txn::{Answer, Keepers, NO_FENCE, SlotRanges, Transaction};

use super::answers::{write_answer, write_commit_header};
use super::participant::begin_prepare;
use super::prepared::HoldRecord;
use super::txn_step::{TxnStep, validity_window};
use super::{grouped, prefetch, transfers};
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::inline_args::Arguments;
use crate::calls::key_usage::CallLockState;
use crate::calls::remote::CrossSlotRequests;
use crate::calls::wait::WaitAttempt;
use crate::calls::{Keyspace, Outcome, Reply, atomicity};
use crate::commands::blocking::{AwaitedKeys, pop_and_serve_waiters};

/// The result of executing a transaction's call once in its home slot.
struct CommitAttempt {
    outcome: Outcome,
    reply: Reply,
    cross_slot_requests: Box<CrossSlotRequests>,
    lock_state: CallLockState,
    /// Whether just building the requests for other slots exceeded the memory limit, so sending them is pointless.
    is_out_of_memory: bool,
}

/// A request to commit: the transaction's commands, and the replies that the other slots gave when preparing.
#[derive(Clone, Copy)]
pub(crate) struct CommitRequest<'a> {
    pub(crate) participant_replies: &'a [u8],
    /// If each group prepares all its slots in a single record: an encoded map from each slot to the slot that stores
    /// that record. `None` if each slot is prepared separately.
    pub(crate) keepers: Option<&'a [u8]>,
    pub(crate) call: &'a [&'a [u8]],
}

/// Runs a transaction in its home slot (`TRY`, `TRYHOLD`), and commits it if the other slots have prepared all its
/// requests.
pub(crate) fn try_commit(
    space: &mut Keyspace<'_>,
    mut step: TxnStep,
    locks_home: bool,
    work: CommitRequest<'_>,
    reply: &mut Reply,
) -> Outcome {
    let fence = txn_fence(space);
    let (remote, call) = work.decode(space)?;
    let is_first = step.transaction.fence == NO_FENCE && work.participant_replies.is_empty();
    if !is_first && step.transaction.fence != fence {
        return write_answer(reply, &Answer::Aborted);
    }
    step.transaction.fence = fence;
    let Some(mut prepared) = begin_prepare(space, &step, CoveredSlots::Slot, reply)? else {
        return Ok(());
    };
    step.adopt_time(space, &mut prepared);
    if step.may_use_all_group_slots {
        prefetch::prefetch_call(space.tables(), work.call);
    }
    let start = space.state_mut().savepoint();
    prepared.remove(space);
    let mut savepoint = space.state_mut().savepoint();
    let mut run = CommitAttempt::execute(space, &step, &prepared, remote, call);
    let validity = run.reply_validity_window(space, &step);
    let retry_at = run.retry_timestamp(space, &prepared, validity);
    if let Some(unix_ms) = retry_at.filter(|_| step.params.is_some()) {
        drop(run);
        space.roll_back(savepoint);
        savepoint = space.state_mut().savepoint();
        prepared.execution_context.set_unix_ms(unix_ms);
        let (remote, call) = work.decode(space)?;
        run = CommitAttempt::execute(space, &step, &prepared, remote, call);
    }
    let CommitAttempt {
        outcome,
        reply: response,
        cross_slot_requests,
        lock_state,
        is_out_of_memory,
    } = run;
    if cross_slot_requests.needs_slot_ranges {
        space.roll_back(savepoint);
        return write_answer(reply, &Answer::NeedsRuns);
    }
    let is_stale = step
        .params
        .is_some_and(|it| !it.are_replies_valid_at(prepared.execution_context.unix_ms()));
    let needs = cross_slot_requests.requests_to_prepare(is_stale);
    let takes_locks = locks_home && !needs.is_empty();
    if let Some(refusal) = step.validate_and_lock(space, &mut prepared, lock_state, takes_locks) {
        space.roll_back(start);
        return step.refuse(space, refusal, reply);
    }
    let exceeds_limit = outcome.as_ref().is_err_and(Failure::is_limit_error);
    if is_out_of_memory || exceeds_limit && !cross_slot_requests.has_guessed_reply() {
        return outcome;
    }
    if needs.is_empty() {
        let outcome = outcome.map(|()| response);
        return commit(space, &step.transaction, &cross_slot_requests, outcome, reply);
    }
    space.roll_back(savepoint);
    if locks_home {
        prepared.store(space, 0);
        space.exempt_from_memory_limit();
    }
    step.begin_answer(&Answer::Needs(fence, needs), reply);
    step.end_answer(space, &prepared, validity, reply);
    Ok(())
}

impl<'a> CommitRequest<'a> {
    fn decode(self, space: &Keyspace<'_>) -> Outcome<(Box<CrossSlotRequests>, &'a [&'a [u8]])> {
        let mut remote =
            Box::new(CrossSlotRequests::new(self.participant_replies).ok_or(MALFORMED)?);
        if let Some(keepers) = self.keepers {
            remote.keepers = Some(Keepers::read(keepers, space.slot).ok_or(MALFORMED)?);
        }
        let call = match Envelope::read(self.call) {
            Some(Envelope::WholeKeyspace(range_starts, call)) if self.keepers.is_none() => {
                remote.slot_ranges =
                    Some(SlotRanges::read(range_starts, space.slot).ok_or(MALFORMED)?);
                call
            }
            _ => self.call,
        };
        Ok((remote, call))
    }
}

impl CommitAttempt {
    fn execute(
        space: &mut Keyspace<'_>,
        step: &TxnStep,
        prepared: &HoldRecord,
        remote: Box<CrossSlotRequests>,
        call: &[&[u8]],
    ) -> Self {
        let mut reply = space.new_client_reply(Vec::new());
        space.cross_slot_requests = Some(remote);
        let is_woken = step.is_for_woken_waiter();
        space.wait_attempt = if is_woken { WaitAttempt::TimedOut } else { WaitAttempt::NoWait };
        let is_grouped = step.may_use_all_group_slots;
        let mut run = |space: &mut Keyspace<'_>| {
            let work = |space: &mut Keyspace<'_>| run_call(space, call, &mut reply);
            let outcome = prepared.execution_context.run_in_context(space, work);
            let is_large = is_grouped && reply.len() > grouped::PREPARE_BYTES_MAX;
            if is_large && space.rules().reports_large_replies() {
                return Err(grouped::refuse_large_reply(space));
            }
            outcome
        };
        let initial_usage = step.initial_lock_state(prepared);
        let (outcome, lock_state) = space.with_lock_state(initial_usage, |space| {
            if is_grouped { grouped::with_all_group_slots(space, false, run) } else { run(space) }
        });
        let is_out_of_memory =
            matches!(outcome, Err(Failure::NoMemory(_))) && space.charged_working_bytes() > 0;
        let cross_slot_requests = space.cross_slot_requests.take().expect("it was put there");
        Self { outcome, reply, cross_slot_requests, lock_state, is_out_of_memory }
    }

    /// Returns the period in which all of the transaction's keys are locked and none has expired, so that its replies
    /// hold. Ignores a lock time from a clock that is far ahead.
    fn reply_validity_window(&self, space: &Keyspace<'_>, step: &TxnStep) -> ValidityWindow {
        let mut others = step.params.unwrap_or_default().validity;
        if others.locked_at > space.unix_ms() + 2 * SKEW_MAX_MS {
            others.locked_at = 0;
        }
        others.intersect(validity_window(space, &self.lock_state))
    }

    /// Returns a later timestamp to rerun the transaction with, if its own is too old (`txn/dating`). Otherwise a
    /// script could see an earlier time than the previous script on the same keys saw.
    fn retry_timestamp(
        &self,
        space: &Keyspace<'_>,
        prepared: &HoldRecord,
        validity: ValidityWindow,
    ) -> Option<u64> {
        let for_expiry = validity.has_key_expired_before_lock().then_some(validity.locked_at);
        let for_script = (self.cross_slot_requests.has_read_clock && !prepared.already_held_locks)
            .then(|| space.unix_ms());
        for_expiry.max(for_script).filter(|&unix_ms| unix_ms > prepared.execution_context.unix_ms())
    }
}

/// Commits a transaction in its home slot: keeps the local writes, and stores the decision for other slots.
fn commit(
    space: &mut Keyspace<'_>,
    transaction: &Transaction,
    remote: &CrossSlotRequests,
    outcome: Outcome<Reply>,
    reply: &mut Reply,
) -> Outcome {
    record_commit(space, transaction, remote.participant_slots(), reply)?;
    match outcome {
        Ok(response) => reply.append(response),
        Err(failure) => reply.error(failure.message()),
    }
    Ok(())
}

/// Records that the transaction has committed in the participating `slots`, and writes the reply's header.
pub(crate) fn record_commit(
    space: &mut Keyspace<'_>,
    transaction: &Transaction,
    slots: Vec<Slot>,
    reply: &mut Reply,
) -> Outcome {
    if !slots.is_empty() {
        // Check the memory limits before storing the commit decision, so that only the command's own writes count.
        space.check_maxmemory()?;
        space.budget.check(space.tables().memory(), std::mem::take(&mut space.adds_data))?;
        let decision = [&transaction.to_bytes()[..], &bytes_of(&slots)].concat();
        space.put_internal_record(&txn_decision_record_name(transaction.nonce), &decision, 0);
        space.exempt_from_memory_limit();
    }
    write_commit_header(space, slots, reply);
    Ok(())
}

/// Executes the body of a cross-group transaction: one client's command, or a batch from several clients.
pub(crate) fn run_call(space: &mut Keyspace<'_>, call: &[&[u8]], reply: &mut Reply) -> Outcome {
    match Envelope::read(call) {
        Some(Envelope::MultiClientCalls(calls)) => run_batched_calls(space, calls, reply),
        Some(Envelope::ServeWaiters(id, pop @ [_, ..]))
            if space.cross_slot_requests.is_some() && space.rules().serves_guests() =>
        {
            pop_and_serve_waiters(space, id, pop, reply)
        }
        _ => space.run_command(call, reply),
    }
}

/// Runs the calls of several clients in order. Exceeding a limit rolls all of them back.
fn run_batched_calls(space: &mut Keyspace<'_>, calls: &[&[u8]], reply: &mut Reply) -> Outcome {
    reply.array(calls.len());
    let mut awaited = AwaitedKeys::new(space.rules().serves_waiters_between_calls());
    let mut arguments = Arguments::new();
    for call in calls {
        let start = reply.len();
        let args = arguments.parse(call).ok_or(MALFORMED)?;
        let outcome =
            awaited.run_unless_key_is_awaited(space, |space| space.run_command(args, reply));
        reply.catch_error(start, outcome)?;
        space.tables_mut().seal_feed_events();
        atomicity::check_reply_limits(space, reply)?;
    }
    Ok(())
}

/// Handles `RESOLVE`, which asks whether a transaction committed. An undecided transaction is aborted if its lease has
/// expired or its own coordinator is asking.
pub(crate) fn resolve_txn(space: &mut Keyspace<'_>, transaction: &Transaction) -> Answer<'static> {
    if let Some(decision) = space.internal_record(&txn_decision_record_name(transaction.nonce)) {
        let slots = decision.short_value().get(Transaction::BYTES..).and_then(slots_of);
        return Answer::Committed(slots.unwrap_or_default(), &[]);
    }
    if let Ok(Some(prepared)) = HoldRecord::find(space, transaction) {
        // The transaction's own coordinator sends `lease_ms` 0, so it can abort before the lease ends.
        let has_lease = space.slot_ms() < prepared.lease_end_ms;
        if has_lease && transaction.lease_ms > 0 {
            return Answer::Alive;
        }
        prepared.remove(space);
        transfers::remove_uploaded_values(space, transaction.nonce);
    }
    let fence = txn_fence(space);
    // A transaction commits only if its fencing number equals the slot's, so raise the slot's above it. Do so even if
    // the slot's is lower (a recovery emptied the slot), or a later abort could make them equal.
    if (fence..NO_FENCE - 1).contains(&transaction.fence) {
        space.put_internal_record(
            &[TXN_FENCE_RECORD_NAME],
            &(transaction.fence + 1).to_le_bytes(),
            0,
        );
        space.exempt_from_memory_limit();
    }
    Answer::Aborted
}

/// Handles `FORGET`: removes the decision, once every slot has executed its writes.
pub(crate) fn forget_decision(
    space: &mut Keyspace<'_>,
    it: &Transaction,
    reply: &mut Reply,
) -> Outcome {
    space.internal_record_cursor(&txn_decision_record_name(it.nonce)).remove();
    reply.ok();
    Ok(())
}

pub(crate) fn txn_fence(space: &Keyspace<'_>) -> u64 {
    let record = space.internal_record(&[TXN_FENCE_RECORD_NAME]);
    record.and_then(|record| take_word(&mut record.short_value())).unwrap_or(0)
}
