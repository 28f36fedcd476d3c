//! A participant in two-phase commit: a slot other than the primary. It tries its requests out at the prepare, and executes
//! them at the commit.

use std::ops::Range;

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, push_argument};
use sunstar_commands::{Flags, Id};
use sunstar_meter::Terms;
use sunstar_store::indexes::{Lock, LockKind};
use sunstar_txn::encoding::take_argument;
use sunstar_txn::envelope::Extent;
use sunstar_txn::{Answer, Transaction};

use super::answers::{refuse, write_answer};
use super::prepared::{DRAWS_APART, ExecutionContext, Part, Prepared};
use super::proposal::{Proposal, Refusal, validity_of};
use super::{fetching, grouped, legacy, transfers};
use crate::api::allowance::Room;
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED, limit};
use crate::calls::keyspace::Keyspace;
use crate::calls::remote::{LIMIT, digest_of};
use crate::calls::reply::{Bound, Reply};
use crate::calls::usage::Role;
use crate::calls::words::Arguments;
use crate::calls::{Outcome, whole, work};
use crate::commands::blocking::OwedKeys;
use crate::commands::keyspace;
use crate::locks::conflicts::{Conflict, conflict_in};
use crate::planted::{PlantedBug, is_planted};

/// `HOLD`: prepares these requests in this slot, its group, or the range from here to `last`. They replace the transaction's earlier ones.
pub(crate) fn prepare(
    space: &mut Keyspace<'_>,
    proposal: &Proposal,
    requests: &[u8],
    extent: Extent,
    reply: &mut Reply,
) -> Outcome {
    if matches!(extent, Extent::Range(last) if (space.slot..=last).contains(&proposal.transaction.home))
    {
        return Err(MALFORMED);
    }
    let Some(prepared) = admit(space, proposal, extent, reply)? else { return Ok(()) };
    grant(space, proposal, prepared, requests, reply)
}

/// The record that the transaction is to get. `None` if others have locked whole slots; the answer then says so.
pub(crate) fn admit(
    space: &mut Keyspace<'_>,
    proposal: &Proposal,
    extent: Extent,
    reply: &mut Reply,
) -> Result<Option<Prepared>, Failure> {
    match extent {
        Extent::Slot => {}
        Extent::Range(last) if last >= space.slot => {
            return admit_to_range(space, proposal, last, reply);
        }
        _ => return Err(MALFORMED),
    }
    match Prepared::of(space, &proposal.transaction) {
        Ok(own) => Ok(Some(Prepared::new(space, proposal.transaction, own.as_ref()))),
        Err(busy) => {
            refuse(space, &busy, Conflict::with_locked_slot(space.slot), reply).map(|()| None)
        }
    }
}

/// Like [`admit`] for a range. The range keeps new locks away while it waits for the present ones, or a steady stream of
/// them would starve it.
fn admit_to_range(
    space: &mut Keyspace<'_>,
    proposal: &Proposal,
    last: Slot,
    reply: &mut Reply,
) -> Result<Option<Prepared>, Failure> {
    let (range, tables) = (space.slot..=last, space.tables());
    let own = match Prepared::of_range(space, &proposal.transaction, last) {
        Ok(Some(own)) if own.last != Some(last) => return Err(MALFORMED),
        Ok(own) => own,
        Err(busy) => {
            let locked = tables.locked_range(range).map_or(last, |other| last.min(*other.end()));
            return refuse(space, &busy, Conflict::with_locked_slot(locked), reply).map(|()| None);
        }
    };
    let mut slots = (space.slot.number()..=last.number()).filter_map(Slot::new);
    if let Some(lacked) = slots.find(|&slot| !tables.owns(slot)) {
        return write_answer(reply, &Answer::Lacks(lacked)).map(|()| None);
    }
    // A client with a reserved key could not run in a locked range. So it goes first, but only once.
    let turn = proposal.turn(space);
    let goes_first =
        |it: &Lock| turn.follows(it) || it.kind == LockKind::Reserved && turn.arrival.is_none();
    if own.is_none()
        && let Some(conflict) = conflict_in(tables, &range, goes_first)
    {
        return proposal.refuse(space, Refusal::Locked(conflict), reply).map(|()| None);
    }
    let mut prepared = Prepared {
        last: Some(last),
        keys: None,
        ..Prepared::new(space, proposal.transaction, own.as_ref())
    };
    let holder = conflict_in(tables, &range, |it| {
        matches!(it.kind, LockKind::Prepared | LockKind::Pipeline)
    });
    if (holder.is_some() || tables.has_locked_slot_in(&range))
        && !is_planted(PlantedBug::RunOverHeldSlots)
    {
        prepared.drain();
        prepared.store(space, 0);
        space.exempt_record();
        match holder {
            Some(conflict) => refuse(space, &Answer::Draining, conflict, reply)?,
            None => write_answer(reply, &Answer::Draining)?,
        }
        return Ok(None);
    }
    Ok(Some(prepared))
}

fn grant(
    space: &mut Keyspace<'_>,
    proposal: &Proposal,
    mut prepared: Prepared,
    requests: &[u8],
    reply: &mut Reply,
) -> Outcome {
    // The requests take memory twice: in the call, and in the record.
    let bytes = 2 * requests.len();
    space.check_working_memory(bytes)?;
    let requests = arguments_of(requests).ok_or(MALFORMED)?;
    let (has_date, start) = (proposal.date(space, &mut prepared), space.state_mut().savepoint());
    prepared.remove(space);
    proposal.begin_answer(&Answer::Receipt(&space.slot.number().to_le_bytes()), reply);
    let (savepoint, before) = (space.state_mut().savepoint(), space.tables().bytes());
    let data = space.tables().all_data().bytes;
    let owed = OwedKeys::new(proposal.terms.is_some_and(|it| it.is_shared));
    let try_all = |space: &mut Keyspace<'_>| {
        space.with_working_memory(bytes, |space| {
            prepared.apply(space, |space| try_out(space, &requests, owed, false, reply))
        })
    };
    let (tried, mut usage) = space.using(proposal.usage(&prepared), |space| {
        if proposal.is_grouped { grouped::as_step(space, true, try_all) } else { try_all(space) }
    });
    prepared.parts = usage.grouped.as_mut().and_then(|it| it.parts.take()).unwrap_or_default();
    let growth = space.tables().bytes().saturating_sub(before);
    let fits = space.check_prepared_data(prepared.transaction.nonce, data);
    // The record is larger than what its writes remove, and must not be refused where they would free memory.
    let brings_data = space.brings_data && growth > 0;
    space.roll_back(savepoint);
    let validity = validity_of(space, &usage);
    if let Some(refusal) = proposal.judge(space, &mut prepared, usage, true) {
        space.roll_back(start);
        return proposal.refuse(space, refusal, reply);
    }
    let validity = if has_date { validity } else { validity.apart() };
    proposal.end_answer(space, &prepared, validity, reply);
    space.brings_data = brings_data;
    prepared.writes = tried?;
    fits?;
    keep(space, &prepared, before..before + growth)
}

/// Stores the record of a prepare whose writes make the tables grow over this range of bytes.
pub(crate) fn keep(space: &mut Keyspace<'_>, prepared: &Prepared, bytes: Range<u64>) -> Outcome {
    space.room.check(bytes.end, space.brings_data)?;
    prepared.store(
        space,
        if is_planted(PlantedBug::RunNeedsRoom) { 0 } else { bytes.end - bytes.start },
    );
    if bytes.is_empty() && prepared.all_parts(space.slot).all(|it| only_remove(space, it.writes)) {
        space.exempt_record();
    }
    Ok(())
}

/// Whether writes do nothing but remove keys. Their record then has names, and no values.
fn only_remove(space: &Keyspace<'_>, mut writes: &[u8]) -> bool {
    std::iter::from_fn(|| take_argument(&mut writes).and_then(arguments_of)).all(|args| {
        let call = Call::resolve(space, &args);
        keyspace::is_flush(call) || call.command.is_some_and(|it| it.has(Flags::REMOVES_KEYS))
    })
}

/// Executes requests and writes their receipt, up to the first that meets a limit. Returns those that may write.
/// `is_final`: the caller will not undo them. A grouped step keeps its writes in the usage instead.
pub(crate) fn try_out(
    space: &mut Keyspace<'_>,
    requests: &[&[u8]],
    mut owed: OwedKeys,
    is_final: bool,
    receipt: &mut Reply,
) -> Result<Vec<u8>, Failure> {
    let (mut writes, mut written, mut buffer) = (Vec::new(), 0, Vec::new());
    let is_grouped = space.usage.grouped.is_some();
    if is_grouped {
        fetching::fetch_requests(space.tables(), requests);
    }
    let mut arguments = Arguments::new();
    for (request, number) in requests.iter().zip(0..) {
        let call = Call::resolve(space, arguments.read(request).ok_or(MALFORMED)?);
        let is_script = is_grouped && call.id().is_some_and(grouped::is_script);
        if !is_request(call, space.range.is_some()) && !is_script && !transfers::is_one(space, call)
        {
            return Err(MALFORMED);
        }
        // Only writes run again, so they are numbered by themselves.
        let reads = call.reads();
        space.draw_from(if reads { !number } else { written } << DRAWS_APART);
        if !reads && !is_grouped {
            push_argument(&mut writes, request);
            written += 1;
        }
        let mut reply = space.inner_reply(buffer);
        // Nothing depends on a flush at the end. Left untried, it may be of any size.
        let is_last = number + 1 == requests.len() as u64;
        let outcome = if is_last && !is_final && keyspace::is_flush(call) {
            reply.ok();
            Ok(())
        } else if is_grouped {
            owed.guard(space, |space| grouped::run_request(space, call, request, &mut reply))
        } else {
            owed.guard(space, |space| transfers::run(space, call, &mut reply))
        };
        space.check_working_memory(receipt.copied() + 2 * reply.len())?;
        let outcome = whole::check_running(space, reply.len()).and(outcome);
        if space.may_queue() {
            return Err(Failure::Locked);
        }
        if let Err(failure @ Failure::NoRoom(_)) = outcome {
            return Err(failure);
        }
        if let Err(failure) = &outcome {
            reply.truncate(0);
            if failure.is_limit() {
                reply.encoded(&[&[LIMIT], failure.text().as_bytes()].concat());
            } else {
                reply.error(failure.text());
            }
        }
        if is_grouped && receipt.len() + reply.len() > grouped::BYTES_MAX {
            return Err(grouped::refuse_large_reply(space));
        }
        buffer = reply.into_bytes();
        let length = u32::try_from(buffer.len()).map_err(|_| Failure::TooLarge)?;
        receipt.encoded(&digest_of(request).to_le_bytes());
        receipt.encoded(&length.to_le_bytes());
        receipt.encoded(&buffer);
        if outcome.is_err_and(|failure| failure.is_limit()) {
            break;
        }
        receipt.check()?;
    }
    Ok(writes)
}

/// Whether a call can touch nothing but keys of its own slot, or of its range.
fn is_request(call: Call<'_>, has_range: bool) -> bool {
    call.scope.is_across == has_range
        && call.id().is_some_and(|id| match (id, call.args) {
            // Such an `EXEC` only checks one watched key.
            (Id::CALL_EXEC, [_, b"1", _, _])
            | (Id::CALL_CLOCK | Id::CALL_MEMORY | Id::CALL_OBJECT, _) => true,
            (Id::CALL_KEYSPACE, _) => has_range,
            _ => id.is_keyed(),
        })
}

/// `DROP`: releases the transaction's locks here. It may come twice, or after `RUN`.
pub(crate) fn abort(space: &mut Keyspace<'_>, it: &Transaction, reply: &mut Reply) -> Outcome {
    if let Ok(Some(prepared)) = Prepared::of(space, it) {
        prepared.remove(space);
        transfers::unstage(space, it.nonce);
    }
    reply.ok();
    Ok(())
}

/// Executes the writes that this transaction has prepared here, if any. No limit applies to them, nor to serving the
/// clients that wait for them.
///
/// Fails if a write cannot run all the same, which is a bug. The call is then undone, so the record keeps its writes and the
/// health rule `slot_held` names it.
pub(crate) fn commit_prepared(space: &mut Keyspace<'_>, transaction: &Transaction) -> Outcome {
    let Ok(Some(mut prepared)) = Prepared::of(space, transaction) else { return Ok(()) };
    prepared.remove(space);
    if is_planted(PlantedBug::HeldRunsLater) {
        prepared.context = ExecutionContext::of(space);
    }
    execute(space, &prepared)?;
    transfers::unstage(space, transaction.nonce);
    space.usage.role = Role::Command;
    if !commits_without_limits(space) {
        space.begin_work();
    }
    Ok(())
}

/// Executes the writes of a record of the present slot. A slot that is not here is passed over: a recovery has given it
/// to another group, or a backup is finishing one slot at a time.
pub(crate) fn execute(space: &mut Keyspace<'_>, prepared: &Prepared) -> Outcome {
    if !is_planted(PlantedBug::RunNeedsRoom) {
        space.room = Room::UNLIMITED;
    }
    space.usage.role = Role::Exempt;
    if !prepared.parts.is_empty() {
        fetching::fetch_parts(space.tables(), prepared.all_parts(space.slot).skip(1));
    }
    // Nobody reads the replies: the receipts had them.
    let reply = &mut Reply::outer(Vec::new(), Bound::NONE);
    let mut parts = prepared.all_parts(space.slot);
    parts
        .next()
        .map_or(Ok(()), |own| prepared.apply(space, |space| run_part(space, own, reply)))?;
    for mut part in parts {
        if space.tables().owns(part.slot) {
            space.within(part.slot, space.scope, |space| {
                if is_planted(PlantedBug::HeldRunsLater) {
                    part.context = ExecutionContext::of(space);
                }
                part.context.apply(space, |space| run_part(space, part, reply))
            })?;
        }
    }
    Ok(())
}

fn commits_without_limits(space: &Keyspace<'_>) -> bool {
    space.rules().commits_without_limits() && !is_planted(PlantedBug::CommitMeetsLimit)
}

fn run_part(
    space: &mut Keyspace<'_>,
    Part { ordinal, mut writes, .. }: Part<'_>,
    reply: &mut Reply,
) -> Outcome {
    let mut ordinal = u64::from(ordinal) + u64::from(is_planted(PlantedBug::RunDrawsAnew));
    let mut arguments = Arguments::new();
    while let Some(args) = take_argument(&mut writes).and_then(|it| arguments.read(it)) {
        space.draw_from(ordinal << DRAWS_APART);
        ordinal += 1;
        let call = Call::resolve(space, args);
        if commits_without_limits(space) {
            run_committed(space, call, writes.is_empty(), reply)?;
        } else {
            legacy::commit(space, call);
        }
    }
    Ok(())
}

fn run_committed(
    space: &mut Keyspace<'_>,
    call: Call<'_>,
    is_last: bool,
    reply: &mut Reply,
) -> Outcome {
    reply.truncate(0);
    // This flush was not tried out, so no memory is reserved for its journal.
    let outcome = if is_last && space.range.is_some() && keyspace::is_flush(call) {
        flush_without_limits(space, call, reply)
    } else {
        work::begin(u64::MAX, &Terms::UNLIMITED);
        transfers::run(space, call, reply)
    };
    match outcome {
        // The receipt had the same error, so the client has been told.
        Ok(()) | Err(Failure::Error(_)) => Ok(()),
        Err(failure) => Err(limit(format!("ERR a committed write failed: {}", failure.text()))),
    }
}

/// Runs a flush of any size that ends its call. Nothing can fail from here on, so it needs no journal.
pub(super) fn flush_without_limits(
    space: &mut Keyspace<'_>,
    call: Call<'_>,
    reply: &mut Reply,
) -> Outcome {
    work::begin(u64::MAX, &Terms::UNLIMITED);
    space.room = Room::UNLIMITED;
    space.tables_mut().commit();
    let outcome = call.run(space, reply);
    space.tables_mut().begin_journal();
    outcome
}
