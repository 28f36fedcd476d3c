//! Transaction commands, and `ONCE` with its sessions.

use super::prelude::*;

family! {
    Transaction(TransactionCommand), Command::family_defaults("transactions", Categories::TRANSACTION);

    DISCARD("discard", 1, [NOSCRIPT LOADING STALE FAST ALLOW_BUSY], Safe, "2.0.0", "Discards a transaction.") {}
    EXEC("exec", 1, [NOSCRIPT LOADING STALE SKIP_SLOWLOG], Safe, "1.2.0", "Executes all commands in a transaction.") {}
    MULTI("multi", 1, [NOSCRIPT LOADING STALE FAST ALLOW_BUSY], Safe, "1.2.0", "Starts a transaction.") {}
    ONCE("once", -5, [WRITE DENYOOM], Safe, "7.2.0",
        "Executes a command unless that was done in this session under this sequence; then tells its first result.")
        { synopsis: "key session sequence command [arg ...]", keys: &[first(RW_ACCESS_UPDATE)] }
    SESSION("session", -2, [], Safe, "7.2.0", "A container for the sessions of ONCE.") {} [
        SESSION_CLOSE("session|close", 4, [WRITE], Safe, "7.2.0",
            "Forgets what a session was told in the key's slot, and refuses it there from then on.")
            { synopsis: "key session", keys: &[key_in_second_argument(RW_DELETE)] }
        SESSION_INFO("session|info", 4, [READONLY], Safe, "7.2.0",
            "Returns what is remembered of a session in the key's slot.")
            { synopsis: "key session", keys: &[key_in_second_argument(RO)] }
        SESSION_OPEN("session|open", 2, [WRITE], Safe, "7.2.0",
            "Opens a session for ONCE, which is good for 24 hours.") {}
        SESSION_HELP("session|help", 2, [LOADING STALE], Safe, "7.2.0",
            "Returns helpful text about the different subcommands.") {}
    ]
    UNWATCH("unwatch", 1, [NOSCRIPT LOADING STALE FAST ALLOW_BUSY], Safe, "2.2.0",
        "Forgets about watched keys of a transaction.") {}
    WATCH("watch", -2, [NOSCRIPT LOADING STALE FAST ALLOW_BUSY], Safe, "2.2.0",
        "Monitors changes to keys to determine the execution of a transaction.")
        { synopsis: "key ...", keys: &[keys_from_position(1, RO)] }
}
