//! `CLIENT`: a connection's name, library and modes, and `CLIENT PAUSE`.

use sunstar_base::Micros;
use sunstar_base::decimal::read as integer;

use crate::connection::{Connection, ReplyMode};
use crate::context::{Pause, Question};
use crate::gateway::Gateway;
use crate::protocol::{Args, SYNTAX, Verdict, too_many};

pub(super) const BAD_NAME: &str =
    "ERR Client names cannot contain spaces, newlines or special characters.";

/// Whether `name` is a valid name for a client: printable ASCII without spaces.
pub(super) fn is_plain_name(name: &[u8]) -> bool {
    name.iter().all(|byte| (b'!'..=b'~').contains(byte))
}

pub(super) fn id(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let client = i64::try_from(state.client.id).unwrap_or(i64::MAX);
    state.reply(|writer| writer.integer(client))
}

pub(super) fn get_name(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let name = state.client.name.clone();
    state.reply(|writer| if name.is_empty() { writer.null() } else { writer.bulk(&name) })
}

pub(super) fn set_name(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if !is_plain_name(args.at(2)) {
        return state.fail(BAD_NAME);
    }
    state.client.name = args.at(2).to_vec();
    state.ok()
}

pub(super) fn set_info(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let text = if args.is(2, "lib-name") {
        &mut state.client.library
    } else if args.is(2, "lib-ver") {
        &mut state.client.library_version
    } else {
        let error = format!("ERR Unrecognized option '{}'", args.text(2));
        return state.fail(&error);
    };
    if !is_plain_name(args.at(3)) {
        let field = args.text(2);
        let error = format!("ERR {field} cannot contain spaces, newlines or special characters.");
        return state.fail(&error);
    }
    *text = args.at(3).to_vec();
    state.ok()
}

/// `CLIENT CAPA`. As in Valkey, unknown capabilities are ignored.
pub(super) fn capa(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    state.client.takes_redirects |= (2..args.len()).any(|at| args.is(at, "redirect"));
    state.ok()
}

fn switch(args: Args<'_>) -> Option<bool> {
    if args.is(2, "on") { Some(true) } else { args.is(2, "off").then_some(false) }
}

/// `CLIENT NO-EVICT`. No client is evicted here, so the flag only shows in `CLIENT LIST`.
pub(super) fn no_evict(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let Some(wish) = switch(args) else { return state.fail(SYNTAX) };
    state.modes.no_evict = wish;
    state.ok()
}

pub(super) fn no_touch(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let Some(wish) = switch(args) else { return state.fail(SYNTAX) };
    state.modes.no_touch = wish;
    state.ok()
}

pub(super) fn reply(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.is(2, "on") {
        state.replies.mode = ReplyMode::On;
        state.ok();
    } else if args.is(2, "off") {
        state.replies.mode = ReplyMode::Off;
    } else if args.is(2, "skip") {
        state.replies.skips_next = state.replies.mode != ReplyMode::Off;
    } else {
        return state.fail(SYNTAX);
    }
    Verdict::Done
}

pub(super) fn pause(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let writes_only = args.is(3, "write");
    if args.len() > 4 {
        return state.fail(&too_many(args));
    }
    if args.len() == 4 && !writes_only && !args.is(3, "all") {
        return state.fail("ERR CLIENT PAUSE mode must be WRITE or ALL");
    }
    let millis = match integer(args.at(2)).map(u64::try_from) {
        Some(Ok(millis)) => millis,
        Some(Err(_)) => return state.fail("ERR timeout is negative"),
        None => return state.fail("ERR timeout is not an integer or out of range"),
    };
    let until = gateway.cx.now + Micros(millis.saturating_mul(1_000));
    let question = Question::Pause(Some(Pause { until, writes_only }));
    gateway.broadcast(state, question)
}

pub(super) fn unpause(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.broadcast(state, Question::Pause(None))
}
