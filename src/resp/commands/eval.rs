//! `EVAL`, `EVALSHA`, `FCALL` and their read-only forms: finds the source, and has the keys' group run it.
//!
//! ```text
//! EVALSHA ─▶ this core's cache ──┬──────────────────────────────────────────▶ RUN name keys args
//!                                └─ a miss ─▶ the registry in slot 0 ─▶ retried
//! ```
//!
//! A SHA-1 always means the same source, so the cache is never wrong. A function's name does not: see `function.rs`.

use std::rc::Rc;

use sunstar_base::call::{call_of, push_argument};
use sunstar_base::decimal::read as integer;
use sunstar_base::scope::Scope;
use sunstar_commands::script_notes::{ALLOW_OOM, CLIENT_ID_PREFIX, MONITOR_FLAG, receivers_flag};
use sunstar_commands::{Command, Id};

use super::function::function_by_name;
use super::script::{script_by_sha, script_by_source};
use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::plan::{AccessMode, ScriptSource, Traits, names_publish};
use crate::protocol::{Args, EarlyExit, Handled, NOT_AN_INTEGER, declared_script_keys, keys};
use crate::routing::ScriptCall;
use crate::scripts::ScriptOrFunction;

/// A script up to this length is sent inline, because it is hardly longer than its hash.
const INLINE_SCRIPT_BYTES_MAX: usize = 64;

pub(crate) struct Script {
    pub(crate) access_mode: AccessMode,
    /// The script's source, if the call only names it by its hash.
    pub(crate) source: Option<Rc<ScriptSource>>,
}

pub(super) fn run_script(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let command = state.command().container();
    let script = write_script_call(gateway, state, state.client_modes.database, command, args)?;
    let (mode, now) = (script.access_mode, gateway.cx.now);
    let pause = gateway.cx.postponed_clients.active_client_pause;
    if pause.is_some_and(|pause| pause.delays_command(mode == AccessMode::Write, now)) {
        return Ok(gateway.cx.postpone_current_command(state));
    }
    let Gateway { router, cx, scripts, .. } = gateway;
    let slots = &mut scripts.key_slots_buffer;
    slots.clear();
    keys::list_slots(command, declared_script_keys(command, args), slots)
        .map_err(|error| cx.reject(state, command, &error.text()))?;
    let traits = Traits::ANY_KEYS
        | Traits::READS.only_if(mode == AccessMode::Read)
        | Traits::KEYLESS.only_if(slots.is_empty());
    if slots.is_empty() {
        slots.push(cx.keyless_call_slot(state.mode()));
    }
    let call = ScriptCall { command, source: script.source, args: args.skip(2) };
    Ok(router.run_script(cx, state, call, slots, traits))
}

/// Writes the prefix of the internal call for `EVAL`, `EVALSHA` or `FCALL` into the submitter's buffer. The command's
/// arguments follow it, from the number of keys on.
pub(super) fn write_script_call(
    gateway: &mut Gateway,
    state: &mut Connection,
    database: u8,
    command: &Command,
    args: Args<'_>,
) -> Result<Script, EarlyExit> {
    let ScriptOrFunction { source, function_name, flags } =
        resolve_script(gateway, state, command, args)?;
    if flags.no_cluster && !state.mode().proxies() {
        return Err("ERR Can not run script on cluster, 'no-cluster' flag is set.".into());
    }
    if command.is_read() && !flags.no_writes && (flags.has_shebang || function_name.is_some()) {
        return Err("ERR Can not execute a script with write flag using *_ro command.".into());
    }
    let reads = command.is_read() || flags.no_writes;
    let is_named = source.text.len() > INLINE_SCRIPT_BYTES_MAX;
    let mut words = script_flags(gateway, state, flags.allow_oom);
    if !reads && !gateway.pubsub.audience.is_empty() {
        add_receiver_counts(gateway, &source, args.skip(3), &mut words);
    }
    let head: [&[u8]; _] = [
        if reads { b"RUN_RO" } else { b"RUN" },
        &words,
        gateway.acl.script_permissions_for(state),
        function_name.as_deref().unwrap_or_default().as_bytes(),
        if is_named { &source.hash } else { &source.text },
    ];
    gateway.cx.calls.head_buffer.clear();
    Scope::of(database).write(&mut gateway.cx.calls.head_buffer);
    for argument in head {
        push_argument(&mut gateway.cx.calls.head_buffer, argument);
    }
    let access_mode = if reads { AccessMode::Read } else { AccessMode::Write };
    Ok(Script { access_mode, source: is_named.then_some(source) })
}

/// Returns the flags of a script call. The client's ID, which is used to log ACL denials, is only sent for restricted users.
fn script_flags(gateway: &Gateway, state: &Connection, allows_oom: bool) -> Vec<u8> {
    let mut words = Vec::from_iter(allows_oom.then(|| ALLOW_OOM.to_vec()));
    if state.auth.login.as_ref().is_some_and(|it| !it.user().has_all_permissions()) {
        words.push([CLIENT_ID_PREFIX, state.client.id.to_string().as_bytes()].concat());
    }
    words.extend(gateway.monitors.is_active().then(|| MONITOR_FLAG.to_vec()));
    words.join(&b' ')
}

/// Adds the flag with the numbers of receivers, if the script may publish. Some libraries pass the command's name as an argument.
fn add_receiver_counts(
    gateway: &Gateway,
    source: &ScriptSource,
    args: Args<'_>,
    flags: &mut Vec<u8>,
) {
    let literals = source.published_literals();
    if gateway.cx.rules.counts_subscribers_in_scripts()
        && (literals.is_some() || args.iter_from(0).any(names_publish))
    {
        let literals = literals.unwrap_or_default().iter().map(Vec::as_slice);
        let counts = gateway.pubsub.audience.count(literals.chain(args.iter_from(0)));
        if !counts.is_empty() {
            flags.push(b' ');
            flags.extend(receivers_flag(&counts));
        }
    }
}

/// Like [`write_script_call`], but inside `MULTI`, where an error is deferred to the reply to `EXEC`. Also returns the
/// arguments that follow the call's prefix. Returns `None` if the command has to wait.
pub(crate) fn write_script_call_in_multi<'a>(
    gateway: &mut Gateway,
    state: &mut Connection,
    database: u8,
    command: &Command,
    args: Args<'a>,
) -> Option<(Script, Args<'a>)> {
    match write_script_call(gateway, state, database, command, args) {
        Ok(script) => Some((script, args.skip(2))),
        Err(EarlyExit::Wait | EarlyExit::Answered(_)) => None,
        Err(EarlyExit::Failed(failure)) => {
            let error = failure.to_string();
            let (grants, source) =
                (gateway.acl.script_permissions_for(state), b"return {err = ARGV[1]}");
            gateway.cx.calls.head_buffer =
                call_of([b"RUN_RO", &b""[..], grants, b"", source, b"0", error.as_bytes()]);
            Some((Script { access_mode: AccessMode::Read, source: None }, args.skip(args.len())))
        }
    }
}

fn resolve_script(
    gateway: &mut Gateway,
    state: &mut Connection,
    command: &Command,
    args: Args<'_>,
) -> Result<ScriptOrFunction, EarlyExit> {
    if matches!(command.id, Id::FCALL | Id::FCALL_RO) {
        let program = function_by_name(gateway, state, args.at(1))?;
        return check_key_count(args, "ERR Bad number of keys provided").map(|()| program);
    }
    check_key_count(args, NOT_AN_INTEGER)?;
    match command.id {
        Id::EVALSHA | Id::EVALSHA_RO => script_by_sha(gateway, state, args.at(1)),
        _ => script_by_source(gateway, state, args.at(1)),
    }
}

fn check_key_count(args: Args<'_>, no_number: &str) -> Result<(), EarlyExit> {
    match usize::try_from(integer(args.at(2)).ok_or(no_number)?) {
        Ok(count) if count <= args.len() - 3 => Ok(()),
        Ok(_) => Err("ERR Number of keys can't be greater than number of args".into()),
        Err(_) => Err("ERR Number of keys can't be negative".into()),
    }
}
