//! `CLIENT`: what a connection is called, and what it wishes.

use sunstar_base::Micros;
use sunstar_base::decimal::read as integer;

use super::client_list::{info, kill, list};
use super::tracking::{caching, get_redirection, tracking, tracking_info};
use crate::connection::{Connection, Ending, ReplyMode};
use crate::context::{Part, Pause, Question};
use crate::gateway::Gateway;
use crate::protocol::{Args, NOT_AN_INTEGER, SYNTAX, Verdict, too_many};
use crate::table::Word;

pub(super) const BAD_NAME: &str =
    "ERR Client names cannot contain spaces, newlines or special characters.";

const PLAIN: &str = "noscript loading stale";
const ADMIN: &str = "admin noscript loading stale";

pub(crate) static CLIENT: &[Word] = &[
    Word::new(
        "caching",
        3,
        PLAIN,
        "6.0.0",
        "Instructs the server whether to track the keys in the next request.",
        caching,
    ),
    Word::new("getname", 2, PLAIN, "2.6.9", "Returns the name of the connection.", get_name),
    Word::new(
        "getredir",
        2,
        PLAIN,
        "6.0.0",
        "Returns the client ID to which the connection's tracking notifications are redirected.",
        get_redirection,
    ),
    Word::new("id", 2, PLAIN, "5.0.0", "Returns the unique client ID of the connection.", id),
    Word::new("info", 2, PLAIN, "6.2.0", "Returns information about the connection.", info),
    Word::new("kill", -3, ADMIN, "2.4.0", "Terminates open connections.", kill),
    Word::new("list", -2, ADMIN, "2.4.0", "Lists open connections.", list),
    Word::new(
        "no-evict",
        3,
        ADMIN,
        "7.0.0",
        "Sets the client eviction mode of the connection.",
        no_evict,
    ),
    Word::new(
        "no-touch",
        3,
        PLAIN,
        "7.2.0",
        "Controls whether commands sent by the client affect the LRU/LFU of accessed keys.",
        no_touch,
    ),
    Word::new("pause", -3, ADMIN, "3.0.0", "Suspends commands processing.", pause),
    Word::new(
        "reply",
        3,
        PLAIN,
        "3.2.0",
        "Instructs the server whether to reply to commands.",
        reply,
    ),
    Word::new(
        "setinfo",
        4,
        PLAIN,
        "7.2.0",
        "Sets information specific to the client or connection.",
        set_info,
    ),
    Word::new("setname", 3, PLAIN, "2.6.9", "Sets the connection name.", set_name),
    Word::new(
        "tracking",
        -3,
        PLAIN,
        "6.0.0",
        "Controls server-assisted client-side caching for the connection.",
        tracking,
    ),
    Word::new(
        "trackinginfo",
        2,
        PLAIN,
        "6.2.0",
        "Returns information about server-assisted client-side caching for the connection.",
        tracking_info,
    ),
    Word::new(
        "unblock",
        -3,
        ADMIN,
        "5.0.0",
        "Unblocks a client blocked by a blocking command from a different connection.",
        unblock,
    ),
    Word::new(
        "unpause",
        2,
        ADMIN,
        "6.2.0",
        "Resumes processing commands from paused clients.",
        unpause,
    ),
    Word::help("5.0.0"),
];

/// Whether clients may be called so.
pub(super) fn is_plain_name(name: &[u8]) -> bool {
    name.iter().all(|byte| (b'!'..=b'~').contains(byte))
}

fn id(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let client = i64::try_from(state.client.id).unwrap_or(i64::MAX);
    state.reply(|writer| writer.integer(client))
}

fn get_name(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let name = state.client.name.clone();
    state.reply(|writer| if name.is_empty() { writer.null() } else { writer.bulk(&name) })
}

fn set_name(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if !is_plain_name(args.at(2)) {
        return state.fail(BAD_NAME);
    }
    state.client.name = args.at(2).to_vec();
    state.ok()
}

fn set_info(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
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

fn switch(args: Args<'_>) -> Option<bool> {
    if args.is(2, "on") { Some(true) } else { args.is(2, "off").then_some(false) }
}

/// Nothing is evicted here: the wish is kept, and told by `CLIENT LIST`.
fn no_evict(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let Some(wish) = switch(args) else { return state.fail(SYNTAX) };
    state.modes.no_evict = wish;
    state.ok()
}

fn no_touch(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let Some(wish) = switch(args) else { return state.fail(SYNTAX) };
    state.modes.no_touch = wish;
    state.ok()
}

fn reply(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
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

/// A client that is held back by a pause is not blocked in this sense.
fn unblock(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len() > 4 {
        return state.fail(&too_many(args));
    }
    if args.len() == 4 && !args.is(3, "timeout") && !args.is(3, "error") {
        let error = "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR";
        return state.fail(error);
    }
    let Some(client) = integer(args.at(2)) else {
        return state.fail(NOT_AN_INTEGER);
    };
    let ending = if args.is(3, "error") { Ending::Error } else { Ending::Timeout };
    gateway.ask(state, Question::Unblock(client.cast_unsigned(), ending), |_, parts, writer| {
        writer.integer(parts.iter().any(|part| matches!(part, Part::Count(1..))).into());
    })
}

pub(crate) fn pause(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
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

fn unpause(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.broadcast(state, Question::Pause(None))
}
