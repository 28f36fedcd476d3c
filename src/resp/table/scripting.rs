//! Scripts and functions.

use super::{Command, Keys, Run};
use crate::commands::{eval, function, script};

const WRITES: Command = Command {
    name: "eval",
    arity: -3,
    flags: "noscript stale skip_monitor no_mandatory_keys movablekeys",
    keys: &[Keys::counted("RW access update", 2)],
    group: "scripting",
    since: "7.0.0",
    summary: "Runs a Lua script.",
    run: Run::Here(eval::run),
};

const READS: Command = Command {
    flags: "readonly noscript stale skip_monitor no_mandatory_keys movablekeys",
    keys: &[Keys::counted("RO access", 2)],
    ..WRITES
};

const CONTAINER: Command = Command { arity: -2, flags: "", keys: &[], ..WRITES };

pub(super) const ROWS: &[Command] = &[
    Command { since: "2.6.0", ..WRITES },
    Command { name: "eval_ro", summary: "Runs a Lua script that only reads.", ..READS },
    Command { name: "evalsha", since: "2.6.0", summary: "Runs a stored script.", ..WRITES },
    Command { name: "evalsha_ro", summary: "Runs a stored script that only reads.", ..READS },
    Command { name: "fcall", summary: "Calls a function.", ..WRITES },
    Command { name: "fcall_ro", summary: "Calls a function that only reads.", ..READS },
    Command {
        name: "function",
        summary: "A container for function commands.",
        run: Run::Words(function::FUNCTION),
        ..CONTAINER
    },
    Command {
        name: "script",
        since: "2.6.0",
        summary: "A container for script commands.",
        run: Run::Words(script::SCRIPT),
        ..CONTAINER
    },
];
