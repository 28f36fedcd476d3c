//! Of the server: `TIME`, `ROLE`, `WAIT`, and `MODULE`, of which there are none.

use sunstar_base::decimal::read as integer;

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::node::REDIS_VERSION;
use crate::protocol::{Args, NOT_AN_INTEGER, Verdict};

pub(super) fn time(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let (seconds, micros) = gateway.cx.wall();
    state.reply(|writer| {
        writer.array(2);
        writer.text(&seconds.to_string());
        writer.text(&micros.to_string());
    })
}

/// All that was acknowledged is saved.
pub(super) fn last_save(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let (seconds, _) = gateway.cx.wall();
    state.reply(|writer| writer.integer(i64::try_from(seconds).unwrap_or(i64::MAX)))
}

/// Replicas are the concern of groups: to clients every node is a master without.
pub(super) fn role(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| {
        writer.array(3);
        writer.text("master");
        writer.integer(0);
        writer.array(0);
    })
}

/// Whatever was acknowledged is on most replicas of its group: all but this one of those.
pub(super) fn wait(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if integer(args.at(1)).is_none() {
        return state.fail(NOT_AN_INTEGER);
    }
    match integer(args.at(2)) {
        None => return state.fail("ERR timeout is not an integer or out of range"),
        Some(timeout) if timeout < 0 => return state.fail("ERR timeout is negative"),
        Some(_) => {}
    }
    let groups = gateway.cx.view.map.groups.iter();
    let others = groups.map(|group| group.members.len() / 2).min().unwrap_or(0);
    state.reply(|writer| writer.integer(others.try_into().unwrap_or(i64::MAX)))
}

pub(super) fn lolwut(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let text = format!("  \\ | /\n -- * --   Sunstar\n  / | \\\n\nRedis ver. {REDIS_VERSION}\n");
    state.reply(|writer| writer.verbatim(&text))
}

pub(super) fn modules(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| writer.array(0))
}

pub(super) fn monitor(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.monitors.begin_monitor(&mut gateway.cx, state);
    state.ok()
}
