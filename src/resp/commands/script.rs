//! `SCRIPT`, and finding a script by its source or its SHA-1.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::sources::Name;

use crate::connection::Connection;
use crate::context::CoreQuery;
use crate::gateway::Gateway;
use crate::protocol::{Args, EarlyExit, Failure, Handled, Refusal, Verdict};
use crate::routing::{REGISTRY_READ_COMMAND, REGISTRY_WRITE_COMMAND};
use crate::scripts::ScriptOrFunction;

const NO_SCRIPT: Failure = Failure::Refused(Refusal::NoScript);

pub(super) fn script_by_sha(
    gateway: &mut Gateway,
    state: &mut Connection,
    sha: &[u8],
) -> Result<ScriptOrFunction, EarlyExit> {
    let mut sha = Name::try_from(sha).map_err(|_| NO_SCRIPT)?;
    sha.make_ascii_lowercase();
    if let Some(program) = gateway.scripts.cache.by_sha.get(&sha) {
        return Ok(program.clone());
    }
    let words = [REGISTRY_READ_COMMAND, b"SOURCE", &sha];
    let source = gateway.router.query_script_registry(&mut gateway.cx, state, &words)?;
    Ok(gateway.scripts.cache.insert(&source.ok_or(NO_SCRIPT)?)?)
}

/// Looks a script up by source. A new one is registered first, so that `EVALSHA` then finds it on any node.
pub(super) fn script_by_source(
    gateway: &mut Gateway,
    state: &mut Connection,
    source: &[u8],
) -> Result<ScriptOrFunction, EarlyExit> {
    if let Some(program) = gateway.scripts.cache.by_source.get(source) {
        return Ok(program.clone());
    }
    sunstar_lua::check_syntax(source)?;
    // The script can run unregistered, so do not wait for the script registry's group if that seems down.
    let words = [REGISTRY_WRITE_COMMAND, b"CACHE", source];
    if state.prefetched_data.is_none() && gateway.cx.slot_seems_down(Slot::default()) {
        gateway.cx.fire_and_forget(Slot::default(), &call_of(words));
        return Ok(gateway.scripts.cache.insert(source)?);
    }
    match gateway.router.query_script_registry(&mut gateway.cx, state, &words) {
        Err(EarlyExit::Failed(_)) => {}
        outcome => _ = outcome?,
    }
    Ok(gateway.scripts.cache.insert(source)?)
}

pub(super) fn load(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    gateway.scripts.cache.add(args.at(2))?;
    let words = [REGISTRY_WRITE_COMMAND, b"KEEP", args.at(2)];
    Ok(gateway.router.forward_to_script_registry(&mut gateway.cx, state, &words))
}

pub(super) fn exists(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let words: Vec<&[u8]> =
        [REGISTRY_READ_COMMAND, b"EXISTS"].into_iter().chain(args.iter_from(2)).collect();
    gateway.router.forward_to_script_registry(&mut gateway.cx, state, &words)
}

pub(super) fn show(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    match script_by_sha(gateway, state, args.at(2)) {
        Ok(program) => state.reply(|writer| writer.bulk(&program.source.text)),
        Err(EarlyExit::Failed(Failure::Refused(Refusal::NoScript))) => {
            state.fail("NOSCRIPT No matching script.")
        }
        Err(exit) => state.defer_or_fail_command(exit),
    }
}

pub(super) fn flush(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    if args.len() > 3 || args.len() == 3 && !args.is_word(2, "sync") && !args.is_word(2, "async") {
        return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into());
    }
    gateway.router.query_script_registry(
        &mut gateway.cx,
        state,
        &[REGISTRY_WRITE_COMMAND, b"FORGET"],
    )?;
    Ok(gateway.run_on_cores(state, CoreQuery::FlushScripts))
}

pub(super) fn debug(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if !args.is_word(2, "no") {
        return state
            .fail("ERR there is no debugger, since scripts run on all replicas: use redis.log");
    }
    state.reply_ok()
}
