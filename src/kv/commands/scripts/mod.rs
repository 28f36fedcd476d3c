//! Runs Lua scripts in the state machine. Calls and records: `schema/scripts.md`.
//!
//! The call carries the user's permissions, and the script's source or its SHA-1 (`by_hash`).

pub(super) mod builtins;
pub(super) mod by_hash;
mod credit;
mod host;
pub(super) mod registry;
mod replay;

use sunstar_base::signal::Signal;
use sunstar_commands::grants::Grants;
use sunstar_commands::script_notes::{ALLOW_OOM, CLIENT_ID_PREFIX, MONITOR_FLAG, RECEIVERS_PREFIX};
use sunstar_lua::{LimitExceeded, ScriptInvocation, Source};
use sunstar_meter as meter;
use sunstar_store::encoding::content_hash;

use self::credit::ScriptCredit;
use self::host::ScriptHost;
use crate::calls::failure::{Failure, SYNTAX, limit_error, static_limit_error};
use crate::calls::{Args, Keyspace, Outcome, Reply, number};
use crate::state::script_activity::ScriptAbortTime;

/// The instruction limit of a script before cluster version 4.
const LEGACY_WORK_MAX: usize = 50_000_000;

/// The fixed cost of starting and ending a script, in metered instructions.
const SCRIPT_BASE_COST: u64 = 500;

/// Runs a script or function. The internal call is `RUN|RUN_RO flags grants function source numkeys key* arg*`.
pub(super) fn run_script(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    // The arguments take memory twice: in the call and in the interpreter.
    let bytes = reply.copied_bytes() + 2 * args.iter().map(|it| it.len()).sum::<usize>();
    space.check_working_memory(bytes)?;
    space.with_working_memory(bytes, |space| run_lua(space, args, reply))
}

fn run_lua(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let may_write = !args.command.is_read();
    let &[_, flags, grants, function, source, count, ref rest @ ..] = args.all else {
        return Err(SYNTAX);
    };
    let named = space.script_sources.get(source).cloned();
    let source = named.as_ref().map_or(Source::Borrowed(source), Source::RefCounted);
    let count = number::parse_u64(count).and_then(|count| usize::try_from(count).ok());
    let (keys, args) = count.and_then(|count| rest.split_at_checked(count)).ok_or(SYNTAX)?;
    let identity = || content_hash::of_bytes(content_hash::of_bytes(0, function), source.bytes());
    let overruns =
        if space.is_in_log_entry() { &space.state().over_limit_scripts[..] } else { &[] };
    if !overruns.is_empty() && overruns.contains(&identity()) {
        return Err(static_limit_error(
            "ERR not executed: the same script has just exceeded a limit",
        ));
    }
    let seed = space.random_below(usize::MAX);
    meter::charge(SCRIPT_BASE_COST + 30 * rest.len() as u64);
    let (is_undoable, added_data) = (space.rolls_back_if_over_limit(), space.adds_data);
    let work_max = usize::try_from(space.work_max()).ok().filter(|_| space.rules().meters_calls());
    let invocation = ScriptInvocation {
        source,
        function_name: (!function.is_empty()).then_some(function),
        keys,
        args,
        seed: seed as u64,
        reply_bytes_max: reply.remaining_bytes(),
        work_max: work_max.unwrap_or(LEGACY_WORK_MAX),
        collects_garbage: space.rules().collects_garbage(),
    };
    // As in Redis Cluster, a script may use undeclared keys if this group serves them.
    space.scope.is_across = true;
    let (encoded_permissions_len, grants) =
        (grants.len(), (!grants.is_empty()).then(|| Grants::read(grants, space.rules())));
    space.is_in_script = true;
    let script_credit = space.rules().credits_scripts().then(|| ScriptCredit::new(space));
    let has_words = space.rules().observes_scripts();
    let words = || flags.split(|&byte| byte == b' ' && has_words);
    let client_id =
        words().find_map(|word| word.strip_prefix(CLIENT_ID_PREFIX)).unwrap_or_default();
    let is_monitored = words().any(|word| word == MONITOR_FLAG);
    let receivers = words().find_map(|word| word.strip_prefix(RECEIVERS_PREFIX));
    let receivers = receivers.filter(|_| space.rules().counts_subscribers_in_scripts());
    let mut host = ScriptHost {
        space,
        reply,
        grants,
        encoded_permissions_len,
        may_write,
        client_id,
        is_monitored,
        receivers,
        limit_error: None,
        script_credit,
    };
    let result = sunstar_lua::run(&invocation, &mut host);
    let is_oom = match &result {
        Err(LimitExceeded::Memory(_)) => {
            host.script_credit.as_ref().is_some_and(ScriptCredit::is_memory_capped)
        }
        Err(LimitExceeded::ReplySize(_)) => matches!(reply.too_long_error(), Failure::NoMemory(_)),
        _ => false,
    };
    let command_limit = host.limit_error.filter(|_| !meter::is_over_limit());
    let command_limit =
        command_limit.or_else(|| is_oom.then(|| space.budget.out_of_memory_error().into()));
    // A script that runs in the prepare phase of a cross-group transaction has lower limits. If it exceeds them, abort
    // that step, so that the gateway runs the script itself.
    let must_abort = result.is_err() && space.lock_state.group_txn_step.is_some();
    let command_limit = command_limit.or_else(|| must_abort.then(|| space.abort_group_txn_step()));
    space.is_in_script = false;
    if words().any(|word| word == ALLOW_OOM) {
        space.adds_data = added_data;
    }
    let has_overrun = match &result {
        // In cluster version 3, a script also counts as over its limit if it merely returns the text of that error.
        Ok(reply) => !is_undoable && Signal::in_reply(reply) == Some(Signal::ScriptExceeded),
        Err(exceeded) => {
            command_limit.is_none() && !matches!(exceeded, LimitExceeded::ReplySize(_))
        }
    };
    let runs_again = matches!(command_limit, Some(Failure::Locked | Failure::NoMemory(_)));
    let mut activity = space.state().script_activity.borrow_mut();
    activity.end_script(!runs_again);
    activity.last_script_aborted_at =
        if has_overrun { ScriptAbortTime::JustNow } else { activity.last_script_aborted_at };
    drop(activity);
    // Remember that this script exceeded its limit. Otherwise a pipeline of many calls to an endless script would run
    // each one up to the limit, and block the group for minutes.
    if has_overrun && space.is_in_log_entry() {
        space.state_mut().over_limit_scripts.push(identity());
    }
    match result {
        Ok(result) => reply.push_raw(&result),
        Err(exceeded) if is_undoable => {
            let failure = command_limit.unwrap_or_else(|| limit_error(exceeded.into_text()));
            let explain = |text: &str| format!("{text}. The script has changed nothing");
            return Err(failure.into_limit_error(explain));
        }
        Err(exceeded) => reply.error(&exceeded.into_text()),
    }
    reply.check_size()
}

/// Replies with the milliseconds since this replica last aborted a script for exceeding a limit, or null. Like any
/// read, this waits for a running script to end.
pub(super) fn ms_since_script_abort(
    space: &mut Keyspace<'_>,
    _: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    match space.state().script_activity.borrow().last_script_aborted_at {
        ScriptAbortTime::At(millis) if !space.is_in_log_entry() => {
            reply.integer(space.tables().read_time_ms().saturating_sub(millis).cast_signed());
        }
        _ => reply.null(),
    }
    reply.check_size()
}
