//! Runs the decoded calls of `CROSS` and `LOCKS` that are part of an entry (`schema/across.md`).

use sunstar_store::indexes::{KeyLock, LockKind};
use sunstar_txn::Transaction;
use sunstar_txn::envelope::{LockCall, StepCall};

use crate::calls::Outcome;
use crate::calls::failure::MALFORMED;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::commands::blocking;
use crate::commands::cross::answers::write_answer;
use crate::commands::cross::legacy::slot_locks;
use crate::commands::cross::proposal::Proposal;
use crate::commands::cross::{local, participant, pipelines, primary};
use crate::commands::rehearsal::prepare;
use crate::commands::transactions::once;
use crate::locks::queue::{self, WantedKeys};

/// Runs a step. One that the group's rules do not know, or that has come to the wrong slot, counts as malformed.
pub(super) fn run_step(
    space: &mut Keyspace<'_>,
    step: &StepCall<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (rules, slot) = (space.rules(), space.slot);
    let proposal = |header| Proposal::of(header, rules);
    let is_primary = |transaction: Transaction| transaction.home == slot;
    if step.header().is_some_and(|it| it.is_grouped) && !rules.prepares_groups() {
        return Err(MALFORMED);
    }
    match *step {
        StepCall::Local(call) => local::run(space, call, reply),
        StepCall::Claim(nonce, keys) if !rules.locks_keys() => {
            slot_locks::lock(space, nonce, keys, reply)
        }
        StepCall::Release(nonce) => pipelines::release(space, nonce, reply),
        StepCall::Try { header, locks_primary, receipts, keepers, call }
            if is_primary(header.transaction) =>
        {
            let work =
                primary::Work { receipts, keepers: header.is_grouped.then_some(keepers), call };
            primary::attempt(space, proposal(header), locks_primary, work, reply)
        }
        StepCall::Hold(header, requests, extent) => {
            participant::prepare(space, &proposal(header), requests, extent, reply)
        }
        StepCall::Prepare(header, body, extent) if rules.has_rehearsals() => {
            prepare::prepare(space, &proposal(header), body, extent, reply)
        }
        StepCall::Commit { header, writers, closing, body, extent }
            if rules.has_rehearsals() && is_primary(header.transaction) =>
        {
            prepare::commit(space, &proposal(header), [writers, closing, body], extent, reply)
        }
        StepCall::Run(it) => participant::commit_prepared(space, &it).map(|()| reply.ok()),
        StepCall::Drop(it) => participant::abort(space, &it, reply),
        StepCall::Resolve(it) if is_primary(it) => {
            write_answer(reply, &primary::resolve(space, &it))
        }
        StepCall::Forget(it) if is_primary(it) => primary::forget(space, &it, reply),
        _ => Err(MALFORMED),
    }
}

pub(super) fn run_lock_call(
    space: &mut Keyspace<'_>,
    call: &LockCall<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (slot, arrival) = (space.slot, space.origin.place.index.0);
    match *call {
        LockCall::Queue(ticket, keys) | LockCall::Await(ticket, keys) => {
            let is_command = matches!(call, LockCall::Queue(..));
            let kind = if is_command { LockKind::QueuedCommand } else { LockKind::QueuedLock };
            let wanted = WantedKeys::read(keys).ok_or(MALFORMED)?;
            reply.encoded(&queue::enter(space.tables_mut(), slot, kind, ticket, arrival, wanted));
        }
        LockCall::Leave(ticket) => {
            queue::leave(space.tables_mut(), slot, ticket);
            reply.ok();
        }
        LockCall::Take { nonce, ticket, keys, recurring } => {
            let list = |bytes| KeyLock::read_list(bytes).ok_or(MALFORMED);
            pipelines::take(space, nonce, ticket, list(keys)?, &list(recurring)?, reply);
        }
        LockCall::WatchOnce { id, left_ms, token, sequence } => {
            let ready = once::is_settled(space, token, sequence).then_some(0);
            blocking::answer_watcher(space, id, left_ms, ready, reply);
        }
        LockCall::Watch { id, since, left_ms, command } => {
            let ready = blocking::watch(space, id, since, left_ms == 0, command)?;
            blocking::answer_watcher(space, id, left_ms, ready, reply);
        }
        LockCall::Unwatch(id) => {
            blocking::unwatch(space, id);
            reply.ok();
        }
        LockCall::Malformed(_) => return Err(MALFORMED),
    }
    Ok(())
}
