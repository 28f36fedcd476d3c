//! The primary slot of a transaction: it runs the call, and its log decides the transaction.
//!
//! A resolver that finds an abandoned prepare asks here. Without a decision the slot's *fence* goes up, and a transaction commits
//! only under the fence that it began with. So an abort needs no record of its own, and no clock.

use sunstar_base::Slot;
use sunstar_store::table::records::{FENCE, decision_name};
use sunstar_txn::dating::{SKEW_MAX_MS, Validity};
use sunstar_txn::encoding::{bytes_of, slots_of, take_word};
use sunstar_txn::envelope::{Envelope, Extent};
use sunstar_txn::{Answer, Keepers, NO_FENCE, SlotRanges, Transaction};

use super::answers::{begin_committed, write_answer};
use super::participant::admit;
use super::prepared::Prepared;
use super::proposal::{Proposal, validity_of};
use super::{fetching, grouped, transfers};
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::keyspace::Keyspace;
use crate::calls::remote::Remote;
use crate::calls::reply::Reply;
use crate::calls::usage::Usage;
use crate::calls::wait::Attempt;
use crate::calls::words::Arguments;
use crate::calls::{Outcome, whole};
use crate::commands::blocking::{OwedKeys, serve_guests};
use crate::planted::{PlantedBug, is_planted};

/// One run of a transaction's call at its primary.
struct Run {
    outcome: Outcome,
    reply: Reply,
    remote: Box<Remote>,
    usage: Usage,
    /// The call's requests have used up its memory, so preparing them would only take more.
    is_too_large: bool,
}

/// A transaction's call, and the receipts of the other slots.
#[derive(Clone, Copy)]
pub(crate) struct Work<'a> {
    pub(crate) receipts: &'a [u8],
    /// The encoded keepers, if the step is grouped.
    pub(crate) keepers: Option<&'a [u8]>,
    pub(crate) call: &'a [&'a [u8]],
}

/// `TRY` and `TRYHOLD`: runs the call, and commits it if the receipts answer all its requests.
pub(crate) fn attempt(
    space: &mut Keyspace<'_>,
    mut proposal: Proposal,
    locks_primary: bool,
    work: Work<'_>,
    reply: &mut Reply,
) -> Outcome {
    let fence = fence_of(space);
    let opened = work.open(space)?;
    let is_first = proposal.transaction.fence == NO_FENCE && work.receipts.is_empty();
    if !is_first && proposal.transaction.fence != fence && !is_planted(PlantedBug::FenceIgnored) {
        return write_answer(reply, &Answer::Aborted);
    }
    proposal.transaction.fence = fence;
    let Some(mut prepared) = admit(space, &proposal, Extent::Slot, reply)? else { return Ok(()) };
    proposal.date(space, &mut prepared);
    if proposal.is_grouped {
        fetching::fetch_call(space.tables(), work.call);
    }
    let start = space.state_mut().savepoint();
    prepared.remove(space);
    let mut savepoint = space.state_mut().savepoint();
    let mut run = Run::of(space, &proposal, &prepared, opened);
    let validity = run.validity(space, &proposal);
    if let Some(date) =
        run.later_date(space, &prepared, validity).filter(|_| proposal.terms.is_some())
    {
        drop(run);
        space.roll_back(savepoint);
        savepoint = space.state_mut().savepoint();
        prepared.context.set_date(date);
        run = Run::of(space, &proposal, &prepared, work.open(space)?);
    }
    let Run { outcome, reply: response, remote, usage, is_too_large } = run;
    if remote.needs_ranges {
        space.roll_back(savepoint);
        return write_answer(reply, &Answer::NeedsRuns);
    }
    let is_stale = proposal.terms.is_some_and(|it| !it.holds_at(prepared.context.date()));
    let needs = remote.needs(is_stale);
    if let Some(refusal) =
        proposal.judge(space, &mut prepared, usage, locks_primary && !needs.is_empty())
    {
        space.roll_back(start);
        return proposal.refuse(space, refusal, reply);
    }
    if is_too_large || outcome.as_ref().is_err_and(Failure::is_limit) && !remote.has_guessed() {
        return outcome;
    }
    if needs.is_empty() {
        return commit(space, &proposal.transaction, &remote, outcome.map(|()| response), reply);
    }
    space.roll_back(savepoint);
    if locks_primary {
        prepared.store(space, 0);
        space.exempt_record();
    }
    proposal.begin_answer(&Answer::Needs(fence, needs), reply);
    proposal.end_answer(space, &prepared, validity, reply);
    Ok(())
}

impl<'a> Work<'a> {
    fn open(self, space: &Keyspace<'_>) -> Result<(Box<Remote>, &'a [&'a [u8]]), Failure> {
        let mut remote = Box::new(Remote::new(self.receipts).ok_or(MALFORMED)?);
        if let Some(keepers) = self.keepers {
            remote.keepers = Some(Keepers::read(keepers, space.slot).ok_or(MALFORMED)?);
        }
        let call = match Envelope::read(self.call) {
            Some(Envelope::Ranges(firsts, call)) if self.keepers.is_none() => {
                remote.ranges = Some(SlotRanges::read(firsts, space.slot).ok_or(MALFORMED)?);
                call
            }
            _ => self.call,
        };
        Ok((remote, call))
    }
}

impl Run {
    fn of(
        space: &mut Keyspace<'_>,
        proposal: &Proposal,
        prepared: &Prepared,
        (remote, call): (Box<Remote>, &[&[u8]]),
    ) -> Self {
        let mut reply = space.outer_reply(Vec::new());
        space.remote = Some(remote);
        space.attempt = if proposal.is_woken() { Attempt::Last } else { Attempt::Only };
        let mut run = |space: &mut Keyspace<'_>| {
            let outcome = prepared.context.apply(space, |space| run_call(space, call, &mut reply));
            let is_large = proposal.is_grouped && reply.len() > grouped::BYTES_MAX;
            if is_large && space.rules().reports_large_replies() {
                return Err(grouped::refuse_large_reply(space));
            }
            outcome
        };
        let (outcome, usage) = space.using(proposal.usage(prepared), |space| {
            if proposal.is_grouped { grouped::as_step(space, false, run) } else { run(space) }
        });
        let is_too_large = matches!(outcome, Err(Failure::NoRoom(_))) && space.working_memory() > 0;
        Self {
            outcome,
            reply,
            remote: space.remote.take().expect("it was put there"),
            usage,
            is_too_large,
        }
    }

    /// The dates at which the replies of all slots are true. The clock of a slot that is far ahead is ignored.
    fn validity(&self, space: &Keyspace<'_>, proposal: &Proposal) -> Validity {
        let mut others = proposal.terms.unwrap_or_default().validity;
        if others.locked_at > space.date() + 2 * SKEW_MAX_MS {
            others.locked_at = 0;
        }
        others.and(validity_of(space, &self.usage))
    }

    /// A later date at which the call has to run instead, if any (`txn/dating`). A script must not see an earlier time than
    /// the last script on its keys.
    fn later_date(
        &self,
        space: &Keyspace<'_>,
        prepared: &Prepared,
        validity: Validity,
    ) -> Option<u64> {
        let for_expiry = validity.has_lapsed().then_some(validity.locked_at);
        let for_script = (self.remote.has_read_time && !prepared.is_renewed).then(|| space.date());
        for_expiry.max(for_script).filter(|&date| date > prepared.context.date())
    }
}

/// Commits the transaction: the call's effect here stands, and the other slots must follow.
fn commit(
    space: &mut Keyspace<'_>,
    transaction: &Transaction,
    remote: &Remote,
    outcome: Result<Reply, Failure>,
    reply: &mut Reply,
) -> Outcome {
    decide(space, transaction, remote.slots(), reply)?;
    match outcome {
        Ok(response) => reply.append(response),
        Err(failure) => reply.error(failure.text()),
    }
    Ok(())
}

/// Stores the decision that these slots must execute their writes, and begins the answer.
pub(crate) fn decide(
    space: &mut Keyspace<'_>,
    transaction: &Transaction,
    slots: Vec<Slot>,
    reply: &mut Reply,
) -> Outcome {
    if !slots.is_empty() {
        // The call's own data need room, and the decision does not.
        space.check_data()?;
        space.room.check(space.tables().bytes(), std::mem::take(&mut space.brings_data))?;
        let decision = [&transaction.to_bytes()[..], &bytes_of(&slots)].concat();
        space.put_record(&decision_name(transaction.nonce), &decision, 0);
        space.exempt_record();
    }
    begin_committed(space, slots, reply);
    Ok(())
}

/// Runs the call of one client, or those of several.
pub(crate) fn run_call(space: &mut Keyspace<'_>, call: &[&[u8]], reply: &mut Reply) -> Outcome {
    match Envelope::read(call) {
        Some(Envelope::Each(calls)) => run_each(space, calls, reply),
        Some(Envelope::Serve(id, pop @ [_, ..]))
            if space.remote.is_some() && space.rules().serves_guests() =>
        {
            serve_guests(space, id, pop, reply)
        }
        _ => space.call(call, reply),
    }
}

/// Runs the calls of several clients, one after another. A limit undoes all of them.
fn run_each(space: &mut Keyspace<'_>, calls: &[&[u8]], reply: &mut Reply) -> Outcome {
    reply.array(calls.len());
    let mut owed = OwedKeys::new(space.rules().serves_waiters_between_calls());
    let mut arguments = Arguments::new();
    for call in calls {
        let start = reply.len();
        let args = arguments.read(call).ok_or(MALFORMED)?;
        let outcome = owed.guard(space, |space| space.call(args, reply));
        reply.catch(start, outcome)?;
        whole::check_reply(space, reply)?;
    }
    Ok(())
}

/// `RESOLVE`: returns the transaction's decision, and aborts the transaction if it has neither a decision nor a lease.
pub(crate) fn resolve(space: &mut Keyspace<'_>, transaction: &Transaction) -> Answer<'static> {
    if let Some(decision) = space.record(&decision_name(transaction.nonce)) {
        let slots = decision.value().get(Transaction::BYTES..).and_then(slots_of);
        return Answer::Committed(slots.unwrap_or_default(), &[]);
    }
    if let Ok(Some(prepared)) = Prepared::of(space, transaction) {
        // The transaction's own coordinator asks without a lease.
        let has_lease =
            space.now_ms() < prepared.until_ms || is_planted(PlantedBug::AskingRenewsHold);
        if has_lease && transaction.lease_ms > 0 {
            return Answer::Alive;
        }
        prepared.remove(space);
        transfers::unstage(space, transaction.nonce);
    }
    let fence = fence_of(space);
    // A gateway may remember a higher fence, from before a recovery emptied the slot. No later abort may raise the fence to that value.
    if (fence..NO_FENCE - 1).contains(&transaction.fence) {
        space.put_record(&[FENCE], &(transaction.fence + 1).to_le_bytes(), 0);
        space.exempt_record();
    }
    Answer::Aborted
}

/// `FORGET`: removes the decision, once every slot has executed its writes.
pub(crate) fn forget(space: &mut Keyspace<'_>, it: &Transaction, reply: &mut Reply) -> Outcome {
    space.record_cursor(&decision_name(it.nonce)).remove();
    reply.ok();
    Ok(())
}

pub(crate) fn fence_of(space: &Keyspace<'_>) -> u64 {
    space.record(&[FENCE]).and_then(|record| take_word(&mut record.value())).unwrap_or(0)
}
