//! Dispatches the transaction steps (`CROSS`) and lock requests (`LOCKS`) of a log entry (`schema/across.md`).

use sunstar_store::indexes::{KeyLock, LockKind};
use sunstar_txn::Transaction;
use sunstar_txn::envelope::{LockCall, StepCall};

use crate::calls::failure::MALFORMED;
use crate::calls::{Keyspace, Outcome, Reply};
use crate::commands::blocking;
use crate::commands::cross::answers::write_answer;
use crate::commands::cross::legacy::slot_locks;
use crate::commands::cross::txn_step::TxnStep;
use crate::commands::cross::{local, participant, pipelines, primary};
use crate::commands::transactions::once;
use crate::commands::trial_run::prepare;
use crate::locks::queue::{self, WantedLocks};

/// Runs a request of a transaction's coordinator. It is malformed if the cluster version lacks it or the slot is wrong.
pub(super) fn run_txn_step(
    space: &mut Keyspace<'_>,
    step: &StepCall<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (rules, slot) = (space.rules(), space.slot);
    let txn_step = |header| TxnStep::new(header, rules);
    let is_primary = |transaction: Transaction| transaction.home == slot;
    if step.header().is_some_and(|it| it.covers_group) && !rules.prepares_groups() {
        return Err(MALFORMED);
    }
    match *step {
        StepCall::RunIfLocal(call) => local::run_in_one_group(space, call, reply),
        StepCall::LockPipeline(nonce, keys) if !rules.locks_keys() => {
            slot_locks::lock_available_keys(space, nonce, keys, reply)
        }
        StepCall::UnlockPipeline(nonce) => pipelines::release_lock(space, nonce, reply),
        StepCall::Try { header, locks_primary, votes: prepared_replies, delegates, call }
            if is_primary(header.transaction) =>
        {
            let prepare_record_slots = header.covers_group.then_some(delegates);
            let work = primary::CommitRequest { prepared_replies, prepare_record_slots, call };
            primary::try_commit(space, txn_step(header), locks_primary, work, reply)
        }
        StepCall::PrepareCommands(header, requests, extent) => {
            participant::prepare(space, &txn_step(header), requests, extent, reply)
        }
        StepCall::Prepare(header, body, extent) if rules.has_rehearsals() => {
            prepare::prepare(space, &txn_step(header), body, extent, reply)
        }
        StepCall::Commit { header, written, commit_calls, body, extent }
            if rules.has_rehearsals() && is_primary(header.transaction) =>
        {
            prepare::commit(space, &txn_step(header), [written, commit_calls, body], extent, reply)
        }
        StepCall::CommitPrepared(it) => {
            participant::commit_prepared(space, &it).map(|()| reply.ok())
        }
        StepCall::Abort(it) => participant::abort(space, &it, reply),
        StepCall::ResolveDecision(it) if is_primary(it) => {
            write_answer(reply, &primary::resolve_txn(space, &it))
        }
        StepCall::RemoveDecision(it) if is_primary(it) => {
            primary::forget_decision(space, &it, reply)
        }
        _ => Err(MALFORMED),
    }
}

pub(super) fn run_lock_call(
    space: &mut Keyspace<'_>,
    call: &LockCall<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (slot, arrival_index) = (space.slot, space.log_origin.log_position.index.0);
    match *call {
        LockCall::QueueCommands(ticket, keys) | LockCall::QueueForLock(ticket, keys) => {
            let is_command = matches!(call, LockCall::QueueCommands(..));
            let kind = if is_command { LockKind::QueuedCommand } else { LockKind::QueuedLock };
            let wanted = WantedLocks::decode(keys).ok_or(MALFORMED)?;
            let answer =
                queue::enqueue(space.tables_mut(), slot, kind, ticket, arrival_index, wanted);
            reply.push_raw(&answer);
        }
        LockCall::LeaveQueue(ticket) => {
            queue::dequeue(space.tables_mut(), slot, ticket);
            reply.ok();
        }
        LockCall::Acquire { nonce, queue_ticket: ticket, keys, repeated_keys } => {
            let list = |bytes| KeyLock::read_list(bytes).ok_or(MALFORMED);
            pipelines::take_locks(space, nonce, ticket, list(keys)?, &list(repeated_keys)?, reply);
        }
        LockCall::WaitForOnceResult { id, remaining_ms, token, sequence } => {
            let ready = once::would_skip_command(space, token, sequence).then_some(0);
            blocking::write_watch_reply(space, id, remaining_ms, ready, reply);
        }
        LockCall::WaitForKeys { id, waiting_since, remaining_ms: left_ms, command } => {
            let ready = blocking::watch(space, id, waiting_since, left_ms == 0, command)?;
            blocking::write_watch_reply(space, id, left_ms, ready, reply);
        }
        LockCall::CancelWait(id) => {
            blocking::unwatch(space, id);
            reply.ok();
        }
        LockCall::Malformed(_) => return Err(MALFORMED),
    }
    Ok(())
}
