//! Scripts and functions.

use super::prelude::*;

family! {
    Scripting(ScriptingCommand), Command::family_defaults("scripting", Categories::SCRIPTING);

    EVAL("eval", -3, [NOSCRIPT STALE SKIP_MONITOR NO_MANDATORY_KEYS], Safe, "2.6.0", "Runs a Lua script.")
        { synopsis: "script numkeys [key ...] [arg ...]", keys: &[counted_keys(2, RW_ACCESS_UPDATE)] }
    EVAL_RO("eval_ro", -3, [READONLY NOSCRIPT STALE SKIP_MONITOR NO_MANDATORY_KEYS], Safe, "7.0.0",
        "Runs a Lua script that only reads.")
        { synopsis: "script numkeys [key ...] [arg ...]", keys: &[counted_keys(2, RO_ACCESS)] }
    EVALSHA("evalsha", -3, [NOSCRIPT STALE SKIP_MONITOR NO_MANDATORY_KEYS], Safe, "2.6.0", "Runs a stored script.")
        { synopsis: "sha1 numkeys [key ...] [arg ...]", keys: &[counted_keys(2, RW_ACCESS_UPDATE)] }
    EVALSHA_RO("evalsha_ro", -3, [READONLY NOSCRIPT STALE SKIP_MONITOR NO_MANDATORY_KEYS], Safe, "7.0.0",
        "Runs a stored script that only reads.")
        { synopsis: "sha1 numkeys [key ...] [arg ...]", keys: &[counted_keys(2, RO_ACCESS)] }
    FCALL("fcall", -3, [NOSCRIPT STALE SKIP_MONITOR NO_MANDATORY_KEYS], Safe, "7.0.0", "Calls a function.")
        { synopsis: "function numkeys [key ...] [arg ...]", keys: &[counted_keys(2, RW_ACCESS_UPDATE)] }
    FCALL_RO("fcall_ro", -3, [READONLY NOSCRIPT STALE SKIP_MONITOR NO_MANDATORY_KEYS], Safe, "7.0.0",
        "Calls a function that only reads.")
        { synopsis: "function numkeys [key ...] [arg ...]", keys: &[counted_keys(2, RO_ACCESS)] }
    FUNCTION("function", -2, [], Safe, "7.0.0", "A container for function commands.") {} [
        FUNCTION_DELETE("function|delete", 3, [WRITE NOSCRIPT], Safe, "7.0.0", "Deletes a library.")
            { synopsis: "library-name", tips: &[ALL_SHARDS, ALL_SUCCEEDED] }
        FUNCTION_DUMP("function|dump", 2, [NOSCRIPT], Safe, "7.0.0", "Serializes all libraries.") {}
        FUNCTION_FLUSH("function|flush", -2, [WRITE NOSCRIPT], Safe, "7.0.0", "Deletes all libraries and functions.")
            { synopsis: "[flush-type: ASYNC | SYNC]", tips: &[ALL_SHARDS, ALL_SUCCEEDED] }
        FUNCTION_KILL("function|kill", 2, [NOSCRIPT ALLOW_BUSY], Safe, "7.0.0",
            "Waits until a running function was stopped at its limit.")
            { tips: &[ALL_SHARDS, ONE_SUCCEEDED] }
        FUNCTION_LIST("function|list", -2, [NOSCRIPT], Safe, "7.0.0", "Returns information about all libraries.")
            { synopsis: "[LIBRARYNAME library-name-pattern] [WITHCODE]", tips: &[UNORDERED_OUTPUT_TIP] }
        FUNCTION_LOAD("function|load", -3, [WRITE DENYOOM NOSCRIPT], Safe, "7.0.0",
            "Stores a library for the whole cluster.")
            { synopsis: "[REPLACE] function-code", tips: &[ALL_SHARDS, ALL_SUCCEEDED] }
        FUNCTION_RESTORE("function|restore", -3, [WRITE DENYOOM NOSCRIPT], Safe, "7.0.0",
            "Stores the libraries of a dump.")
            { synopsis: "serialized-value [policy: FLUSH | APPEND | REPLACE]", tips: &[ALL_SHARDS, ALL_SUCCEEDED] }
        FUNCTION_STATS("function|stats", 2, [NOSCRIPT ALLOW_BUSY], Safe, "7.0.0", "Counts libraries and functions.")
            { tips: &[NONDETERMINISTIC, ALL_SHARDS, SPECIAL_RESPONSE_TIP] }
        FUNCTION_HELP("function|help", 2, [LOADING STALE], Safe, "7.0.0",
            "Returns helpful text about the different subcommands.") {}
    ]
    SCRIPT("script", -2, [], Safe, "2.6.0", "A container for script commands.") {} [
        SCRIPT_DEBUG("script|debug", 3, [NOSCRIPT], Safe, "3.2.0", "Accepts only NO: there is no debugger.")
            { synopsis: "<mode: YES | SYNC | NO>" }
        SCRIPT_EXISTS("script|exists", -3, [NOSCRIPT], Safe, "2.6.0", "Says which scripts the cluster has.")
            { synopsis: "sha1 ...", tips: &[ALL_SHARDS, AND_OF_REPLIES_TIP] }
        SCRIPT_FLUSH("script|flush", -2, [NOSCRIPT], Safe, "2.6.0", "Removes all scripts.")
            { synopsis: "[flush-type: ASYNC | SYNC]", tips: &[ALL_NODES, ALL_SUCCEEDED] }
        SCRIPT_KILL("script|kill", 2, [NOSCRIPT ALLOW_BUSY], Safe, "2.6.0",
            "Waits until a running script was stopped at its limit.")
            { tips: &[ALL_SHARDS, ONE_SUCCEEDED] }
        SCRIPT_LOAD("script|load", 3, [NOSCRIPT STALE], Safe, "2.6.0", "Stores a script for the whole cluster.")
            { synopsis: "script", tips: &[ALL_NODES, ALL_SUCCEEDED] }
        SCRIPT_SHOW("script|show", 3, [NOSCRIPT STALE], Safe, "8.0.0", "Returns the source of a script.")
            { synopsis: "sha1" }
        SCRIPT_HELP("script|help", 2, [LOADING STALE], Safe, "5.0.0",
            "Returns helpful text about the different subcommands.") {}
    ]
}
