//! What a connection begins and ends with: `HELLO`, `AUTH`, `PING`, `ECHO`, `RESET`, `QUIT`.

use sunstar_acl::DEFAULT_USER;
use sunstar_wire::resp::Protocol;

use super::connection::Connection;
use super::data::integer;
use super::gateway::Gateway;
use super::session::is_plain_name;
use super::table::{Args, Verdict};

/// The version of Redis that clients take this for. Commands and texts are those of 7.2. What 7.4 has beside them, for
/// strings and connections, is served as well, and clients keep copies of values (`CLIENT TRACKING`) from it on only.
pub(super) const REDIS_VERSION: &str = "7.4.0";

const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user. Are you \
    sure your configuration is correct?";
const HELLO_UNKNOWN: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO \
    <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at \
    the same time";

pub(super) fn ping(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    match args.len() {
        1 | 2 if state.only_listens() => state.reply(|writer| {
            writer.array(2);
            writer.text("pong");
            writer.bulk(args.get(1).unwrap_or_default());
        }),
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
    gateway.pubsub.remove_all(state);
    state.reset();
    if std::mem::replace(&mut state.login, gateway.guard().anonymous()).is_some() {
        state.reset_at = gateway.now;
    }
    state.reply(|writer| writer.simple("RESET"));
    Verdict::Done
}

pub(super) fn auth(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let name = match args.len() {
        2 if gateway.guard().users().default_user().needs_no_password() => {
            let waited = gateway.await_users(state, state.last.expect("it is being carried out"));
            return waited.err().unwrap_or_else(|| gateway.refuse(state, NO_PASSWORD));
        }
        2 => DEFAULT_USER,
        3 => args.at(1),
        _ => return gateway.refuse(state, "ERR syntax error"),
    };
    if let Err(verdict) = gateway.log_in(state, name, args.at(args.len() - 1)) {
        return verdict;
    }
    state.ok();
    Verdict::Done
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
    let (mut name, mut credentials) = (None, None);
    let mut at = 2;
    while at < args.len() {
        if args.is(at, "auth") && at + 2 < args.len() {
            credentials = Some((args.at(at + 1), args.at(at + 2)));
            at += 3;
        } else if args.is(at, "setname") && at + 1 < args.len() {
            name = Some(args.at(at + 1));
            at += 2;
        } else {
            let error = format!("ERR Syntax error in HELLO option '{}'", args.text(at));
            return gateway.refuse(state, &error);
        }
    }
    if name.is_some_and(|name| !is_plain_name(name)) {
        return gateway.refuse(state, super::session::BAD_NAME);
    }
    if let Some(Err(verdict)) =
        credentials.map(|(user, password)| gateway.log_in(state, user, password))
    {
        return verdict;
    }
    if state.login.is_none() {
        return gateway.refuse(state, HELLO_UNKNOWN);
    }
    if let Some(name) = name {
        state.name = name.to_vec();
    }
    state.protocol = protocol;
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
