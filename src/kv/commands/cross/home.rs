//! The slot in which a transaction runs, and whose log decides it.
//!
//! Whoever finds a hold that nobody ends asks here. Without a decision the *fence* goes up, and a transaction commits only
//! under the fence that it began with. So an abort needs no record of its own, and no clock.

use sunstar_base::call::arguments_of;
use sunstar_store::table::records::{FENCE, decision_name};
use sunstar_txn::encoding::{bytes_of, slots_of, take_word};
use sunstar_txn::{Answer, EACH, NO_FENCE, RUNS, SlotRanges, Transaction};

use super::answers::{begin_committed, exempt_record, tell};
use super::hold::Hold;
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::keyspace::Keyspace;
use crate::calls::remote::Remote;
use crate::calls::reply::Reply;
use crate::calls::{Outcome, whole};
use crate::planted::{Mistake, makes};

/// `TRY` and `TRYHOLD`.
pub(super) fn attempt(
    space: &mut Keyspace<'_>,
    (mut transaction, keeps_hold): (Transaction, bool),
    (receipts, call): (&[u8], &[&[u8]]),
    reply: &mut Reply,
) -> Outcome {
    let (fence, mut remote) = (fence_of(space), Remote::new(receipts).ok_or(MALFORMED)?);
    let call = match call {
        [RUNS, firsts, call @ ..] if !call.is_empty() => {
            remote.runs = Some(SlotRanges::read(firsts, space.slot).ok_or(MALFORMED)?);
            call
        }
        _ => call,
    };
    let is_first = transaction.fence == NO_FENCE && receipts.is_empty();
    if !is_first && transaction.fence != fence && !makes(Mistake::FenceIgnored) {
        return tell(reply, &Answer::Aborted);
    }
    transaction.fence = fence;
    let hold = match Hold::of(space, &transaction) {
        Ok(own) => Hold::new(space, transaction, own.as_ref()),
        Err(busy) => return tell(reply, &busy),
    };
    hold.remove(space);
    let (savepoint, mut told) = (space.state_mut().savepoint(), space.outer_reply(Vec::new()));
    space.remote = Some(Box::new(remote));
    let outcome = hold.circumstances.apply(space, |space| run_call(space, call, &mut told));
    // Its requests have used up the room, so holding them would only take more.
    let is_too_large = matches!(outcome, Err(Failure::NoRoom(_))) && space.working_memory() > 0;
    let remote = space.remote.take().expect("it was put there");
    if remote.needs_runs {
        space.roll_back(savepoint);
        return tell(reply, &Answer::NeedsRuns);
    }
    let is_limit = outcome.as_ref().is_err_and(Failure::is_limit);
    if is_too_large || is_limit && !remote.has_guessed() {
        return outcome;
    }
    let needs = remote.needs();
    if !needs.is_empty() {
        space.roll_back(savepoint);
        if keeps_hold {
            hold.store(space, 0);
            exempt_record(space);
        }
        return tell(reply, &Answer::Needs(fence, needs));
    }
    let slots = remote.slots();
    if !slots.is_empty() {
        // The call's own data need room, and the decision does not.
        space.room.check(space.tables().bytes(), std::mem::take(&mut space.brings_data))?;
        let decision = [&transaction.to_bytes()[..], &bytes_of(&slots)].concat();
        space.put_record(&decision_name(transaction.nonce), &decision, 0);
        exempt_record(space);
    }
    begin_committed(space, slots, reply);
    match outcome {
        Ok(()) => reply.append(told),
        Err(failure) => reply.error(failure.text()),
    }
    Ok(())
}

/// Runs the call of one client, or those of several.
pub(crate) fn run_call(space: &mut Keyspace<'_>, call: &[&[u8]], reply: &mut Reply) -> Outcome {
    match call {
        [EACH, calls @ ..] => run_each(space, calls, reply),
        _ => space.call(call, reply),
    }
}

/// Runs the calls of several clients, one after another. A limit undoes all of them.
fn run_each(space: &mut Keyspace<'_>, calls: &[&[u8]], reply: &mut Reply) -> Outcome {
    reply.array(calls.len());
    for call in calls {
        let start = reply.len();
        match space.call(&arguments_of(call).ok_or(MALFORMED)?, reply) {
            Ok(()) => {}
            Err(failure) if failure.is_limit() => return Err(failure),
            Err(failure) => {
                reply.truncate(start);
                reply.error(failure.text());
            }
        }
        whole::check_reply(space, reply)?;
    }
    Ok(())
}

/// `RESOLVE`.
pub(super) fn resolve(space: &mut Keyspace<'_>, transaction: &Transaction) -> Answer<'static> {
    if let Some(decision) = space.record(&decision_name(transaction.nonce)) {
        let slots = decision.value().get(Transaction::BYTES..).and_then(slots_of);
        return Answer::Committed(slots.unwrap_or_default(), &[]);
    }
    if let Ok(Some(hold)) = Hold::of(space, transaction) {
        // Its own gateway asks without a lease.
        let has_lease = space.now_ms() < hold.until_ms || makes(Mistake::AskingRenewsHold);
        if has_lease && transaction.lease_ms > 0 {
            return Answer::Alive;
        }
        hold.remove(space);
    }
    let fence = fence_of(space);
    // A gateway may remember a higher one, from before a recovery emptied the slot. No later abort may lead there.
    if (fence..NO_FENCE - 1).contains(&transaction.fence) {
        space.put_record(&[FENCE], &(transaction.fence + 1).to_le_bytes(), 0);
        exempt_record(space);
    }
    Answer::Aborted
}

/// `FORGET`: every slot has run.
pub(super) fn forget(space: &mut Keyspace<'_>, transaction: &Transaction) {
    space.record_cursor(&decision_name(transaction.nonce)).remove();
}

fn fence_of(space: &Keyspace<'_>) -> u64 {
    space.record(&[FENCE]).and_then(|record| take_word(&mut record.value())).unwrap_or(0)
}
