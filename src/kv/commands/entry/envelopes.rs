//! Dispatches the transaction steps (`CROSS`) and lock requests (`LOCKS`) of a log entry (`schema/across.md`).

use sunstar_store::indexes::{KeyLock, LockKind};
use sunstar_txn::Transaction;
use sunstar_txn::envelope::LockCall;
use sunstar_txn::envelope::StepCall::{
    self, Abort, AcquirePipelineLock, Commit, CommitPrepared, Prepare, PrepareCommands,
    ReleasePipelineLock, RemoveDecision, ResolveDecision, RunIfKeysInGroup, TryExecute,
};

use crate::calls::failure::MALFORMED;
use crate::calls::{Keyspace, Outcome, Reply};
use crate::commands::blocking;
use crate::commands::cross::answers::write_answer;
use crate::commands::cross::replay::slot_locks;
use crate::commands::cross::txn_step::TxnStep;
use crate::commands::cross::{home, local, participant, pipelines};
use crate::commands::rehearsal::prepare;
use crate::commands::transactions::once;
use crate::locks::queue::{self, WantedLocks};
use crate::state::moved_values::MovedValues;

/// Runs a two-phase commit request. Rejects it if the cluster version is too old for it, or it is in the wrong slot.
pub(super) fn run_txn_step(
    space: &mut Keyspace<'_>,
    step: &StepCall<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (rules, slot) = (space.rules(), space.slot);
    let txn_step = |header| TxnStep::new(header, rules);
    let is_home = |transaction: Transaction| transaction.home == slot;
    if step.header().is_some_and(|it| it.covers_all_slots_in_group) && !rules.prepares_groups() {
        return Err(MALFORMED);
    }
    let outcome = match *step {
        RunIfKeysInGroup(call) => local::run_in_one_group(space, call, reply),
        AcquirePipelineLock(nonce, keys) if !rules.locks_keys() => {
            slot_locks::lock_available_keys(space, nonce, keys, reply)
        }
        ReleasePipelineLock(nonce) => pipelines::release_lock(space, nonce, reply),
        TryExecute {
            header,
            locks_home_slot_keys,
            prepare_results: participant_replies,
            keepers,
            call,
        } if is_home(header.transaction) => {
            let keepers = header.covers_all_slots_in_group.then_some(keepers);
            let work = home::CommitRequest { participant_replies, keepers, call };
            home::try_commit(space, txn_step(header), locks_home_slot_keys, work, reply)
        }
        PrepareCommands(header, requests, slots_to_lock) => {
            participant::prepare(space, &txn_step(header), requests, slots_to_lock, reply)
        }
        Prepare(header, body, slots_to_lock) if rules.has_rehearsals() => {
            prepare::handle_prepare_request(space, &txn_step(header), body, slots_to_lock, reply)
        }
        Commit { header, other_written_slots, calls_to_run_at_commit, body, slots_to_lock }
            if rules.has_rehearsals() && is_home(header.transaction) =>
        {
            let parts = [other_written_slots, calls_to_run_at_commit, body];
            prepare::commit(space, &txn_step(header), parts, slots_to_lock, reply)
        }
        CommitPrepared(it) => participant::commit_prepared(space, &it).map(|()| reply.ok()),
        Abort(it) => participant::abort(space, &it, reply),
        ResolveDecision(it) if is_home(it) => write_answer(reply, &home::resolve_txn(space, &it)),
        RemoveDecision(it) if is_home(it) => home::forget_decision(space, &it, reply),
        _ => Err(MALFORMED),
    };
    if matches!(step, Commit { .. } | CommitPrepared(_) | Abort(_)) {
        space.state_mut().moved_values = MovedValues::default();
    }
    outcome
}

pub(super) fn run_lock_call(
    space: &mut Keyspace<'_>,
    call: &LockCall<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (slot, arrival_index) = (space.slot, space.group_position.log_position.index.0);
    match *call {
        LockCall::QueueUntilUnlocked(ticket, keys) | LockCall::QueueForLock(ticket, keys) => {
            let is_command = matches!(call, LockCall::QueueUntilUnlocked(..));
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
        LockCall::Acquire { lock_id, queue_entry_id: ticket, keys, repeated_keys } => {
            let list = |bytes| KeyLock::decode_list(bytes).ok_or(MALFORMED);
            pipelines::take_locks(
                space,
                lock_id,
                ticket,
                list(keys)?,
                &list(repeated_keys)?,
                reply,
            );
        }
        LockCall::WaitForOnceResult { id, remaining_ms, token, sequence } => {
            let ready = once::would_skip_command(space, token, sequence).then_some(0);
            blocking::write_watch_reply(space, id, remaining_ms, ready, reply);
        }
        LockCall::WaitForKeys { id, waiting_since, remaining_ms: left_ms, call: command } => {
            let ready =
                blocking::begin_or_renew_watch(space, id, waiting_since, left_ms == 0, command)?;
            blocking::write_watch_reply(space, id, left_ms, ready, reply);
        }
        LockCall::CancelWait(id) => {
            blocking::end_cross_group_wait(space, id);
            reply.ok();
        }
        LockCall::Malformed(_) => return Err(MALFORMED),
    }
    Ok(())
}
