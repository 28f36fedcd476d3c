//! Runs a script where its entry is applied. Calls and records: `schema/scripts.md`.
//!
//! The call carries the user's rights, and the source or its name (`named`).

pub(super) mod builtins;
mod credit;
mod host;
mod legacy;
pub(super) mod named;
pub(super) mod registry;

use sunstar_base::signal::Signal;
use sunstar_commands::grants::Grants;
use sunstar_commands::script_notes::{ALLOW_OOM, CLIENT, MONITORED};
use sunstar_lua::{Exceeded, Invocation, Source};
use sunstar_meter as meter;
use sunstar_store::encoding::content_hash;

use self::credit::Account;
use self::host::Host;
use crate::calls::failure::{Failure, SYNTAX, fixed_limit, limit};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, number};
use crate::planted::{PlantedBug, is_planted};
use crate::state::script_notes::Stop;

/// The most instructions of a script before cluster version 4.
const FIRST_WORK_MAX: usize = 50_000_000;

/// Instructions to begin and end a script.
const RUN_WORK: u64 = 500;

/// `RUN` and `RUN_RO`, with `flags grants function source numkeys key* arg*`.
pub(super) fn run(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    // The arguments take memory twice: in the call and in the interpreter.
    let bytes = reply.copied() + 2 * args.iter().map(|it| it.len()).sum::<usize>();
    space.check_working_memory(bytes)?;
    space.with_working_memory(bytes, |space| interpret(space, args, reply))
}

fn interpret(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let may_write = !args.command.reads();
    let &[_, flags, grants, function, source, count, ref rest @ ..] = args.all else {
        return Err(SYNTAX);
    };
    let named = space.sources.get(source).cloned();
    let source = named.as_ref().map_or(Source::Borrowed(source), Source::Shared);
    let count = number::natural(count).and_then(|count| usize::try_from(count).ok());
    let (keys, args) = count.and_then(|count| rest.split_at_checked(count)).ok_or(SYNTAX)?;
    let identity = || content_hash::of_bytes(content_hash::of_bytes(0, function), source.bytes());
    let overruns = if space.is_in_entry() { &space.state().overruns[..] } else { &[] };
    if !overruns.is_empty() && overruns.contains(&identity()) {
        return Err(fixed_limit("ERR not executed: the same script has just exceeded a limit"));
    }
    let seed = if is_planted(PlantedBug::ScriptSeededLocally) {
        std::ptr::from_ref(space.tables()).addr()
    } else {
        space.draw(usize::MAX)
    };
    meter::charge(RUN_WORK + 30 * rest.len() as u64);
    let (is_undoable, brought_data) = (space.is_undoable(), space.brings_data);
    let work_max = usize::try_from(space.work_max()).ok().filter(|_| space.rules().meters_calls());
    let collects_garbage = space.rules().collects_garbage();
    let invocation = Invocation {
        source,
        function: (!function.is_empty()).then_some(function),
        keys,
        args,
        seed: seed as u64,
        reply_max: reply.room(),
        work_max: work_max.unwrap_or(FIRST_WORK_MAX),
        collects_garbage,
    };
    // As in Redis Cluster, a script may use keys that it did not declare if they are here.
    space.scope.is_across = true;
    let (grants_bytes, grants) = (grants.len(), (!grants.is_empty()).then(|| Grants::read(grants)));
    space.is_scripted = true;
    let account = space.rules().credits_scripts().then(|| Account::new(space));
    let has_words = space.rules().observes_scripts();
    let words = || flags.split(|&byte| byte == b' ' && has_words);
    let client = words().find_map(|word| word.strip_prefix(CLIENT)).unwrap_or_default();
    let is_monitored = words().any(|word| word == MONITORED);
    let mut host = Host {
        space,
        reply,
        grants,
        grants_bytes,
        may_write,
        client,
        is_monitored,
        limit: None,
        account,
    };
    let result = sunstar_lua::run(&invocation, &mut host);
    let lacks_room = match &result {
        Err(Exceeded::Memory(_)) => host.account.as_ref().is_some_and(Account::lacks_room),
        Err(Exceeded::Reply(_)) => matches!(reply.too_long(), Failure::NoRoom(_)),
        _ => false,
    };
    let command_limit = host.limit.filter(|_| !meter::is_exhausted());
    let command_limit = command_limit.or_else(|| lacks_room.then(|| space.room.exhausted().into()));
    // Only a rehearsal can tell whether a script that is too much for a grouped step is too much for a call.
    let strays = result.is_err() && space.usage.grouped.is_some();
    let command_limit = command_limit.or_else(|| strays.then(|| space.stray()));
    space.is_scripted = false;
    if words().any(|word| word == ALLOW_OOM) {
        space.brings_data = brought_data;
    }
    let has_overrun = match &result {
        // Cluster version 3 also counted a script that only returned such an error.
        Ok(reply) => !is_undoable && Signal::in_reply(reply) == Some(Signal::ScriptExceeded),
        Err(exceeded) => command_limit.is_none() && !matches!(exceeded, Exceeded::Reply(_)),
    };
    let runs_again = matches!(command_limit, Some(Failure::Locked | Failure::NoRoom(_)));
    let mut notes = space.state().script_notes.borrow_mut();
    notes.end_script(!runs_again);
    notes.last_stop = if has_overrun { Stop::JustNow } else { notes.last_stop };
    drop(notes);
    // A pipeline of a script that loops would otherwise stop its group for minutes.
    if has_overrun && space.is_in_entry() {
        space.state_mut().overruns.push(identity());
    }
    match result {
        Ok(result) => reply.encoded(&result),
        Err(exceeded) if is_undoable => {
            let failure = command_limit.unwrap_or_else(|| limit(exceeded.into_text()));
            return Err(failure.reworded(|text| format!("{text}. The script has changed nothing")));
        }
        Err(exceeded) => reply.error(&exceeded.into_text()),
    }
    reply.check()
}

/// `STOPPED`: how many milliseconds ago this replica has last stopped a long script at its limit, or null. As a read it
/// waits for the script that is running.
pub(super) fn stopped(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    match space.state().script_notes.borrow().last_stop {
        Stop::At(millis) if !space.is_in_entry() => {
            reply.integer(space.tables().read_time_ms().saturating_sub(millis).cast_signed());
        }
        _ => reply.null(),
    }
    reply.check()
}
