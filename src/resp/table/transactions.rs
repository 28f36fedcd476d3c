//! Commands that are carried out together, or once.

use super::{Command, Keys, Run};
use crate::commands::{once, transaction, watch};

pub(super) const ROWS: &[Command] = &[
    Command {
        name: "discard",
        arity: 1,
        flags: "noscript loading stale fast allow_busy",
        keys: &[],
        group: "transactions",
        since: "2.0.0",
        summary: "Discards a transaction.",
        run: Run::Here(transaction::discard),
    },
    Command {
        name: "exec",
        arity: 1,
        flags: "noscript loading stale skip_slowlog",
        keys: &[],
        group: "transactions",
        since: "1.2.0",
        summary: "Executes all commands in a transaction.",
        run: Run::Here(transaction::exec),
    },
    Command {
        name: "multi",
        arity: 1,
        flags: "noscript loading stale fast allow_busy",
        keys: &[],
        group: "transactions",
        since: "1.2.0",
        summary: "Starts a transaction.",
        run: Run::Here(transaction::multi),
    },
    Command::shared(
        "once",
        "transactions",
        "7.2.0",
        "Executes a command unless that was done in this session under this sequence; then tells its first result.",
        Run::Here(once::once),
    ),
    Command {
        name: "session",
        arity: -2,
        flags: "",
        keys: &[],
        group: "transactions",
        since: "7.2.0",
        summary: "A container for the sessions of ONCE.",
        run: Run::Words(once::SESSION),
    },
    Command {
        name: "unwatch",
        arity: 1,
        flags: "noscript loading stale fast allow_busy",
        keys: &[],
        group: "transactions",
        since: "2.2.0",
        summary: "Forgets about watched keys of a transaction.",
        run: Run::Here(watch::unwatch),
    },
    Command {
        name: "watch",
        arity: -2,
        flags: "noscript loading stale fast allow_busy",
        keys: &[Keys::all("RO")],
        group: "transactions",
        since: "2.2.0",
        summary: "Monitors changes to keys to determine the execution of a transaction.",
        run: Run::Here(watch::watch),
    },
];
