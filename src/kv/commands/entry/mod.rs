//! Where a call enters, from the log or as a read: its envelopes are opened, its command is dispatched, and its reply
//! is finished.

pub(crate) mod draft;
mod lock_calls;
mod stage;
mod staged_rights;

use sunstar_base::Slot;
use sunstar_base::eviction::UNTOUCHED;
use sunstar_base::stage::{OPERATIONS, Owner, STAGE};
use sunstar_txn::locks::LOCKS;
use sunstar_txn::{CROSS, Step};

use super::blocking;
use super::cross::{peeking, pipelines, steps};
use super::dispatch::run_command;
use super::native::operations;
use super::rehearsal::{prepare, scratch};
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
use crate::planted::{Mistake, makes};
use crate::state::State;

/// Carries out a call of the slot `slot`, within an entry. `buffer` takes the reply, if the status is `Ok`. The
/// status `WindowExceeded` says that the call names a source which the group lacks.
///
/// # Errors
/// If the call needs more memory than it has room for. It has then changed nothing.
pub(crate) fn execute(
    state: &mut State,
    (slot, owner, string_max): (Slot, Option<Owner>, usize),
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
        Some(args) if space.is_whole() => whole::run(&mut space, &mut reply, |space, reply| {
            carry_out(space, args, reply).and_then(|()| stage::keep_reply(space, reply))
        }),
        Some(args) => carry_out(&mut space, args, &mut reply),
    };
    space.tables().leave_claim();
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
    whose: (Slot, Option<Owner>),
    call: &[u8],
    bounds: (Origin, &Limits),
) -> (Status, Vec<u8>) {
    let answer = answer_read(state, whose, call, bounds);
    state.tables.leave_claim();
    answer
}

#[inline]
fn answer_read(
    state: &State,
    (slot, owner): (Slot, Option<Owner>),
    call: &[u8],
    bounds: (Origin, &Limits),
) -> (Status, Vec<u8>) {
    let mut space = Keyspace::read(state, run_command, slot, bounds);
    let mut reply = begin_reply(&mut space, owner, Vec::with_capacity(64));
    let mut arguments = Arguments::new();
    let Some(args) = arguments.read(call) else { return conclude(&space, Err(MALFORMED), reply) };
    if args[0] == STAGE
        && let Some(piece) = stage::fetch(&space, args)
    {
        return (Status::Ok, piece);
    }
    if let [CROSS, b"ASK", ref rest @ ..] = args[..] {
        let outcome = scratch::ask(&mut space, rest, &mut reply);
        if outcome.is_ok() {
            stage::hold_reply(&space, &mut reply);
        }
        return conclude(&space, outcome, reply);
    }
    if named::is_missing(&space, call) {
        return (Status::WindowExceeded, Vec::new());
    }
    let rest = args.strip_prefix(&[UNTOUCHED]);
    space.touches = rest.is_none_or(<[_]>::is_empty);
    let args = rest.filter(|_| !space.touches).unwrap_or(args);
    let args = named::enter(&mut space, args).and_then(|args| pipelines::enter(&mut space, args));
    let (step, args) = match args.and_then(|args| step_of(&space, args)) {
        _ if state.tables.is_held(slot) && !makes(Mistake::HeldSlotRead) => {
            return conclude(&space, Err(space.meet(Conflict::with_hold(slot))), reply);
        }
        Ok(found) => found,
        Err(failure) => return conclude(&space, Err(failure), reply),
    };
    let args = match (step, args) {
        (Some(Step::Past), [known, call @ ..]) if !call.is_empty() => {
            match pipelines::find_earlier(&space, known) {
                Ok(None) => call,
                Ok(Some(answer)) => return (Status::Ok, answer),
                Err(failure) => return conclude(&space, Err(failure), reply),
            }
        }
        (Some(Step::Local), _) => space.maybe_note_reads(args),
        _ => args,
    };
    let call = Call::resolve(&space, args);
    if !call.reads() {
        return (Status::UnknownCommand, Vec::new());
    }
    space.begin_work();
    let mut outcome = match step {
        None | Some(Step::Past) => call.run_by(run_command, &mut space, &mut reply),
        Some(Step::Local) => steps::divert(&mut space, call, &mut reply).map(drop),
        Some(Step::Age) => peeking::age(&mut space, call, &mut reply),
        Some(step) => peeking::peek(&mut space, call, step == Step::Peek, &mut reply),
    };
    if space.is_whole() {
        outcome = outcome.and_then(|()| whole::check_running(&space, reply.len()));
    }
    if outcome.is_ok() {
        stage::hold_reply(&space, &mut reply);
    }
    conclude(&space, outcome, reply)
}

/// The step of a transaction across groups that a read is, if any, and its command.
#[inline]
fn step_of<'a, 'b>(
    space: &Keyspace<'_>,
    args: &'a [&'b [u8]],
) -> Result<(Option<Step>, &'a [&'b [u8]]), Failure> {
    match args {
        [CROSS, rest @ ..] if space.rules().has_holds() => match steps::read(rest)? {
            (step @ (Step::Local | Step::Peek | Step::Stamp | Step::Age | Step::Past), call) => {
                Ok((Some(step), call))
            }
            _ => Err(MALFORMED),
        },
        _ => Ok((None, args)),
    }
}

/// An empty reply. It may become long if the client names an `owner` for its pieces, and the rules know long replies.
#[inline]
fn begin_reply(space: &mut Keyspace<'_>, owner: Option<Owner>, buffer: Vec<u8>) -> Reply {
    space.owner = owner.filter(|_| space.rules().has_long_values());
    space.outer_reply(buffer)
}

fn carry_out(space: &mut Keyspace<'_>, args: &[&[u8]], reply: &mut Reply) -> Outcome {
    let args = named::enter(space, args)?;
    let args = pipelines::enter(space, args)?;
    // These calls have no rows in the table of commands, so that no other call can contain them.
    let outcome = match args {
        [STAGE, ..] if space.rules().has_long_values() => {
            stage::step(space, args, carry_out, reply)
        }
        [CROSS, b"PREPARE", rest @ ..] if space.rules().has_rehearsals() => {
            prepare::prepare(space, rest, reply)
        }
        [CROSS, b"COMMIT", rest @ ..] if space.rules().has_rehearsals() => {
            prepare::commit(space, rest, reply)
        }
        [CROSS, rest @ ..] if space.rules().has_holds() => steps::step(space, rest, reply),
        [LOCKS, rest @ ..] if space.rules().locks_keys() => lock_calls::run(space, rest, reply),
        _ if space.tables().is_held(space.slot) => Err(space.meet(Conflict::with_hold(space.slot))),
        [OPERATIONS, ..] if space.rules().has_long_values() => operations::run(space, args, reply),
        [b"BLOCK", _, _, _, ..] if space.rules().has_blocking_commands() => {
            let outcome = blocking::block(space, args, reply);
            // Blocking commands only move elements, and one that is given back must not be refused.
            space.brings_data = false;
            if space.has_met_hold { Err(Failure::Held) } else { outcome }
        }
        _ => Call::resolve(space, args).run_by(run_command, space, reply),
    };
    if !(space.is_whole() && outcome.as_ref().is_err_and(Failure::is_limit)) {
        // A waiter may use any key of the slot.
        space.tables().leave_shared_claim();
        space.usage.locker.seniority = None;
        blocking::serve(space);
    }
    outcome
}

fn conclude(space: &Keyspace<'_>, outcome: Outcome, mut reply: Reply) -> (Status, Vec<u8>) {
    if let Err(failure) = outcome {
        reply.truncate(0);
        match failure {
            Failure::TooLarge => return (Status::ValueTooLarge, reply.into_bytes()),
            Failure::Held => return (Status::WrongSlot, space.wanted()),
            _ => reply.error(failure.text()),
        }
    }
    (Status::Ok, reply.into_bytes())
}
