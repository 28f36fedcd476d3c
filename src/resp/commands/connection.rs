//! Connection commands: `HELLO`, `AUTH`, `PING`, `ECHO`, `RESET`, `QUIT`.

use sunstar_acl::DEFAULT_USER;
use sunstar_base::decimal::read as integer;
use sunstar_wire::resp::Protocol;

use super::client::validate_name;
use crate::connection::{Connection, LongReply};
use crate::gateway::Gateway;
use crate::node::{REDIS_VERSION, WITHOUT_PASSWORD_SETTING};
use crate::node_wide::master_address_if_replica;
use crate::protocol::{Args, Handled, SYNTAX_ERROR, Verdict, WriteFields};

const NO_PASSWORD_ERROR: &str = "ERR AUTH <password> called without any password configured for the default user. Are you \
    sure your configuration is correct?";

const HELLO_NOAUTH: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO \
    <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at \
    the same time";

pub(super) fn ping(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    match args.len() {
        1 | 2 if state.is_resp2_subscriber() => {
            state.reply(|writer| writer.texts([b"pong", args.get(1).unwrap_or_default()]))
        }
        1 => state.reply(|writer| writer.simple("PONG")),
        2 => echo(gateway, state, args),
        _ => state.fail("ERR wrong number of arguments for 'ping' command"),
    }
}

pub(super) fn echo(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let Some(text) = args.shared_slice(1) else {
        return state.reply(|writer| writer.bulk(args.at(1)));
    };
    state.replies.write_long_reply(LongReply::bulk(text));
    Verdict::Done
}

pub(super) fn quit(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply_ok();
    state.is_closing = true;
    Verdict::Done
}

pub(super) fn reset(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.monitors.end_monitor(&mut gateway.cx, state.id);
    gateway.tracker.end_tracking(&mut gateway.cx, state.id);
    gateway.cx.unwatch(&std::mem::take(&mut state.multi.watched));
    gateway.pubsub.unsubscribe_all(state);
    gateway.pubsub.audience.share_changes(&mut gateway.cx);
    state.reset();
    if std::mem::replace(&mut state.auth.login, gateway.acl.acl().anonymous_login()).is_some() {
        state.auth.login_wait_start = gateway.cx.now;
    }
    state.reply(|writer| writer.simple("RESET"))
}

pub(super) fn auth(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let name = match args.len() {
        2 if gateway.acl.acl().users().default_user().needs_no_password() => {
            gateway.acl.delay_while_acl_is_stale(&mut gateway.cx, state, state.command())?;
            return Err(NO_PASSWORD_ERROR.into());
        }
        2 => DEFAULT_USER,
        3 => args.at(1),
        _ => return Err(SYNTAX_ERROR.into()),
    };
    gateway.acl.log_in(&mut gateway.cx, state, name, args.at(args.len() - 1))?;
    Ok(state.reply_ok())
}

pub(super) fn hello(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let protocol = match args.get(1).map(integer) {
        None => state.replies.protocol,
        Some(Some(2)) => Protocol::Resp2,
        Some(Some(3)) => Protocol::Resp3,
        Some(Some(_)) => return Err("NOPROTO unsupported protocol version".into()),
        Some(None) => return Err("ERR Protocol version is not an integer or out of range".into()),
    };
    let (mut name, mut credentials, mut words) = (None, None, args.iter_from(2));
    while let Some(word) = words.next() {
        let option = String::from_utf8_lossy(word);
        match &option.to_ascii_lowercase()[..] {
            "auth" if let Some(given) = words.next().zip(words.next()) => credentials = Some(given),
            "setname" if let Some(given) = words.next() => name = Some(given),
            _ => return Err(format!("ERR Syntax error in HELLO option '{option}'").into()),
        }
    }
    let name = name.map(|name| validate_name(name, "Client names")).transpose()?;
    if let Some((user, password)) = credentials {
        gateway.acl.log_in(&mut gateway.cx, state, user, password)?;
    }
    if state.auth.login.is_none() && !gateway.cx.is_setting_enabled(WITHOUT_PASSWORD_SETTING) {
        return Err(HELLO_NOAUTH.into());
    }
    if let Some(name) = name {
        state.client.name = name;
    }
    state.replies.protocol = protocol;
    let client = i64::try_from(state.client.id).unwrap_or(i64::MAX);
    let mode = state.mode().name();
    let is_replica = master_address_if_replica(&gateway.cx, state.client.listener).is_some();
    Ok(state.reply(|writer| {
        writer.map(7);
        writer.text_field("server", "redis");
        writer.text_field("version", REDIS_VERSION);
        writer.field("proto").integer(protocol.number());
        writer.field("id").integer(client);
        writer.text_field("mode", mode);
        writer.text_field("role", if is_replica { "replica" } else { "master" });
        writer.field("modules").array(0);
    }))
}
