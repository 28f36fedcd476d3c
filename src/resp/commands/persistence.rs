//! `SAVE`, `WAIT` and related commands, which are no-ops because acknowledged writes are durable on a majority. Also
//! `SYNC`, for tools that fetch an RDB file.
//!
//! Keys are streamed into that file, so making it takes about 35 MiB of memory, plus the longest element of a collection
//! and about 70 bytes for each pending entry of one stream. A slot is in memory as a whole only if the copy was resumed
//! after the slot changed, or caught a transaction across groups. In the data directory, the file must leave free 1.5
//! times the node's data plus four log segments per core. A crash leaves no file behind.

use sunstar_acl::{CommandRequest, Login};
use sunstar_commands::Id;
use sunstar_commands::rights::KeyAccess;

use super::client::parse_timeout;
use crate::connection::Connection;
use crate::context::{CoreQuery, CoreReply};
use crate::gateway::Gateway;
use crate::protocol::{Args, Handled, SYNTAX_ERROR, Verdict};

const NO_REPLICATION_ERROR: &str = "ERR Sunstar has no Redis replicas. SYNC only sends a file, after REPLCONF rdb-only 1: \
                           use redis-cli --rdb, from Redis 6.2 on";

/// `SAVE` and `ACL SAVE` do nothing. Deployment scripts call the latter after `SETUSER`, which is durable already.
pub(super) fn save(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply_ok()
}

pub(super) fn bgsave(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len() > 2 || args.len() == 2 && !args.is_word(1, "schedule") {
        return state.fail(SYNTAX_ERROR);
    }
    state.reply(|writer| writer.simple("Background saving started"))
}

pub(super) fn bgrewriteaof(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| writer.simple("Background append only file rewriting started"))
}

pub(super) fn last_save(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let (seconds, _) = gateway.cx.unix_time();
    state.reply(|writer| writer.integer(i64::try_from(seconds).unwrap_or(i64::MAX)))
}

/// `WAIT` and `WAITAOF`. Of the majority that has a write, one node counts as the master.
pub(super) fn wait(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let (counts_local, last) = (state.command().id == Id::WAITAOF, args.len() - 1);
    match (1..last).map(|at| args.integer(at)).collect::<Result<Vec<_>, _>>()?[..] {
        [..0 | 2.., _] => {
            return Err("ERR value is out of range, value must between 0 and 1".into());
        }
        [_, ..0] => return Err("ERR value is out of range, must be positive".into()),
        _ => parse_timeout(args.at(last))?,
    };
    Ok(state.reply(|writer| {
        if counts_local {
            writer.array(2);
            writer.integer(1);
        }
        writer.amount(gateway.cx.topology.write_quorum_followers());
    }))
}

/// `REPLCONF`, of which only `rdb-only` has an effect.
pub(super) fn replconf(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len().is_multiple_of(2) {
        return state.fail(SYNTAX_ERROR);
    }
    for at in (1..args.len()).step_by(2) {
        if args.is_word(at, "rdb-only") {
            state.client_modes.rdb_only = args.is_word(at + 1, "1");
        } else if args.is_word(at, "rdb-filter-only") {
            return state
                .fail("ERR the file always has all keys: for functions alone, use FUNCTION DUMP");
        } else if !["capa", "ip-address", "listening-port"].iter().any(|it| args.is_word(at, it)) {
            return state.fail(&format!("ERR Unrecognized REPLCONF option: {}", args.text(at)));
        }
    }
    state.reply_ok()
}

pub(super) fn sync(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Handled {
    if !state.client_modes.rdb_only {
        return Err(NO_REPLICATION_ERROR.into());
    }
    let (command, user) = (state.command(), state.auth.login.as_ref().map(Login::user));
    let request = CommandRequest::by_name(command);
    if !user.is_some_and(|user| user.permits(request, Some(KeyAccess::READ))) {
        return Err("NOPERM No permissions to read every key".into());
    }
    gateway.acl.delay_while_acl_is_stale(&mut gateway.cx, state, command)?;
    Ok(gateway.query_all_cores(state, CoreQuery::ExportRdb(state.id), |_, parts, writer| {
        if let CoreReply::RdbExported(Err(cause)) = &parts[0] {
            writer.error(&format!("ERR no file was made: {cause}"));
        }
    }))
}
