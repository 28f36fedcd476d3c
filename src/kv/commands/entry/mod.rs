//! Where a call enters, from the log or as a read: its envelopes are opened, its command is dispatched, and its reply
//! is finished.

pub(crate) mod draft;
mod envelopes;
mod stage;
mod staged_rights;

use sunstar_base::Slot;
use sunstar_base::stage::{OPERATIONS, Owner, STAGE};
use sunstar_txn::Step;
use sunstar_txn::envelope::{Envelope, StepCall, Words};

use super::blocking;
use super::cross::{local, peeking, pipelines};
use super::dispatch::run_command;
use super::native::operations;
use super::rehearsal::scratch;
use super::scripts::named;
use crate::api::allowance::Shortage;
use crate::api::command::Status;
use crate::api::limits::Limits;
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::keyspace::{Bounds, Keyspace, Origin};
use crate::calls::reply::Reply;
use crate::calls::words::Arguments;
use crate::calls::{Outcome, whole};
use crate::locks::conflicts::Conflict;
use crate::planted::{PlantedBug, is_planted};
use crate::state::State;

/// Carries out a call of the slot `slot`, within an entry. `buffer` takes the reply, if the status is `Ok`. The
/// status `WindowExceeded` says that the call names a source which the group lacks.
///
/// # Errors
/// If the call needs more memory than it has room for. It has then changed nothing.
pub(crate) fn execute(
    state: &mut State,
    slot: Slot,
    owner: Option<Owner>,
    string_max: usize,
    call: &[u8],
    bounds: Bounds<'_>,
    buffer: &mut Vec<u8>,
) -> Result<Status, Shortage> {
    if !state.tables.owns(slot) {
        return Ok(Status::WrongSlot);
    }
    let mut space = Keyspace::write(state, run_command, slot, bounds);
    space.string_max = string_max;
    if named::is_missing(&space, call) {
        return Ok(Status::WindowExceeded);
    }
    let mut reply = begin_reply(&mut space, owner, std::mem::take(buffer));
    space.begin_work();
    let outcome = match Arguments::new().read(call) {
        None => Err(MALFORMED),
        Some(args) if space.is_undoable() => whole::run(&mut space, &mut reply, |space, reply| {
            carry_out(space, args, reply).and_then(|()| stage::keep_reply(space, reply))
        }),
        Some(args) => carry_out(&mut space, args, &mut reply),
    };
    space.tables().leave_slot();
    if let Err(Failure::NoRoom(shortage)) = outcome {
        return Err(shortage);
    }
    let status;
    (status, *buffer) = conclude(&space, outcome, reply);
    Ok(status)
}

/// Carries out a read of the slot `slot`. A call that may write gets the status `UnknownCommand`. With `WrongSlot`, the
/// bytes say what to wait for.
pub(crate) fn read(
    state: &State,
    slot: Slot,
    owner: Option<Owner>,
    call: &[u8],
    origin: Origin,
    limits: &Limits,
) -> (Status, Vec<u8>) {
    if let Some(answer) = peeking::age_of_get(state, origin, slot, call) {
        return (Status::Ok, answer);
    }
    let answer = answer_read(state, slot, owner, call, origin, limits);
    state.tables.leave_slot();
    answer
}

#[inline]
fn answer_read(
    state: &State,
    slot: Slot,
    owner: Option<Owner>,
    call: &[u8],
    origin: Origin,
    limits: &Limits,
) -> (Status, Vec<u8>) {
    let mut space = Keyspace::read(state, run_command, slot, origin, limits);
    let mut reply = begin_reply(&mut space, owner, Vec::with_capacity(64));
    let mut arguments = Arguments::new();
    let Some(mut args) = arguments.read(call) else {
        return conclude(&space, Err(MALFORMED), reply);
    };
    if args[0] == STAGE
        && let Some(piece) = stage::fetch(&space, args)
    {
        return (Status::Ok, piece);
    }
    let mut envelope = Envelope::read(args);
    if let Some(Envelope::Step(step @ (StepCall::Ask(..) | StepCall::Malformed(Some(Step::Ask))))) =
        &envelope
    {
        let outcome = scratch::ask(&mut space, step, &mut reply);
        return conclude_read(&space, outcome, reply);
    }
    if named::is_missing(&space, call) {
        return (Status::WindowExceeded, Vec::new());
    }
    space.touches = !matches!(envelope, Some(Envelope::Untouched(_)));
    if let Some(Envelope::Untouched(call)) = envelope {
        (args, envelope) = (call, Envelope::read(call));
    }
    let opened = enter_envelopes(&mut space, args, &mut envelope);
    if state.tables.is_slot_locked(slot) && !is_planted(PlantedBug::HeldSlotRead) {
        return conclude(&space, Err(space.meet(Conflict::with_locked_slot(slot))), reply);
    }
    let step = match &envelope {
        Some(Envelope::Step(step)) if space.rules().has_holds() => Some(step),
        _ => None,
    };
    let args = match (opened, step) {
        (Err(failure), _) => return conclude(&space, Err(failure), reply),
        (Ok(args), None) => args,
        (_, Some(StepCall::Local(call))) => space.maybe_note_reads(call),
        (_, Some(StepCall::Peek(call) | StepCall::Stamp(call) | StepCall::Age(call))) => call,
        (_, Some(StepCall::Past { earlier, call })) => {
            match earlier.map_or(Ok(None), |earlier| pipelines::find_earlier(&space, earlier)) {
                Ok(None) => call,
                Ok(Some(answer)) => return (Status::Ok, answer),
                Err(failure) => return conclude(&space, Err(failure), reply),
            }
        }
        _ => return conclude(&space, Err(MALFORMED), reply),
    };
    let call = Call::resolve(&space, args);
    if !call.reads() {
        return (Status::UnknownCommand, Vec::new());
    }
    space.begin_work();
    let mut outcome = match step {
        Some(StepCall::Local(_)) => local::try_here(&mut space, call, &mut reply).map(drop),
        Some(StepCall::Age(_)) => peeking::age(&mut space, call, &mut reply),
        Some(StepCall::Peek(_)) => peeking::peek(&mut space, call, true, &mut reply),
        Some(StepCall::Stamp(_)) => peeking::peek(&mut space, call, false, &mut reply),
        _ => call.run_by(run_command, &mut space, &mut reply),
    };
    if space.is_undoable() {
        outcome = outcome.and_then(|()| whole::check_running(&space, reply.len()));
    }
    conclude_read(&space, outcome, reply)
}

/// Loads the scripts of a `SOURCES` envelope, and enters the pipeline lock that a `CROSS IN` envelope names. Returns the
/// inner call, and leaves that call's envelope in `envelope`.
#[inline]
fn enter_envelopes<'a>(
    space: &mut Keyspace<'_>,
    mut args: Words<'a>,
    envelope: &mut Option<Envelope<'a>>,
) -> Result<Words<'a>, Failure> {
    // A staged call may have a list, so the reverse would let calls nest without end.
    if let Some(Envelope::Sources(list, call @ [name, ..])) = *envelope
        && *name != STAGE
        && space.rules().keeps_scripts()
    {
        named::load_sources(space, list)?;
        (args, *envelope) = (call, Envelope::read(call));
    }
    match *envelope {
        Some(Envelope::Step(StepCall::Within { nonce, call })) if space.rules().has_holds() => {
            *envelope = Envelope::read(call);
            pipelines::enter(space, nonce.ok_or(MALFORMED)?).map(|()| call)
        }
        _ => Ok(args),
    }
}

/// An empty reply. It may become long if the client names an `owner` for its pieces, and the rules know long replies.
#[inline]
fn begin_reply(space: &mut Keyspace<'_>, owner: Option<Owner>, buffer: Vec<u8>) -> Reply {
    space.owner = owner.filter(|_| space.rules().has_long_values());
    space.outer_reply(buffer)
}

fn carry_out(space: &mut Keyspace<'_>, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let mut envelope = Envelope::read(args);
    let args = enter_envelopes(space, args, &mut envelope)?;
    // These calls have no rows in the table of commands, so that no other call can contain them.
    let rules = space.rules();
    let outcome = match (&envelope, args) {
        (Some(Envelope::Step(step)), _) if rules.has_holds() => {
            envelopes::run_step(space, step, reply)
        }
        (Some(Envelope::Locks(call)), _) if rules.locks_keys() => {
            envelopes::run_lock_call(space, call, reply)
        }
        (_, [STAGE, ..]) if rules.has_long_values() => stage::step(space, args, carry_out, reply),
        _ if space.tables().is_slot_locked(space.slot) => {
            Err(space.meet(Conflict::with_locked_slot(space.slot)))
        }
        (_, [OPERATIONS, ..]) if rules.has_long_values() => operations::run(space, args, reply),
        (Some(Envelope::Block { step, id, call: call @ [_, ..] }), _)
            if rules.has_blocking_commands() =>
        {
            let outcome = blocking::block(space, step, id, call, reply);
            // Blocking commands only move elements, and one that is given back must not be refused.
            space.brings_data = false;
            if space.has_met_lock { Err(Failure::Locked) } else { outcome }
        }
        _ => Call::resolve(space, args).run_by(run_command, space, reply),
    };
    if !(space.is_undoable() && outcome.as_ref().is_err_and(Failure::is_limit)) {
        // A waiter may use any key of the slot.
        space.tables().leave_shared_slot();
        space.usage.locker.seniority = None;
        blocking::serve(space);
    }
    outcome
}

#[inline]
fn conclude_read(space: &Keyspace<'_>, outcome: Outcome, mut reply: Reply) -> (Status, Vec<u8>) {
    if outcome.is_ok() {
        stage::keep_read_reply(space, &mut reply);
    }
    conclude(space, outcome, reply)
}

fn conclude(space: &Keyspace<'_>, outcome: Outcome, mut reply: Reply) -> (Status, Vec<u8>) {
    if let Err(failure) = outcome {
        reply.truncate(0);
        match failure {
            Failure::TooLarge => return (Status::ValueTooLarge, reply.into_bytes()),
            Failure::Locked => return (Status::WrongSlot, space.wanted()),
            _ => reply.error(failure.text()),
        }
    }
    (Status::Ok, reply.into_bytes())
}
