//! What a connection begins and ends with: `HELLO`, `AUTH`, `PING`, `ECHO`, `SELECT`, `RESET`, `QUIT`.

use sunstar_wire::resp::Protocol;

use super::connection::Connection;
use super::data::integer;
use super::gateway::Gateway;
use super::session::is_plain_name;
use super::table::{Args, Verdict};

/// The version of Redis that clients take this for. Commands and texts are those of 7.2. What 7.4 has beside them, for
/// strings and connections, is served as well, and clients keep copies of values (`CLIENT TRACKING`) from it on only.
pub(super) const REDIS_VERSION: &str = "7.4.0";

const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

pub(super) fn ping(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    match args.len() {
        1 => state.reply(|writer| writer.simple("PONG")),
        2 => state.reply(|writer| writer.bulk(args.at(1))),
        _ => return gateway.refuse(state, "ERR wrong number of arguments for 'ping' command"),
    }
    Verdict::Done
}

pub(super) fn echo(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    state.reply(|writer| writer.bulk(args.at(1)));
    Verdict::Done
}

pub(super) fn quit(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.ok();
    state.is_closing = true;
    Verdict::Done
}

pub(super) fn reset(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.end_monitor(state.id);
    gateway.end_tracking(state.id);
    gateway.let_go(&std::mem::take(&mut state.watched));
    state.reset();
    state.reply(|writer| writer.simple("RESET"));
    Verdict::Done
}

/// There is one database, as in Redis Cluster.
pub(super) fn select(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    match integer(args.at(1)) {
        Some(0) => state.ok(),
        Some(number) if i32::try_from(number).is_err() => {
            let error = "ERR value is out of range, value must between -2147483648 and 2147483647";
            return gateway.refuse(state, error);
        }
        Some(_) if !gateway.settings.forward => {
            return gateway.refuse(state, "ERR SELECT is not allowed in cluster mode");
        }
        Some(_) => return gateway.refuse(state, "ERR DB index is out of range"),
        None => return gateway.refuse(state, super::data::NOT_AN_INTEGER),
    }
    Verdict::Done
}

/// There is one user, `default`, without a password: as in Redis unless told otherwise.
pub(super) fn auth(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    match args.len() {
        2 => gateway.refuse(
            state,
            "ERR AUTH <password> called without any password configured for the default user. Are \
             you sure your configuration is correct?",
        ),
        3 if args.at(1) == b"default" => {
            state.ok();
            Verdict::Done
        }
        3 => gateway.refuse(state, WRONG_PASSWORD),
        _ => gateway.refuse(state, "ERR syntax error"),
    }
}

pub(super) fn hello(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let protocol = match args.get(1).map(integer) {
        None => state.protocol,
        Some(Some(2)) => Protocol::Resp2,
        Some(Some(3)) => Protocol::Resp3,
        Some(Some(_)) => return gateway.refuse(state, "NOPROTO unsupported protocol version"),
        Some(None) => {
            let error = "ERR Protocol version is not an integer or out of range";
            return gateway.refuse(state, error);
        }
    };
    let mut name = None;
    let mut at = 2;
    while at < args.len() {
        if args.is(at, "auth") && at + 2 < args.len() {
            if args.at(at + 1) != b"default" {
                return gateway.refuse(state, WRONG_PASSWORD);
            }
            at += 3;
        } else if args.is(at, "setname") && at + 1 < args.len() {
            name = Some(args.at(at + 1));
            at += 2;
        } else {
            let error = format!("ERR Syntax error in HELLO option '{}'", args.text(at));
            return gateway.refuse(state, &error);
        }
    }
    if let Some(name) = name {
        if !is_plain_name(name) {
            return gateway.refuse(state, super::session::BAD_NAME);
        }
        state.name = name.to_vec();
    }
    state.protocol = protocol;
    if protocol == Protocol::Resp2 && state.tracking.take().is_some() {
        // There it could not be told of changes.
        gateway.end_tracking(state.id);
    }
    let client = i64::try_from(state.client).unwrap_or(i64::MAX);
    let mode = gateway.mode();
    state.reply(|writer| {
        writer.map(7);
        writer.text("server");
        writer.text("redis");
        writer.text("version");
        writer.text(REDIS_VERSION);
        writer.text("proto");
        writer.integer(protocol.number());
        writer.text("id");
        writer.integer(client);
        writer.text("mode");
        writer.text(mode);
        writer.text("role");
        writer.text("master");
        writer.text("modules");
        writer.array(0);
    });
    Verdict::Done
}

impl Gateway {
    /// What clients take this node for.
    pub(super) const fn mode(&self) -> &'static str {
        if self.settings.forward { "standalone" } else { "cluster" }
    }
}
