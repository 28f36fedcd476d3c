//! A participant in two-phase commit: any of a transaction's slots except the one that decides it (the home). It
//! dry-runs its requests at the prepare, and executes them at the commit.

use std::ops::Range;

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, call_of};
use sunstar_commands::{Flags, Id};
use sunstar_meter::CommandWorkLimits;
use sunstar_store::indexes::{Lock, LockKind};
use sunstar_txn::encoding::take_argument;
use sunstar_txn::envelope::CoveredSlots;
use sunstar_txn::{Answer, Transaction};

use super::answers::{reply_lock_conflict, write_answer};
use super::prepared::{HoldRecord, LOG2_RNG_DRAWS_PER_REQUEST, WriteSet};
use super::txn_step::{StepRejection, TxnStep, validity_window};
use super::{grouped, prefetch, replay, transfers};
use crate::api::memory_budget::MemoryBudget;
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED, limit_error};
use crate::calls::inline_args::Arguments;
use crate::calls::key_usage::LockBehavior;
use crate::calls::remote::{LIMIT_ERROR_TAG, request_digest};
use crate::calls::reply::ReplyLimit;
use crate::calls::{Keyspace, Outcome, Reply, atomicity, work};
use crate::commands::blocking::AwaitedKeys;
use crate::commands::keyspace;
use crate::locks::conflicts::{Conflict, conflict_in_slots};

/// Handles `HOLD`, the prepare phase of two-phase commit, for one slot, a slot range or the whole group. Replaces
/// whatever the same transaction prepared here earlier.
pub(crate) fn prepare(
    space: &mut Keyspace<'_>,
    step: &TxnStep,
    requests: &[u8],
    extent: CoveredSlots,
    reply: &mut Reply,
) -> Outcome {
    if matches!(extent, CoveredSlots::Range(last) if (space.slot..=last).contains(&step.transaction.home))
    {
        return Err(MALFORMED);
    }
    let Some(prepared) = begin_prepare(space, step, extent, reply)? else { return Ok(()) };
    finish_prepare(space, step, prepared, requests, reply)
}

/// Starts the prepare phase in this slot, and returns the record to store for the transaction. If someone else has
/// locked the slot, writes a rejection to `reply` and returns `None`.
pub(crate) fn begin_prepare(
    space: &mut Keyspace<'_>,
    step: &TxnStep,
    extent: CoveredSlots,
    reply: &mut Reply,
) -> Outcome<Option<HoldRecord>> {
    match extent {
        CoveredSlots::Slot => {}
        CoveredSlots::Range(last) if last >= space.slot => {
            return begin_slot_range_prepare(space, step, last, reply);
        }
        _ => return Err(MALFORMED),
    }
    match HoldRecord::find(space, &step.transaction) {
        Ok(existing) => Ok(Some(HoldRecord::new(space, step.transaction, existing.as_ref()))),
        Err(busy) => {
            reply_lock_conflict(space, &busy, Conflict::with_locked_slot(space.slot), reply)
                .map(|()| None)
        }
    }
}

/// Like [`begin_prepare`], but prepares a whole slot range. While the transaction waits for existing locks in the range, no new
/// ones are granted, so that it cannot starve.
fn begin_slot_range_prepare(
    space: &mut Keyspace<'_>,
    step: &TxnStep,
    last: Slot,
    reply: &mut Reply,
) -> Outcome<Option<HoldRecord>> {
    let (range, tables) = (space.slot..=last, space.tables());
    let existing = match HoldRecord::find_for_slot_range(space, &step.transaction, last) {
        Ok(Some(existing)) if existing.locked_range_end != Some(last) => return Err(MALFORMED),
        Ok(existing) => existing,
        Err(busy) => {
            let locked = tables.locked_range(range).map_or(last, |other| last.min(*other.end()));
            return reply_lock_conflict(space, &busy, Conflict::with_locked_slot(locked), reply)
                .map(|()| None);
        }
    };
    let mut slots = (space.slot.number()..=last.number()).filter_map(Slot::new);
    if let Some(unowned) = slots.find(|&slot| !tables.owns(slot)) {
        return write_answer(reply, &Answer::Lacks(unowned)).map(|()| None);
    }
    // A blocked client with a reserved key goes first, or the transaction would see its element. The reservation may be
    // newer than the transaction's record or its place in the queue: the lock holder that it has awaited may have pushed.
    let (position, is_new) = (step.queue_position(space), existing.is_none());
    let yields = step.yields_to_waiters(space.rules()) || is_new && position.arrival_rank.is_none();
    let has_priority = |it: &Lock| match it.kind {
        LockKind::Reserved => yields,
        _ => is_new && position.is_behind(it),
    };
    if let Some(conflict) = conflict_in_slots(tables, &range, has_priority) {
        return step.refuse(space, StepRejection::Locked(conflict), reply).map(|()| None);
    }
    let base = HoldRecord::new(space, step.transaction, existing.as_ref());
    let mut prepared = HoldRecord { locked_range_end: Some(last), locked_keys: None, ..base };
    let holder = conflict_in_slots(tables, &range, |it| {
        matches!(it.kind, LockKind::Prepared | LockKind::Pipeline)
    });
    if holder.is_some() || tables.has_locked_slot_in(&range) {
        prepared.clear_execution_context();
        prepared.store(space, 0);
        space.exempt_from_memory_limit();
        match holder {
            Some(conflict) => reply_lock_conflict(space, &Answer::Draining, conflict, reply)?,
            None => write_answer(reply, &Answer::Draining)?,
        }
        return Ok(None);
    }
    Ok(Some(prepared))
}

fn finish_prepare(
    space: &mut Keyspace<'_>,
    step: &TxnStep,
    mut prepared: HoldRecord,
    requests: &[u8],
    reply: &mut Reply,
) -> Outcome {
    // The requests are in memory twice: in the call, and in the hold record.
    let bytes = 2 * requests.len();
    space.check_working_memory(bytes)?;
    let requests = arguments_of(requests).ok_or(MALFORMED)?;
    let (is_time_set, start) =
        (step.adopt_time(space, &mut prepared), space.state_mut().savepoint());
    prepared.remove(space);
    step.begin_answer(&Answer::Receipt(&space.slot.number().to_le_bytes()), reply);
    let (savepoint, before) = (space.state_mut().savepoint(), space.tables().memory());
    let data = space.tables().total_data().bytes;
    let awaited = AwaitedKeys::new(step.params.is_some_and(|it| it.is_multi_client));
    let try_all = |space: &mut Keyspace<'_>| {
        space.with_working_memory(bytes, |space| {
            prepared.run_in_context(space, |space| {
                run_requests(space, &requests, awaited, false, reply)
            })
        })
    };
    let (tried, mut usage) = space.with_lock_state(step.initial_lock_state(&prepared), |space| {
        let is_grouped = step.may_use_all_group_slots;
        if is_grouped {
            grouped::with_all_group_slots(space, true, try_all)
        } else {
            try_all(space)
        }
    });
    prepared.writes_by_slot =
        usage.group_txn_step.as_mut().and_then(|it| it.encoded_writes.take()).unwrap_or_default();
    let growth = space.tables().memory().saturating_sub(before);
    let fits = space.check_maxmemory_at_prepare(prepared.transaction.nonce, data);
    // Only the writes decide whether this adds data. Storing the prepared transaction takes memory too, but that must
    // not get a delete rejected when memory is full.
    let adds_data = space.adds_data && growth > 0;
    space.roll_back(savepoint);
    let validity = validity_window(space, &usage);
    if let Some(refusal) = step.validate_and_lock(space, &mut prepared, usage, true) {
        space.roll_back(start);
        return step.refuse(space, refusal, reply);
    }
    let validity = if is_time_set { validity } else { validity.without_bounds() };
    step.end_answer(space, &prepared, validity, reply);
    space.adds_data = adds_data;
    prepared.encoded_writes = call_of(tried?);
    fits?;
    store_hold_record(space, &prepared, before..before + growth)
}

/// Stores a prepared transaction, and reserves the memory that its commit will need. `bytes` runs from the data's size
/// before the transaction's writes to its size after them.
pub(crate) fn store_hold_record(
    space: &mut Keyspace<'_>,
    prepared: &HoldRecord,
    bytes: Range<u64>,
) -> Outcome {
    space.budget.check(bytes.end, space.adds_data)?;
    prepared.store(space, bytes.end - bytes.start);
    if bytes.is_empty()
        && prepared.all_writes(space.slot).all(|it| only_removes_keys(space, it.encoded_writes))
    {
        space.exempt_from_memory_limit();
    }
    Ok(())
}

/// Returns whether `writes` only remove keys, so that their hold record contains no values.
fn only_removes_keys(space: &Keyspace<'_>, mut writes: &[u8]) -> bool {
    std::iter::from_fn(|| take_argument(&mut writes).and_then(arguments_of)).all(|args| {
        let call = Call::from_args(space, &args);
        keyspace::is_flush(call) || call.command.is_some_and(|it| it.has(Flags::REMOVES_KEYS))
    })
}

/// Executes a transaction's requests and appends their replies to `replies`, until one exceeds a limit. Returns the
/// requests that may write, unless the whole group is prepared at once: then they go to `space.key_usage`. `is_final`
/// means that the caller will not roll them back.
pub(crate) fn run_requests<'r>(
    space: &mut Keyspace<'_>,
    requests: &[&'r [u8]],
    mut awaited: AwaitedKeys,
    is_final: bool,
    replies: &mut Reply,
) -> Outcome<Vec<&'r [u8]>> {
    let (mut writes, mut buffer) = (Vec::new(), Vec::new());
    let is_grouped = space.lock_state.group_txn_step.is_some();
    if is_grouped {
        prefetch::prefetch_requests(space.tables(), requests);
    }
    let mut arguments = Arguments::new();
    for (request, number) in requests.iter().zip(0..) {
        let call = Call::from_args(space, arguments.parse(request).ok_or(MALFORMED)?);
        let is_script = is_grouped && call.id().is_some_and(grouped::is_script);
        let is_valid = stays_in_locked_slots(call, space.slot_range.is_some());
        if !is_valid && !is_script && !transfers::is_transfer_request(space, call) {
            return Err(MALFORMED);
        }
        // Seed a write's randomness by its index among writes only, so it is the same when commit reruns just those.
        let reads = call.is_read_only();
        let command_index = if reads { !number } else { writes.len() as u64 };
        space.set_random_numbers_drawn(command_index << LOG2_RNG_DRAWS_PER_REQUEST);
        if !reads && !is_grouped {
            writes.push(*request);
        }
        let mut reply = space.new_nested_reply(buffer);
        // At the prepare, skip the dry run of a trailing `FLUSHDB` or `FLUSHALL`, since no later request depends on it.
        // That lets it remove any amount of data.
        let is_last = number + 1 == requests.len() as u64;
        let outcome = if is_last && !is_final && keyspace::is_flush(call) {
            reply.ok();
            Ok(())
        } else if is_grouped {
            awaited.run_unless_key_is_awaited(space, |space| {
                grouped::run_request(space, call, request, &mut reply)
            })
        } else {
            awaited.run_unless_key_is_awaited(space, |space| {
                transfers::run_request(space, call, &mut reply)
            })
        };
        if is_final {
            space.tables_mut().seal_feed_events();
        }
        space.check_working_memory(replies.copied_bytes() + 2 * reply.len())?;
        let outcome = atomicity::check_call_limits(space, reply.len()).and(outcome);
        if space.may_queue_for_lock() {
            return Err(Failure::Locked);
        }
        if let Err(failure @ Failure::NoMemory(_)) = outcome {
            return Err(failure);
        }
        if let Err(failure) = &outcome {
            reply.truncate(0);
            if failure.is_limit_error() {
                let tagged = [&[LIMIT_ERROR_TAG], failure.message().as_bytes()].concat();
                reply.push_raw(&tagged);
            } else {
                reply.error(failure.message());
            }
        }
        if is_grouped && replies.len() + reply.len() > grouped::PREPARE_BYTES_MAX {
            return Err(grouped::refuse_large_reply(space));
        }
        buffer = reply.into_bytes();
        let length = u32::try_from(buffer.len()).map_err(|_| Failure::ValueTooLarge)?;
        replies.push_raw(&request_digest(request).to_le_bytes());
        replies.push_raw(&length.to_le_bytes());
        replies.push_raw(&buffer);
        if outcome.is_err_and(|failure| failure.is_limit_error()) {
            break;
        }
        replies.check_size()?;
    }
    Ok(writes)
}

/// Returns whether a request is sure to stay within its slot, or within its locked slot range if `has_range`.
fn stays_in_locked_slots(call: Call<'_>, has_range: bool) -> bool {
    call.scope.is_across == has_range
        && call.id().is_some_and(|id| match (id, call.args) {
            // An `EXEC` without queued commands only checks one watched key.
            (Id::CALL_EXEC, [_, b"1", _, _])
            | (Id::CALL_CLOCK | Id::CALL_MEMORY | Id::CALL_OBJECT, _) => true,
            (Id::CALL_KEYSPACE, _) => has_range,
            _ => id.is_keyed(),
        })
}

/// Aborts the transaction in this slot and releases its locks (`DROP`). Idempotent, and harmless after the commit.
pub(crate) fn abort(space: &mut Keyspace<'_>, it: &Transaction, reply: &mut Reply) -> Outcome {
    if let Ok(Some(prepared)) = HoldRecord::find(space, it) {
        prepared.remove(space);
        transfers::remove_uploaded_values(space, it.nonce);
    }
    reply.ok();
    Ok(())
}

/// Executes the writes that this transaction has prepared here, if any. No limit applies to them, nor to serving the
/// clients that wait for them.
///
/// Fails if a write still cannot run, which is a bug. The call is then undone, so the record keeps its writes and the
/// health check `slot_held` reports it.
pub(crate) fn commit_prepared(space: &mut Keyspace<'_>, transaction: &Transaction) -> Outcome {
    let Ok(Some(prepared)) = HoldRecord::find(space, transaction) else { return Ok(()) };
    prepared.remove(space);
    apply_prepared(space, &prepared)?;
    transfers::remove_uploaded_values(space, transaction.nonce);
    space.lock_state.lock_behavior = LockBehavior::WaitWithoutLocking;
    if !space.rules().commits_without_limits() {
        space.start_work_meter();
    }
    Ok(())
}

/// Commits the writes that a transaction has prepared in the current slot. Skips writes to slots that this group does
/// not own, which occur after disaster recovery has reassigned slots, or when a backup commits one slot at a time.
pub(crate) fn apply_prepared(space: &mut Keyspace<'_>, prepared: &HoldRecord) -> Outcome {
    space.budget = MemoryBudget::UNLIMITED;
    space.lock_state.lock_behavior = LockBehavior::IgnoreLocks;
    if !prepared.writes_by_slot.is_empty() {
        prefetch::prefetch_slot_writes(space.tables(), prepared.all_writes(space.slot).skip(1));
    }
    // The replies are discarded, because they were already returned by the prepare.
    let reply = &mut Reply::new_for_client(Vec::new(), ReplyLimit::NONE);
    let mut parts = prepared.all_writes(space.slot);
    parts.next().map_or(Ok(()), |own| {
        prepared.run_in_context(space, |space| run_slot_writes(space, own, reply))
    })?;
    for part in parts {
        if space.tables().owns(part.slot) {
            space.in_scope(part.slot, space.scope, |space| {
                part.execution_context
                    .run_in_context(space, |space| run_slot_writes(space, part, reply))
            })?;
        }
    }
    Ok(())
}

fn run_slot_writes(space: &mut Keyspace<'_>, part: WriteSet<'_>, reply: &mut Reply) -> Outcome {
    let WriteSet { command_index, mut encoded_writes, .. } = part;
    let mut command_index = u64::from(command_index);
    let mut arguments = Arguments::new();
    while let Some(args) = take_argument(&mut encoded_writes).and_then(|it| arguments.parse(it)) {
        space.set_random_numbers_drawn(command_index << LOG2_RNG_DRAWS_PER_REQUEST);
        command_index += 1;
        let call = Call::from_args(space, args);
        if space.rules().commits_without_limits() {
            run_committed_write(space, call, encoded_writes.is_empty(), reply)?;
        } else {
            replay::apply_committed_write(space, call);
        }
        space.tables_mut().seal_feed_events();
    }
    Ok(())
}

fn run_committed_write(
    space: &mut Keyspace<'_>,
    call: Call<'_>,
    is_last: bool,
    reply: &mut Reply,
) -> Outcome {
    reply.truncate(0);
    // Run a final `FLUSHDB` or `FLUSHALL` without limits: the prepare phase skipped it, and reserved no undo memory.
    let outcome = if is_last && space.slot_range.is_some() && keyspace::is_flush(call) {
        run_unmetered_flush_command(space, call, reply)
    } else {
        work::start_meter(u64::MAX, &CommandWorkLimits::UNLIMITED);
        transfers::run_request(space, call, reply)
    };
    match outcome {
        // Ignore an ordinary command error: the same error occurred when preparing, so the client already has it.
        Ok(()) | Err(Failure::Error(_)) => Ok(()),
        Err(failure) => {
            Err(limit_error(format!("ERR a committed write failed: {}", failure.message())))
        }
    }
}

/// Runs a call's final `FLUSHDB` or `FLUSHALL` without limits. Nothing can fail later, so no undo data is kept.
pub(super) fn run_unmetered_flush_command(
    space: &mut Keyspace<'_>,
    call: Call<'_>,
    reply: &mut Reply,
) -> Outcome {
    work::start_meter(u64::MAX, &CommandWorkLimits::UNLIMITED);
    space.budget = MemoryBudget::UNLIMITED;
    space.tables_mut().commit_journal();
    let outcome = call.run(space, reply);
    space.tables_mut().begin_journal();
    outcome
}
