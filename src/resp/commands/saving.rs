//! `SAVE`, `WAIT` and their kin, which have nothing left to do: what was acknowledged is durable on a majority. Also
//! `SYNC`, for tools that fetch an RDB file.

use sunstar_acl::{Demand, Login};
use sunstar_base::decimal::read as integer;
use sunstar_commands::Id;
use sunstar_commands::rights::KeyAccess;

use crate::connection::Connection;
use crate::context::{Part, Question};
use crate::gateway::Gateway;
use crate::protocol::{Args, NOT_AN_INTEGER, SYNTAX, Verdict};

const NO_REPLICAS: &str = "ERR Sunstar has no Redis replicas. SYNC only sends a file, after REPLCONF rdb-only 1: \
                           use redis-cli --rdb, from Redis 6.2 on";

pub(super) fn save(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.ok()
}

pub(super) fn save_later(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len() > 2 || args.len() == 2 && !args.is(1, "schedule") {
        return state.fail(SYNTAX);
    }
    state.reply(|writer| writer.simple("Background saving started"))
}

pub(super) fn rewrite(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| writer.simple("Background append only file rewriting started"))
}

pub(super) fn last_save(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let (seconds, _) = gateway.cx.wall();
    state.reply(|writer| writer.integer(i64::try_from(seconds).unwrap_or(i64::MAX)))
}

/// `WAIT` and `WAITAOF`. Of the majority that has a write, one node counts as the master.
pub(super) fn wait(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let (counts_local, last) = (state.called().id == Id::WAITAOF, args.len() - 1);
    let counts: Option<Vec<_>> = (1..last).map(|at| integer(args.at(at))).collect();
    match (counts.as_deref(), integer(args.at(last))) {
        (None, _) => return state.fail(NOT_AN_INTEGER),
        (Some([..0 | 2.., _]), _) => {
            return state.fail("ERR value is out of range, value must between 0 and 1");
        }
        (Some([_, ..0]), _) => return state.fail("ERR value is out of range, must be positive"),
        (_, None) => return state.fail("ERR timeout is not an integer or out of range"),
        (_, Some(..0)) => return state.fail("ERR timeout is negative"),
        _ => {}
    }
    state.reply(|writer| {
        if counts_local {
            writer.array(2);
            writer.integer(1);
        }
        writer.amount(gateway.cx.view.replicas_written());
    })
}

/// `REPLCONF`, of which only `rdb-only` has an effect.
pub(super) fn configure_sync(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len().is_multiple_of(2) {
        return state.fail(SYNTAX);
    }
    for at in (1..args.len()).step_by(2) {
        if args.is(at, "rdb-only") {
            state.modes.wants_file = args.is(at + 1, "1");
        } else if args.is(at, "rdb-filter-only") {
            return state
                .fail("ERR the file always has all keys: for functions alone, use FUNCTION DUMP");
        } else if !["capa", "ip-address", "listening-port"].iter().any(|it| args.is(at, it)) {
            return state.fail(&format!("ERR Unrecognized REPLCONF option: {}", args.text(at)));
        }
    }
    state.ok()
}

pub(super) fn sync(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    if !state.modes.wants_file {
        return state.fail(NO_REPLICAS);
    }
    let (called, user) = (state.called(), state.auth.login.as_ref().map(Login::user));
    if !user.is_some_and(|user| user.permits(Demand::of(called), Some(KeyAccess::READ))) {
        return state.fail("NOPERM No permissions to read every key");
    }
    if let Err(verdict) = gateway.access.await_users(&mut gateway.cx, state, called) {
        return verdict;
    }
    gateway.ask(state, Question::Export(state.id), |_, parts, writer| {
        if let Part::Exported(Err(cause)) = &parts[0] {
            writer.error(&format!("ERR no file was made: {cause}"));
        }
    })
}
