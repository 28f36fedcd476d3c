//! `CLIENT`: a connection's name, library and modes, and `CLIENT PAUSE`.

use sunstar_base::Micros;
use sunstar_base::decimal::read as integer;

use crate::connection::{Connection, ReplyMode};
use crate::context::{CoreQuery, Pause};
use crate::gateway::Gateway;
use crate::protocol::{Args, Handled, SYNTAX_ERROR, Verdict};

/// Validates and copies a client-supplied name: printable ASCII without spaces. `subject` labels it in the error.
pub(super) fn validate_name(name: &[u8], subject: &str) -> Result<Vec<u8>, String> {
    let error = || format!("ERR {subject} cannot contain spaces, newlines or special characters.");
    name.iter().all(u8::is_ascii_graphic).then(|| name.to_vec()).ok_or_else(error)
}

pub(super) fn id(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let client = i64::try_from(state.client.id).unwrap_or(i64::MAX);
    state.reply(|writer| writer.integer(client))
}

pub(super) fn get_name(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let name = state.client.name.clone();
    state.reply(|writer| if name.is_empty() { writer.null() } else { writer.bulk(&name) })
}

pub(super) fn set_name(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    state.client.name = validate_name(args.at(2), "Client names")?;
    Ok(state.reply_ok())
}

pub(super) fn set_info(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let text = if args.is_word(2, "lib-name") {
        &mut state.client.library
    } else if args.is_word(2, "lib-ver") {
        &mut state.client.library_version
    } else {
        return Err(format!("ERR Unrecognized option '{}'", args.text(2)).into());
    };
    *text = validate_name(args.at(3), &args.text(2))?;
    Ok(state.reply_ok())
}

/// `CLIENT CAPA`. As in Valkey, unknown capabilities are ignored.
pub(super) fn capa(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    state.client.supports_redirect |= (2..args.len()).any(|at| args.is_word(at, "redirect"));
    state.reply_ok()
}

pub(super) fn parse_on_off(args: Args<'_>) -> Result<bool, &'static str> {
    let is_on = args.is_word(2, "on");
    if is_on || args.is_word(2, "off") { Ok(is_on) } else { Err(SYNTAX_ERROR) }
}

/// `CLIENT NO-EVICT`. No client is evicted here, so the flag only shows in `CLIENT LIST`.
pub(super) fn no_evict(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    state.client_modes.no_evict = parse_on_off(args)?;
    Ok(state.reply_ok())
}

pub(super) fn no_touch(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    state.client_modes.no_touch = parse_on_off(args)?;
    Ok(state.reply_ok())
}

pub(super) fn reply(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    if args.is_word(2, "skip") {
        state.replies.skips_next = state.replies.client_reply_mode != ReplyMode::Off;
        return Ok(Verdict::Done);
    }
    state.replies.client_reply_mode =
        if parse_on_off(args)? { ReplyMode::On } else { ReplyMode::Off };
    Ok(state.reply_ok())
}

pub(super) fn pause(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    args.check_max_args(4)?;
    let writes_only = args.is_word(3, "write");
    if args.len() == 4 && !writes_only && !args.is_word(3, "all") {
        return Err("ERR CLIENT PAUSE mode must be WRITE or ALL".into());
    }
    let until = gateway.cx.now + parse_timeout(args.at(2))?;
    Ok(gateway.run_on_cores(state, CoreQuery::PauseClients(Some(Pause { until, writes_only }))))
}

/// Parses a timeout that is given in milliseconds.
pub(super) fn parse_timeout(text: &[u8]) -> Result<Micros, &'static str> {
    let millis = integer(text).ok_or("ERR timeout is not an integer or out of range")?;
    Ok(Micros(u64::try_from(millis).or(Err("ERR timeout is negative"))?.saturating_mul(1_000)))
}
