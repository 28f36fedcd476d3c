//! Runs a command in a rehearsal. Scripts and transactions have their usual handlers, whose commands come back here.

use sunstar_base::call::{call_of, push_argument};
use sunstar_base::{Micros, Slot};
use sunstar_commands::{Command, Id};

use super::combining::combine;
use super::fills::Fills;
use super::format::{RECALL, REMEMBER, Response, WATCHED};
use super::groups::{Queries, Target, push_query, query};
use super::listing::Listing;
use super::run::Run;
use crate::calls::arguments::split_exec;
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome};
use crate::commands::cross::elsewhere::{is_sorted_by_caller, taken_apart};
use crate::commands::dispatch::run_command;
use crate::commands::transactions::{exec, once};
use crate::commands::{keyspace, notifications, scripts};

/// The state of a rehearsal's run, which its keyspace carries.
pub(super) struct RunState {
    pub(super) run: Run,
    pub(super) listing: Listing,
    pub(super) fills: Fills,
    /// The calls that the primary slot runs at the commit, each as an argument.
    pub(super) closing: Vec<u8>,
}

pub(super) fn dispatch(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    match args.id() {
        // A keyspace without a rehearsal only checks a command's syntax, on tables without keys.
        _ if space.rehearsal.is_none() || !args.command.accepts(args.len()) => {
            run_command(space, args, reply)
        }
        Id::CALL_RUN | Id::CALL_RUN_RO => run_script(space, args, reply),
        Id::CALL_EXEC => run_transaction(space, args, reply),
        Id::CALL_ONCE => run_once(space, args, reply),
        Id::CALL_PUBLISH | Id::CALL_SPUBLISH => {
            notifications::publish(space, args, reply)?;
            with_rehearsal(space, |state, _| {
                push_argument(&mut state.closing, &call_of(args.all));
                state.run.check_room(3 * state.closing.len())
            })
        }
        Id::CALL_KEYSPACE => {
            let (all, command) = (&args.all[1..], Command::named(args[1]));
            let command = command.filter(|it| it.accepts(all.len())).ok_or(MALFORMED)?;
            let inner = Args { command, all };
            with_rehearsal(space, |it, space| {
                it.listing.run(&mut it.run, space, args, inner, reply)
            })
        }
        id if keyspace::handler(id).is_some() => {
            with_rehearsal(space, |it, space| it.listing.run(&mut it.run, space, args, args, reply))
        }
        _ if args.keys().next().is_none() => run_command(space, args, reply),
        _ => run_keyed(space, args, reply),
    }
}

fn with_rehearsal<T>(
    space: &mut Keyspace<'_>,
    work: impl FnOnce(&mut RunState, &Keyspace<'_>) -> T,
) -> T {
    let mut any = space.rehearsal.take().expect("it is a rehearsal's");
    let state: &mut RunState = any.downcast_mut().expect("nothing else is put there");
    let result = work(state, space);
    space.state_mut().distant.1 = state.run.growth;
    space.rehearsal = Some(any);
    result
}

/// Runs a script, and has its time counted for `SCRIPT KILL`.
fn run_script(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let link = with_rehearsal(space, |state, _| state.run.groups.link.clone());
    link.0.borrow_mut().script_time = Some(Micros(0));
    let outcome = scripts::run(space, args, reply);
    link.0.borrow_mut().script_time = None;
    outcome
}

fn run_keyed(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (keys, start) = (args.keys().collect::<Vec<_>>(), reply.len());
    keys.iter().try_for_each(|key| space.check_key_length(key))?;
    let is_whole = keys.iter().all(|key| Slot::of_key(key) == Slot::of_key(keys[0]))
        && !is_sorted_by_caller(space, args);
    let apart = taken_apart(args.id()).filter(|_| !is_whole);
    with_rehearsal(space, |RunState { run, listing, fills, .. }, space| {
        run.reply_bytes = run.reply_bytes.max(start);
        listing.fetch_with(run, &keys)?;
        fills.note(run, args, is_whole)?;
        if is_whole {
            return run
                .execute(space.scope.database, args)
                .map(|response| reply.encoded(&response));
        }
        if apart.is_some() {
            return run.fetch(&keys, Queries::new());
        }
        run.meet(space.scope.database, &keys)?;
        combine(run, space, args, reply)
    })?;
    if let Some(handler) = apart {
        // Only the commands that move an element have a push or `SADD` among their parts.
        with_rehearsal(space, |RunState { run, .. }, _| {
            run.is_carrying = run.groups.setting.rules.carries_elements();
        });
        let outcome = handler(space, args, reply);
        with_rehearsal(space, |state, _| state.run.is_carrying = false);
        outcome?;
    }
    if reply.len() == start {
        reply.null();
    }
    Ok(())
}

/// Runs `EXEC`. Marks of absent keys are in no copy, so the slots themselves say whether a watched key has changed.
fn run_transaction(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (watched, queued) = split_exec(&args.all[1..]).ok_or(MALFORMED)?;
    let mut watched = watched.to_vec();
    let is_unchanged = with_rehearsal(space, |RunState { run, .. }, _| {
        let (groups, mut queries, mut is_unchanged) = (&mut run.groups, Queries::new(), true);
        groups.link.0.borrow_mut().is_transaction = true;
        watched.sort_by_cached_key(|[key, _]| groups.slot_of(key));
        for [key, sign] in &watched {
            push_query(queries.entry(groups.slot_of(key)).or_default(), &[WATCHED, key, sign]);
        }
        let replies = groups.ask(Target::Slots, queries)?.into_iter().flat_map(|it| it.1);
        for ([key, sign], response) in watched.iter().zip(replies) {
            let is_same = response? == [1];
            let expected: &[u8] = if is_same { b"*0\r\n" } else { b"_\r\n" };
            let check = call_of([&b"EXEC"[..], b"1", key, sign]);
            groups.record(groups.slot_of(key), &check, expected, false);
            is_unchanged &= is_same;
        }
        Ok::<_, Failure>(is_unchanged)
    })?;
    if !is_unchanged {
        reply.null();
        return Ok(());
    }
    let all = &[&[args[0], b"0"], queued].concat();
    exec::exec(space, Args { all, ..args }, reply)
}

/// Runs `ONCE`. Its record is in the primary slot, which checks it once more at the commit.
fn run_once(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let &[_, key, token, sequence, ref call @ ..] = args.all else { return Err(MALFORMED) };
    let remembered = with_rehearsal(space, |RunState { run, .. }, _| -> Response {
        let queries = [(run.groups.slot_of(key), query(&[RECALL, key, token, sequence]))];
        let mut replies = run.groups.ask(Target::Slots, queries.into())?;
        replies.pop().and_then(|mut it| it.1.pop()).ok_or(MALFORMED)?
    })?;
    if !remembered.is_empty() {
        reply.encoded(&remembered);
        return Ok(());
    }
    let start = reply.len();
    let outcome = space.call(call, reply);
    reply.catch(start, outcome)?;
    let call = call_of([REMEMBER, token, sequence, &once::to_remember(reply, start)]);
    with_rehearsal(space, |state, _| push_argument(&mut state.closing, &call));
    Ok(())
}
