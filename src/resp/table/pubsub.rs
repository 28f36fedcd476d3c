//! Pub/Sub commands.

use super::{Command, Handler, Keys, Run, Word};
use crate::commands::pubsub::{channels, numpat, numsub, publish, subscribe, unsubscribe};

const SHARD_CHANNELS: &[Keys] = &[Keys::all("not_key")];

const PUBLISH: Command = Command {
    name: "publish",
    arity: 3,
    flags: "pubsub loading stale fast",
    keys: &[],
    group: "pubsub",
    since: "2.0.0",
    summary: "Sends a message to a channel's subscribers.",
    run: Run::Here(publish),
};

pub(super) const ROWS: &[Command] = &[
    PUBLISH,
    Command {
        name: "spublish",
        keys: &[Keys::one("not_key")],
        since: "7.0.0",
        summary: "Sends a message to a shard channel's subscribers.",
        ..PUBLISH
    },
    row("subscribe", -2, "Subscribes to channels.", subscribe),
    row("unsubscribe", -1, "Unsubscribes from channels.", unsubscribe),
    row("psubscribe", -2, "Subscribes to all channels that match patterns.", subscribe),
    row("punsubscribe", -1, "Unsubscribes from patterns.", unsubscribe),
    sharded(row("ssubscribe", -2, "Subscribes to shard channels.", subscribe)),
    sharded(row("sunsubscribe", -1, "Unsubscribes from shard channels.", unsubscribe)),
    Command {
        name: "pubsub",
        arity: -2,
        flags: "",
        since: "2.8.0",
        summary: "A container for Pub/Sub commands.",
        run: Run::Words(PUBSUB),
        ..PUBLISH
    },
];

const FLAGS: &str = "pubsub loading stale";

static PUBSUB: &[Word] = &[
    Word::new("channels", -2, FLAGS, "2.8.0", "Lists the channels with subscribers.", channels),
    Word::new("numpat", 2, FLAGS, "2.8.0", "Counts the patterns with subscribers.", numpat),
    Word::new("numsub", -2, FLAGS, "2.8.0", "Counts the subscribers of channels.", numsub),
    Word::new(
        "shardchannels",
        -2,
        FLAGS,
        "7.0.0",
        "Lists the shard channels with subscribers.",
        channels,
    ),
    Word::new(
        "shardnumsub",
        -2,
        FLAGS,
        "7.0.0",
        "Counts the subscribers of shard channels.",
        numsub,
    ),
    Word::help("6.2.0"),
];

/// A command that changes subscriptions.
const fn row(name: &'static str, arity: i32, summary: &'static str, run: Handler) -> Command {
    let flags = "pubsub noscript loading stale";
    Command { name, arity, flags, summary, run: Run::Alone(run), ..PUBLISH }
}

const fn sharded(command: Command) -> Command {
    Command { keys: SHARD_CHANNELS, since: "7.0.0", ..command }
}
