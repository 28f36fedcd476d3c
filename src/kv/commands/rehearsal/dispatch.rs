//! Dispatches commands while the gateway runs a cross-group transaction on copies of its keys (a rehearsal). The usual
//! handlers of scripts and transactions call this dispatcher for each of their commands.

use sunstar_base::call::{call_of, push_argument};
use sunstar_base::{Micros, Slot};
use sunstar_commands::{Command, Id};

use super::format::{CACHE_REPLY_COMMAND, QUERY_CACHED_REPLY, QUERY_CHECK_WATCH, Response};
use super::key_scan::KeyScanState;
use super::multi_slot::run_multi_slot;
use super::participants::{Queries, ReadSource, encode_query, push_query};
use super::pushed_keys::PushedKeys;
use super::run::RehearsalRun;
use crate::calls::arguments::split_watches_and_calls;
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED, UNREADABLE_STEP};
use crate::calls::{Args, Keyspace, Outcome, Reply};
use crate::commands::cross::split::{is_nonlocal_sort, per_slot_handler};
use crate::commands::dispatch::run_command;
use crate::commands::transactions::reply_cache::sequence_with_digest;
use crate::commands::transactions::{exec, once};
use crate::commands::{keyspace, notifications, scripts};

/// The state of a transaction while the gateway runs it on copies of its keys. It is stored in the `Keyspace`.
pub(super) struct RehearsalState {
    pub(super) run: RehearsalRun,
    pub(super) scan_state: KeyScanState,
    pub(super) pushed_keys: PushedKeys,
    /// Commands such as `PUBLISH` that are held back until the transaction commits, each prefixed with its length.
    pub(super) calls_at_commit: Vec<u8>,
}

pub(super) fn dispatch(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    match args.id() {
        // If `rehearsal_state` is unset, the caller only checks the command's syntax, by running it on an empty keyspace.
        _ if space.rehearsal_state.is_none() || !args.command.arity_ok(args.len()) => {
            run_command(space, args, reply)
        }
        Id::CALL_RUN | Id::CALL_RUN_RO => run_script(space, args, reply),
        Id::CALL_EXEC => run_transaction(space, args, reply),
        Id::CALL_ONCE => run_exactly_once(space, args, reply),
        Id::CALL_PUBLISH | Id::CALL_SPUBLISH => {
            notifications::publish(space, args, reply)?;
            with_rehearsal_state(space, |state, _| {
                push_argument(&mut state.calls_at_commit, &call_of(args.all));
                state.run.check_memory(3 * state.calls_at_commit.len())
            })
        }
        Id::CALL_KEYSPACE => {
            let (all, command) = (&args.all[1..], Command::for_client(args[1]));
            let command = command.filter(|it| it.arity_ok(all.len())).ok_or(MALFORMED)?;
            let inner = Args { command, all };
            with_rehearsal_state(space, |it, space| {
                it.scan_state.run(&mut it.run, space, args, inner, reply)
            })
        }
        id if keyspace::handler(id).is_some() => with_rehearsal_state(space, |it, space| {
            it.scan_state.run(&mut it.run, space, args, args, reply)
        }),
        _ if args.keys().next().is_none() => run_command(space, args, reply),
        _ => run_key_command(space, args, reply),
    }
}

fn with_rehearsal_state<T>(
    space: &mut Keyspace<'_>,
    work: impl FnOnce(&mut RehearsalState, &Keyspace<'_>) -> T,
) -> T {
    let mut any = space.rehearsal_state.take().expect("it is a rehearsal's");
    let state: &mut RehearsalState = any.downcast_mut().expect("nothing else is put there");
    let result = work(state, space);
    space.state_mut().assumed_data_size_and_growth.1 = state.run.data_growth_bytes;
    space.rehearsal_state = Some(any);
    result
}

/// Runs a script, tracking its running time for `SCRIPT KILL`.
fn run_script(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let link = with_rehearsal_state(space, |state, _| state.run.groups.link.clone());
    link.0.borrow_mut().script_running_time = Some(Micros(0));
    let outcome = scripts::run_script(space, args, reply);
    link.0.borrow_mut().script_running_time = None;
    outcome
}

fn run_key_command(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (keys, start) = (args.keys().collect::<Vec<_>>(), reply.len());
    keys.iter().try_for_each(|key| space.check_key_length(key))?;
    let is_one_slot = keys.iter().all(|key| Slot::of_key(key) == Slot::of_key(keys[0]))
        && !is_nonlocal_sort(space, args);
    let split_handler = per_slot_handler(args.id()).filter(|_| !is_one_slot);
    with_rehearsal_state(space, |RehearsalState { run, scan_state, pushed_keys, .. }, space| {
        run.peak_reply_bytes = run.peak_reply_bytes.max(start);
        scan_state.prefetch_listed_keys(run, &keys)?;
        pushed_keys.track_command_keys(run, args, is_one_slot)?;
        if is_one_slot {
            let response = run.execute(space.scope.database, args);
            return response.map(|it| reply.push_raw(&it));
        }
        if split_handler.is_some() {
            return run.fetch_keys(&keys, Queries::new());
        }
        run.fetch_and_mark_used(space.scope.database, &keys)?;
        let written = run.groups.write_bytes;
        // After the command's first write, such as the removal of a renamed key, only internal steps are left.
        run_multi_slot(run, space, args, reply)
            .map_err(|it| if run.groups.write_bytes == written { it } else { it.into_step_error() })
    })?;
    if let Some(handler) = split_handler {
        // `LMOVE`, `SMOVE` and the like must mark the element that they add as moved, so that a full node accepts it.
        // Setting the flag for every command is harmless: no other one is split into a push or `SADD`.
        with_rehearsal_state(space, |RehearsalState { run, .. }, _| {
            run.is_moving_element = run.groups.config.rules.carries_elements();
        });
        let outcome = handler(space, args, reply);
        with_rehearsal_state(space, |state, _| state.run.is_moving_element = false);
        outcome?;
    }
    if reply.len() == start {
        reply.null();
    }
    Ok(())
}

/// Runs `EXEC`. The slots that own the watched keys check them for changes, because the gateway's copies lack the
/// markers that `WATCH` leaves for keys that do not exist.
fn run_transaction(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (watched, queued) = split_watches_and_calls(&args.all[1..]).ok_or(MALFORMED)?;
    let mut watched = watched.to_vec();
    let is_unchanged = with_rehearsal_state(space, |RehearsalState { run, .. }, _| {
        let (groups, mut queries, mut is_unchanged) = (&mut run.groups, Queries::new(), true);
        groups.link.0.borrow_mut().is_transaction = true;
        watched.sort_by_cached_key(|[key, _]| groups.slot_of(key));
        for [key, token] in &watched {
            let slot_queries = queries.entry(groups.slot_of(key)).or_default();
            push_query(slot_queries, &[QUERY_CHECK_WATCH, key, token]);
        }
        let replies = groups.query(ReadSource::Committed, queries)?;
        for ([key, token], response) in watched.iter().zip(replies) {
            let is_same = response? == [1];
            let expected: &[u8] = if is_same { b"*0\r\n" } else { b"_\r\n" };
            let check = call_of([&b"EXEC"[..], b"1", key, token]);
            groups.add_write(groups.slot_of(key), &check, expected, false);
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

/// Runs a command wrapped in the exactly-once `ONCE`, or returns the cached reply if this is a retry. The slot that
/// decides the transaction checks for a retry again at commit.
fn run_exactly_once(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let &[_, key, token, sequence, ref call @ ..] = args.all else { return Err(MALFORMED) };
    let (inner, rules) = (
        Call::from_args(space, call),
        with_rehearsal_state(space, |it, _| it.run.groups.config.rules),
    );
    let sequence = &sequence_with_digest(*rules, sequence, inner.scope.database, inner.args)[..];
    let remembered = with_rehearsal_state(space, |RehearsalState { run, .. }, _| -> Response {
        let queries =
            [(run.groups.slot_of(key), encode_query(&[QUERY_CACHED_REPLY, key, token, sequence]))];
        let replies = run.groups.query(ReadSource::Committed, queries.into())?;
        replies.last().ok_or(UNREADABLE_STEP)?
    })?;
    if !remembered.is_empty() {
        reply.push_raw(&remembered);
        return Ok(());
    }
    let start = reply.len();
    let outcome = inner.run(space, reply);
    reply.catch_error(start, outcome)?;
    let call =
        call_of([CACHE_REPLY_COMMAND, token, sequence, &once::cacheable_reply(reply, start)]);
    with_rehearsal_state(space, |state, _| push_argument(&mut state.calls_at_commit, &call));
    Ok(())
}
