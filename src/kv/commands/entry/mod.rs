//! The entry point for logged calls and reads: unwraps envelopes, dispatches the command and finishes the reply.

pub(crate) mod dry_run;
mod envelopes;
pub(crate) mod restoring;
mod stage;
mod staged_acl;

use sunstar_base::Slot;
use sunstar_base::restore::RESTORING;
use sunstar_base::stage::{CROWDED, OPERATIONS, Owner, STAGE};
use sunstar_txn::Step;
use sunstar_txn::envelope::StepCall::{
    Malformed, ReadAfterLockRelease, ReadForRehearsal, ReadKeyVersion, ReadWithKeyVersion,
    ReadWithLastChangeIndex, RunIfKeysInGroup, RunUnderLock,
};
use sunstar_txn::envelope::{CallArgs, Envelope};

use super::blocking;
use super::cross::lock_free_reads::{self, read_with_last_change_index, read_with_version_hash};
use super::cross::{local, pipelines};
use super::dispatch::run_command;
use super::native::operations;
use super::rehearsal::query_handler;
use super::scripts::by_hash;
use crate::api::command::Status;
use crate::api::limits::Limits;
use crate::api::memory_budget::OutOfMemory;
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::inline_args::Arguments;
use crate::calls::keyspace::{CallContext, GroupLogPosition};
use crate::calls::{Keyspace, Outcome, Reply, atomicity};
use crate::locks::conflicts::Conflict;
use crate::state::State;

/// Executes a logged call in `slot`. If the status is `Ok`, `buffer` holds the reply. `WindowExceeded` means that the
/// call refers to a script source that the group lacks.
///
/// # Errors
/// If the call exceeds its memory budget. Nothing was changed.
pub(crate) fn execute(
    state: &mut State,
    slot: Slot,
    owner: Option<Owner>,
    string_max: usize,
    call: &[u8],
    bounds: CallContext<'_>,
    buffer: &mut Vec<u8>,
) -> Result<Status, OutOfMemory> {
    if !state.tables.owns(slot) {
        return Ok(Status::WrongSlot);
    }
    let mut space = Keyspace::for_write(state, run_command, slot, bounds);
    space.string_bytes_max = string_max;
    if by_hash::has_missing_source(&space, call) {
        return Ok(Status::WindowExceeded);
    }
    let mut reply = begin_reply(&mut space, owner, std::mem::take(buffer));
    space.start_work_meter();
    let outcome = match Arguments::new().parse(call) {
        None => Err(MALFORMED),
        Some(args) if space.rolls_back_if_over_limit() => {
            atomicity::run_atomically(&mut space, &mut reply, |space, reply| {
                unwrap_and_run(space, args, reply)
                    .and_then(|()| stage::store_long_reply(space, reply))
            })
        }
        Some(args) => unwrap_and_run(&mut space, args, &mut reply),
    };
    space.tables().revoke_slot_access();
    if let Err(Failure::NoMemory(oom)) = outcome {
        return Err(oom);
    }
    let status;
    (status, *buffer) = finish_reply(&space, outcome, reply);
    Ok(status)
}

/// Executes a read-only call in `slot`, and returns a status and bytes. The status is `UnknownCommand` if the call may
/// write. If it is `WrongSlot`, the bytes list the key locks that the client must wait for.
pub(crate) fn execute_read(
    state: &State,
    slot: Slot,
    owner: Option<Owner>,
    call: &[u8],
    origin: GroupLogPosition,
    limits: &Limits,
) -> (Status, Vec<u8>) {
    if state.tables.is_closed() && !restoring::admits_call(call) {
        return (Status::Restoring, Vec::new());
    }
    if let Some(answer) = lock_free_reads::get_with_last_change_index(state, origin, slot, call) {
        return (Status::Ok, answer);
    }
    let answer = answer_read(state, slot, owner, call, origin, limits);
    state.tables.revoke_slot_access();
    answer
}

#[inline]
fn answer_read(
    state: &State,
    slot: Slot,
    owner: Option<Owner>,
    call: &[u8],
    origin: GroupLogPosition,
    limits: &Limits,
) -> (Status, Vec<u8>) {
    let mut space = Keyspace::for_read(state, run_command, slot, origin, limits);
    let mut reply = begin_reply(&mut space, owner, state.spare_reply.take());
    let mut arguments = Arguments::new();
    let Some(mut args) = arguments.parse(call) else {
        return finish_reply(&space, Err(MALFORMED), reply);
    };
    if args[0] == STAGE
        && let Some(piece) = stage::fetch_piece(&space, args)
    {
        return (Status::Ok, piece);
    }
    let mut envelope = Envelope::read(args);
    if let Some(Envelope::TxnStep(step @ (ReadForRehearsal(..) | Malformed(Some(Step::Ask))))) =
        &envelope
    {
        let outcome = query_handler::handle_queries(&mut space, step, &mut reply);
        return finish_read(&space, outcome, reply);
    }
    if by_hash::has_missing_source(&space, call) {
        return (Status::WindowExceeded, Vec::new());
    }
    space.updates_access_stats = !matches!(envelope, Some(Envelope::NoTouch(_)));
    if let Some(Envelope::NoTouch(call)) = envelope {
        (args, envelope) = (call, Envelope::read(call));
    }
    let opened = unwrap_envelopes(&mut space, args, &mut envelope);
    if state.tables.is_slot_locked(slot) {
        return finish_reply(
            &space,
            Err(space.fail_locked(Conflict::with_locked_slot(slot))),
            reply,
        );
    }
    let step = match &envelope {
        Some(Envelope::TxnStep(step)) if space.rules().has_holds() => Some(step),
        _ => None,
    };
    let args = match (opened, step) {
        (Err(failure), _) => return finish_reply(&space, Err(failure), reply),
        (Ok(args), None) => args,
        (_, Some(RunIfKeysInGroup(call))) => space.maybe_track_reads(call),
        (
            _,
            Some(ReadWithKeyVersion(call) | ReadKeyVersion(call) | ReadWithLastChangeIndex(call)),
        ) => call,
        (_, Some(ReadAfterLockRelease { awaited_pipeline_locks, call })) => {
            let check = |known| pipelines::check_older_pipeline_locks(&space, known);
            match awaited_pipeline_locks.map_or(Ok(None), check) {
                Ok(None) => call,
                Ok(Some(answer)) => return (Status::Ok, answer),
                Err(failure) => return finish_reply(&space, Err(failure), reply),
            }
        }
        _ => return finish_reply(&space, Err(MALFORMED), reply),
    };
    let call = Call::from_args(&space, args);
    if !call.is_read_only() {
        return (Status::UnknownCommand, Vec::new());
    }
    space.start_work_meter();
    let mut outcome = match step {
        Some(RunIfKeysInGroup(_)) => {
            local::try_in_one_group(&mut space, call, &mut reply).map(drop)
        }
        Some(ReadWithLastChangeIndex(_)) => {
            read_with_last_change_index(&mut space, call, &mut reply)
        }
        Some(ReadWithKeyVersion(_)) => read_with_version_hash(&mut space, call, true, &mut reply),
        Some(ReadKeyVersion(_)) => read_with_version_hash(&mut space, call, false, &mut reply),
        _ => {
            stage::give_up_early_if_crowded(&space, &mut reply);
            call.run_with_dispatcher(run_command, &mut space, &mut reply)
        }
    };
    if space.rolls_back_if_over_limit() {
        outcome = outcome.and_then(|()| atomicity::check_call_limits(&space, reply.len()));
    }
    finish_read(&space, outcome, reply)
}

/// Strips the wrappers that a gateway puts around a command, to supply script sources or to let it use the keys that
/// its pipeline has locked. Returns the inner command; any further wrapper is left in `envelope`.
#[inline]
fn unwrap_envelopes<'a>(
    space: &mut Keyspace<'_>,
    mut args: CallArgs<'a>,
    envelope: &mut Option<Envelope<'a>>,
) -> Outcome<CallArgs<'a>> {
    // A piecewise upload (`STAGE`) may contain a `ScriptSources` wrapper. So that wrapper must not contain a `STAGE`, or
    // the two could nest without limit.
    if let Some(Envelope::ScriptSources(list, call @ [name, ..])) = *envelope
        && *name != STAGE
        && space.rules().keeps_scripts()
    {
        by_hash::load_sources(space, list)?;
        (args, *envelope) = (call, Envelope::read(call));
    }
    match *envelope {
        Some(Envelope::TxnStep(RunUnderLock { lock_id, call })) if space.rules().has_holds() => {
            *envelope = Envelope::read(call);
            pipelines::require_pipeline_lock(space, lock_id.ok_or(MALFORMED)?).map(|()| call)
        }
        _ => Ok(args),
    }
}

/// Creates an empty reply. It may exceed a frame if `owner` is given and the cluster version supports piecewise replies.
#[inline]
fn begin_reply(space: &mut Keyspace<'_>, owner: Option<Owner>, buffer: Vec<u8>) -> Reply {
    space.piece_owner = owner.filter(|_| space.rules().has_long_values());
    space.new_client_reply(buffer)
}

fn unwrap_and_run(space: &mut Keyspace<'_>, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let mut envelope = Envelope::read(args);
    let args = unwrap_envelopes(space, args, &mut envelope)?;
    // The internal calls below are not in the command table, so that they cannot be nested in another call.
    let rules = space.rules();
    let outcome = match (&envelope, args) {
        (Some(Envelope::TxnStep(subcommand)), _) if rules.has_holds() => {
            envelopes::run_txn_step(space, subcommand, reply)
        }
        (Some(Envelope::LockRequest(call)), _) if rules.locks_keys() => {
            envelopes::run_lock_call(space, call, reply)
        }
        (_, [STAGE, ..]) if rules.has_long_values() => {
            stage::handle_piecewise_upload(space, args, unwrap_and_run, reply)
        }
        _ if space.tables().is_slot_locked(space.slot) => {
            Err(space.fail_locked(Conflict::with_locked_slot(space.slot)))
        }
        (_, [OPERATIONS, ..]) if rules.has_long_values() => operations::run(space, args, reply),
        (_, [RESTORING, run, call @ ..]) if rules.closes_while_restoring() && !call.is_empty() => {
            restoring::handle(space, run, call, reply)
        }
        (Some(Envelope::BlockingWait { subcommand: b"RENEW", id, call: call @ [_, ..] }), _)
            if space.tables().is_closed() =>
        {
            restoring::end_wait(space, id, call, reply)
        }
        (Some(Envelope::BlockingWait { subcommand, id, call: call @ [_, ..] }), _)
            if rules.has_blocking_commands() =>
        {
            let outcome = blocking::handle_blocking_wait_call(space, subcommand, id, call, reply);
            // Exempt this from the check for new data in full memory: a pop only moves elements, and undoing one must
            // not fail.
            space.adds_data = false;
            if space.is_push_back_locked { Err(Failure::Locked) } else { outcome }
        }
        _ => Call::from_args(space, args).run_with_dispatcher(run_command, space, reply),
    };
    if !(space.rolls_back_if_over_limit() && outcome.as_ref().is_err_and(Failure::is_limit_error)) {
        // Blocked clients are served next, and may use any key of the slot. Drop this call's right to use locked keys
        // first, or they would inherit it and bypass other clients' locks or reservations.
        space.tables().revoke_access_if_locked_twice();
        space.lock_state.lock_requester.priority = None;
        blocking::serve_waiters(space);
    }
    outcome
}

#[inline]
fn finish_read(space: &Keyspace<'_>, outcome: Outcome, mut reply: Reply) -> (Status, Vec<u8>) {
    if outcome.is_ok() {
        stage::buffer_read_reply(space, &mut reply);
    }
    finish_reply(space, outcome, reply)
}

fn finish_reply(space: &Keyspace<'_>, outcome: Outcome, mut reply: Reply) -> (Status, Vec<u8>) {
    if let Err(failure) = outcome {
        reply.truncate(0);
        match failure {
            Failure::ValueTooLarge => return (Status::ValueTooLarge, reply.into_bytes()),
            Failure::Locked => return (Status::WrongSlot, space.encode_locks_to_await()),
            Failure::Crowded => reply.push_raw(CROWDED),
            _ => reply.error(failure.message()),
        }
    }
    (Status::Ok, reply.into_bytes())
}
