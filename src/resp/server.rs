//! Of the server: `TIME`, `ROLE`, `WAIT`, and `MODULE`, of which there are none.

use super::connection::Connection;
use super::data::{NOT_AN_INTEGER, integer};
use super::gateway::Gateway;
use super::table::{Args, Verdict, Word};

pub(super) static MODULE: &[Word] = &[
    Word::new("list", 2, "admin noscript", "4.0.0", "Returns all loaded modules.", modules),
    Word::help("5.0.0"),
];

pub(super) fn time(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let (seconds, micros) = gateway.wall();
    state.reply(|writer| {
        writer.array(2);
        writer.text(&seconds.to_string());
        writer.text(&micros.to_string());
    });
    Verdict::Done
}

/// All that was acknowledged is saved.
pub(super) fn last_save(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let (seconds, _) = gateway.wall();
    state.reply(|writer| writer.integer(i64::try_from(seconds).unwrap_or(i64::MAX)));
    Verdict::Done
}

/// Replicas are the concern of groups: to clients every node is a master without.
pub(super) fn role(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| {
        writer.array(3);
        writer.text("master");
        writer.integer(0);
        writer.array(0);
    });
    Verdict::Done
}

/// Whatever was acknowledged is on most replicas of its group: all but this one of those.
pub(super) fn wait(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if integer(args.at(1)).is_none() {
        return gateway.refuse(state, NOT_AN_INTEGER);
    }
    match integer(args.at(2)) {
        None => return gateway.refuse(state, "ERR timeout is not an integer or out of range"),
        Some(timeout) if timeout < 0 => return gateway.refuse(state, "ERR timeout is negative"),
        Some(_) => {}
    }
    let groups = gateway.view.map.groups.iter();
    let others = groups.map(|group| group.members.len() / 2).min().unwrap_or(0);
    state.reply(|writer| writer.integer(others.try_into().unwrap_or(i64::MAX)));
    Verdict::Done
}

pub(super) fn lolwut(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let version = super::hello::REDIS_VERSION;
    let text = format!("  \\ | /\n -- * --   Sunstar\n  / | \\\n\nRedis ver. {version}\n");
    state.reply(|writer| writer.verbatim(&text));
    Verdict::Done
}

fn modules(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| writer.array(0));
    Verdict::Done
}
