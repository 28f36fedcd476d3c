//! Runs the requests of a grouped step: each in the slot of its keys, and a script in all slots of the group.
//!
//! A script runs once. What is prepared is the list of its writes, so the commit needs neither the interpreter nor the source.
//! A script *strays* if that list cannot stand for it, if it is long, or if it needs another group. Its transaction is then rehearsed instead.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_commands::Id;
use sunstar_commands::script_notes::MONITORED;
use sunstar_meter as meter;

use super::elsewhere::is_sorted_by_caller;
use super::prepared::{DRAWS_APART, ExecutionContext, Part};
use super::requests::request_verbatim;
use crate::calls::call::Call;
use crate::calls::failure::Failure;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::usage::Grouped;
use crate::calls::{Args, Outcome, work};
use crate::planted::{PlantedBug, is_planted};

/// The most bytes that the writes of a prepare, or its receipt, may have. Both go through the log, and a short request can
/// make much of either.
pub(super) const BYTES_MAX: usize = 1 << 20;

/// A step may take this fraction of a call's work. A longer one would outlast its lease and run again, each time on every
/// replica, and a rehearsal runs once and can be killed.
const WORK_DIVISOR: u64 = 16;

/// Runs `step` as a grouped step. `prepares`: its writes are to be kept for a later commit.
pub(crate) fn as_step<T>(
    space: &mut Keyspace<'_>,
    prepares: bool,
    step: impl FnOnce(&mut Keyspace<'_>) -> T,
) -> T {
    let dispatcher = std::mem::replace(&mut space.dispatcher, dispatch);
    space.usage.grouped =
        Some(Box::new(Grouped { parts: prepares.then(Vec::new), ..Grouped::default() }));
    // A draft has a small limit of its own.
    if !space.remote.as_ref().is_some_and(|remote| remote.is_draft) {
        work::begin(space.work_max() / WORK_DIVISOR, work::terms_of(space.rules()));
    }
    let result = step(space);
    if meter::is_exhausted() {
        space.stray();
    }
    space.begin_work();
    space.dispatcher = dispatcher;
    result
}

/// Ends a grouped step whose receipt or reply exceeds [`BYTES_MAX`].
pub(super) fn refuse_large_reply(space: &mut Keyspace<'_>) -> Failure {
    let is_reported = space.rules().reports_large_replies();
    space.usage.grouped.iter_mut().for_each(|it| it.has_large_reply = is_reported);
    space.stray()
}

/// Executes one request of a prepare. `encoded`: the request as it was sent.
pub(super) fn run_request(
    space: &mut Keyspace<'_>,
    call: Call<'_>,
    encoded: &[u8],
    reply: &mut Reply,
) -> Outcome {
    let key = match (call.id(), call.args) {
        (Some(Id::CALL_EXEC), &[_, _, key, _]) => Some(key),
        _ => call.keys().next(),
    };
    let Some(slot) = key.map(Slot::of_key).filter(|&slot| space.tables().serves(slot)) else {
        return Err(space.stray());
    };
    space.within(slot, space.scope, |space| {
        let ordinal = begin_command(space);
        call.run(space, reply)?;
        match call.id() {
            Some(id) if is_script(id) || call.reads() => Ok(()),
            _ => keep_write(space, ordinal, encoded),
        }
    })
}

pub(super) const fn is_script(id: Id) -> bool {
    matches!(id, Id::CALL_RUN | Id::CALL_RUN_RO)
}

/// Runs a command as it would run outside a grouped step.
fn run_command(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    (space.base_dispatcher)(space, args, reply)
}

fn dispatch(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if space.is_scripted {
        run_for_script(space, args, reply)
    } else if !is_script(args.id()) || !args.command.accepts(args.len()) {
        run_command(space, args, reply)
    } else if space.remote.is_some() {
        delegate(space, args, reply)
    } else if args.keys().all(|key| space.tables().serves(Slot::of_key(key))) {
        space.scope.is_across = true;
        run_command(space, args, reply)
    } else {
        Err(space.stray())
    }
}

/// Has the group that has a script's keys run it. A script for `MONITOR` strays, or its lines would come in any order.
fn delegate(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let keepers = space.remote.as_ref().and_then(|remote| remote.keepers.as_ref());
    let keeper_of = |slot| keepers.and_then(|it| it.keeper_of(slot));
    let mut slots = args.keys().map(Slot::of_key);
    let slot = slots.next().filter(|&first| slots.all(|it| keeper_of(it) == keeper_of(first)));
    let is_monitored = args[1].split(|&byte| byte == b' ').any(|word| word == MONITORED);
    let Some(slot) = slot.filter(|_| !is_monitored) else { return Err(space.stray()) };
    match request_verbatim(space, slot, args.all)? {
        Some(response) => reply.encoded(&response),
        None => reply.null(),
    }
    Ok(())
}

/// Executes one of a script's commands.
fn run_for_script(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    match args.id() {
        Id::TIME => {
            // The script must not see an earlier time than the last script on its keys. So this reply lapses if they are locked later.
            let end = space.date() + 1;
            space.usage.expiries.update(|(last, next)| (last, next.min(end)));
            run_command(space, args, reply)
        }
        Id::ECHO | Id::INFO | Id::PING | Id::SELECT | Id::WAIT | Id::WAITAOF => {
            run_command(space, args, reply)
        }
        id if id.is_keyed() || matches!(id, Id::CALL_MEMORY | Id::CALL_OBJECT) => {
            if is_sorted_by_caller(space, args) {
                Err(space.stray())
            } else {
                run_keyed(space, args, reply)
            }
        }
        // A message would lose its order among those of other groups, and a command on the whole keyspace needs them all.
        _ => Err(space.stray()),
    }
}

fn run_keyed(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let ordinal = begin_command(space);
    if args.command.reads() {
        let outcome = run_command(space, args, reply);
        return outcome
            .map_err(|it| if matches!(it, Failure::Elsewhere) { space.stray() } else { it });
    }
    // A backup finishes a transaction in each slot by itself, so a write may have only one.
    let mut slots = args.keys().map(Slot::of_key);
    let slot =
        slots.next().filter(|&first| space.tables().serves(first) && slots.all(|it| it == first));
    let Some(slot) = slot else { return Err(space.stray()) };
    let scope = Scope::of(space.scope.database);
    space.within(slot, scope, |space| {
        // The write runs as it will at the commit, where there is no script.
        space.is_scripted = false;
        let outcome = run_command(space, args, reply);
        space.is_scripted = true;
        outcome?;
        let prepares = space.usage.grouped.as_ref().is_some_and(|it| it.parts.is_some());
        if !prepares || is_planted(PlantedBug::ScriptWritesNotPrepared) {
            return Ok(());
        }
        keep_write(space, ordinal, &scope.around(&call_of(args.all)))
    })
}

/// Gives the next command random numbers of its own, and returns its ordinal.
fn begin_command(space: &mut Keyspace<'_>) -> u32 {
    let grouped = space.usage.grouped.as_mut().expect("the step is grouped");
    grouped.commands += 1;
    let ordinal = grouped.commands;
    space.draw_from(u64::from(ordinal) << DRAWS_APART);
    ordinal
}

/// Adds a write that has just run in the present slot to the parts of the record.
fn keep_write(space: &mut Keyspace<'_>, ordinal: u32, write: &[u8]) -> Outcome {
    let (slot, context) = (space.slot, ExecutionContext::of(space));
    let Some(parts) = space.usage.grouped.as_mut().and_then(|it| it.parts.as_mut()) else {
        return Ok(());
    };
    if parts.len() + write.len() > BYTES_MAX {
        return Err(space.stray());
    }
    Part::write_one(slot, context, ordinal, write, parts);
    Ok(())
}
