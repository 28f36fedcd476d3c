//! Runs the steps of `CROSS` that are part of an entry (`schema/across.md`).

use sunstar_txn::Transaction;
use sunstar_txn::envelope::StepCall;

use crate::calls::Outcome;
use crate::calls::failure::MALFORMED;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::commands::cross::answers::write_answer;
use crate::commands::cross::legacy::slot_locks;
use crate::commands::cross::proposal::Proposal;
use crate::commands::cross::{local, participant, pipelines, primary};
use crate::commands::rehearsal::prepare;

/// Runs a step. One that the group's rules do not know, or that has come to the wrong slot, counts as malformed.
pub(super) fn run(space: &mut Keyspace<'_>, step: &StepCall<'_>, reply: &mut Reply) -> Outcome {
    let (rules, slot) = (space.rules(), space.slot);
    let proposal = |header| Proposal::of(header, rules);
    let is_primary = |transaction: Transaction| transaction.home == slot;
    match *step {
        StepCall::Local(call) => local::run(space, call, reply),
        StepCall::Claim(nonce, keys) if !rules.locks_keys() => {
            slot_locks::lock(space, nonce, keys, reply)
        }
        StepCall::Release(nonce) => pipelines::release(space, nonce, reply),
        StepCall::Try { header, locks_primary, receipts, call }
            if is_primary(header.transaction) =>
        {
            primary::attempt(space, (proposal(header), locks_primary), (receipts, call), reply)
        }
        StepCall::Hold(header, requests, extent) => {
            participant::prepare(space, &proposal(header), (requests, extent), reply)
        }
        StepCall::Prepare(header, body, extent) if rules.has_rehearsals() => {
            prepare::prepare(space, &proposal(header), (body, extent), reply)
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
