//! Runs the steps of `CROSS` that are part of an entry.

use sunstar_base::Slot;
use sunstar_txn::encoding::take_slot;
use sunstar_txn::{Answer, STRAYED, Step};

use super::answers::{begin_committed, tell};
use super::proposal::Proposal;
use super::version4::claims;
use super::{holding, home, pipelines};
use crate::calls::Outcome;
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::commands::keyspace;
use crate::locks::conflicts::Conflict;

pub(crate) fn step(space: &mut Keyspace<'_>, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let (step, args) = read(args)?;
    match (step, args) {
        (Step::Local, _) => return local(space, args, reply),
        (Step::Claim, [nonce, slots]) if !space.rules().locks_keys() => {
            return claims::claim(space, nonce, slots, reply);
        }
        (Step::Release, [nonce]) => return pipelines::release(space, nonce, reply),
        _ => {}
    }
    let (named, args) = args.split_first().map(|(named, rest)| (*named, rest)).ok_or(MALFORMED)?;
    let proposal @ Proposal { transaction, .. } = Proposal::read(space, named).ok_or(MALFORMED)?;
    let is_home = transaction.home == space.slot;
    match (step, args) {
        (Step::Try | Step::TryHolding, [receipts, call @ ..]) if is_home && !call.is_empty() => {
            home::attempt(space, (proposal, step == Step::TryHolding), (receipts, call), reply)
        }
        (Step::Hold, [requests]) => holding::hold(space, &proposal, (requests, None), reply),
        (Step::Hold, &[requests, mut last]) => {
            let is_apart = |last: &Slot| !(space.slot..=*last).contains(&transaction.home);
            let last = take_slot(&mut last).filter(|&last| last >= space.slot).filter(is_apart);
            holding::hold(space, &proposal, (requests, Some(last.ok_or(MALFORMED)?)), reply)
        }
        (Step::Run | Step::Drop, []) => {
            holding::release(space, &transaction, step == Step::Run)?;
            reply.ok();
            Ok(())
        }
        (Step::Resolve, []) if is_home => tell(reply, &home::resolve(space, &transaction)),
        (Step::Forget, []) if is_home => {
            home::forget(space, &transaction);
            reply.ok();
            Ok(())
        }
        _ => Err(MALFORMED),
    }
}

/// The step, and its arguments.
pub(crate) fn read<'a, 'b>(args: &'a [&'b [u8]]) -> Result<(Step, &'a [&'b [u8]]), Failure> {
    match args {
        [name, rest @ ..] if !rest.is_empty() => Ok((Step::named(name).ok_or(MALFORMED)?, rest)),
        _ => Err(MALFORMED),
    }
}

/// `LOCAL`: executes a call, unless it meets a key that is in another group or is locked.
fn local(space: &mut Keyspace<'_>, call: &[&[u8]], reply: &mut Reply) -> Outcome {
    if space.tables().is_held(space.slot) {
        return Err(space.meet(Conflict::with_hold(space.slot)));
    }
    let call = space.maybe_note_reads(call);
    let call = Call::resolve(space, call);
    if is_sure_flush(space, call) {
        begin_committed(space, Vec::new(), reply);
        return holding::flush_without_limits(space, call, reply);
    }
    let savepoint = space.state_mut().savepoint();
    if divert(space, call, reply)? {
        space.roll_back(savepoint);
    } else if space.has_strayed.get() {
        reply.amend_first(STRAYED);
    }
    Ok(())
}

/// Whether a call is nothing but a flush, in a group that has all slots and no locks.
fn is_sure_flush(space: &Keyspace<'_>, call: Call<'_>) -> bool {
    keyspace::is_flush(call)
        && call.scope.is_across
        && space.rules().meters_flushes()
        && space.tables().has_all_slots()
        && !space.tables().has_locked_slots()
        && !space.tables().has_locks()
}

/// Whether a call should wait for the lock that it has met. A transaction across groups would only add locks that send
/// further calls the same way.
fn outwaits_holds(space: &Keyspace<'_>) -> bool {
    let tables = space.tables();
    // A read is in no log, so it needs no version.
    (space.may_queue() || space.is_read() && tables.has_all_slots() && tables.has_locked_slots())
        && tables.entered_slot().is_none()
}

/// Runs a `LOCAL` call that is a read, or a write that the caller undoes if need be. Returns whether the call has to run
/// across groups instead.
pub(crate) fn divert(
    space: &mut Keyspace<'_>,
    call: Call<'_>,
    reply: &mut Reply,
) -> Result<bool, Failure> {
    let start = begin_committed(space, Vec::new(), reply);
    space.diverts = true;
    let outcome = call.run(space, reply);
    space.diverts = false;
    match outcome {
        Ok(()) => {}
        Err(Failure::Held) if outwaits_holds(space) => return Err(Failure::Held),
        Err(Failure::Elsewhere | Failure::Held) => {
            reply.truncate(0);
            return tell(reply, &Answer::Foreign).map(|()| true);
        }
        Err(failure) if failure.is_limit() => return Err(failure),
        Err(failure) => {
            reply.truncate(start);
            reply.error(failure.text());
        }
    }
    space.tell_reads(reply);
    Ok(false)
}
