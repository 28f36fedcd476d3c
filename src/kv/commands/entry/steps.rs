//! Runs the steps of `CROSS` that are part of an entry (`schema/across.md`).

use sunstar_txn::envelope::{Extent, StepCall};

use crate::calls::Outcome;
use crate::calls::failure::MALFORMED;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::commands::cross::answers::tell;
use crate::commands::cross::legacy::slot_locks;
use crate::commands::cross::proposal::Proposal;
use crate::commands::cross::{holding, home, local, pipelines};
use crate::commands::rehearsal::prepare;

/// Runs a step. One that the group's rules do not know, or that has come to the wrong slot, counts as malformed.
pub(super) fn run(space: &mut Keyspace<'_>, step: &StepCall<'_>, reply: &mut Reply) -> Outcome {
    let (rules, slot) = (space.rules(), space.slot);
    let proposal = |header| Proposal::of(header, rules);
    match *step {
        StepCall::Local(call) => return local::run(space, call, reply),
        StepCall::Claim(nonce, keys) if !rules.locks_keys() => {
            return slot_locks::lock(space, nonce, keys, reply);
        }
        StepCall::Try { header, locks_primary, receipts, call }
            if header.transaction.home == slot =>
        {
            return home::attempt(
                space,
                (proposal(header), locks_primary),
                (receipts, call),
                reply,
            );
        }
        StepCall::Hold(header, _, Extent::Range(last))
            if (slot..=last).contains(&header.transaction.home) =>
        {
            return Err(MALFORMED);
        }
        StepCall::Hold(header, requests, extent) => {
            return holding::hold(space, &proposal(header), (requests, extent), reply);
        }
        StepCall::Prepare(header, body, extent) if rules.has_rehearsals() => {
            return prepare::prepare(space, &proposal(header), (body, extent), reply);
        }
        StepCall::Commit { header, writers, closing, body, extent }
            if rules.has_rehearsals() && header.transaction.home == slot =>
        {
            return prepare::commit(
                space,
                &proposal(header),
                [writers, closing, body],
                extent,
                reply,
            );
        }
        StepCall::Resolve(transaction) if transaction.home == slot => {
            return tell(reply, &home::resolve(space, &transaction));
        }
        StepCall::Forget(transaction) if transaction.home == slot => {
            home::forget(space, &transaction)
        }
        StepCall::Run(transaction) => holding::run_held(space, &transaction)?,
        StepCall::Drop(transaction) => holding::abort(space, &transaction),
        StepCall::Release(nonce) => pipelines::release(space, nonce),
        _ => return Err(MALFORMED),
    }
    reply.ok();
    Ok(())
}
