//! Commands on the connection itself.

use super::prelude::*;

/// The syntax of the client filters that both `CLIENT KILL` and `CLIENT LIST` accept.
macro_rules! client_filters {
    () => {
        "ID client-id ... | TYPE <client-type: NORMAL | MASTER | PRIMARY | SLAVE | REPLICA | PUBSUB> | USER username | \
         ADDR ip:port | LADDR ip:port | SKIPME <skipme: YES | NO> | MAXAGE seconds | IDLE seconds | NAME name | \
         FLAGS flags | LIB-NAME libname | LIB-VER libver | DB db | CAPA capa | IP ip | NOT-ID client-id ... | \
         NOT-TYPE client-type | NOT-USER username | NOT-ADDR ip:port | NOT-LADDR ip:port | NOT-NAME name | \
         NOT-FLAGS flags | NOT-LIB-NAME libname | NOT-LIB-VER libver | NOT-DB db | NOT-CAPA capa | NOT-IP ip"
    };
}

family! {
    Connection(ConnectionCommand), Command::family_defaults("connection", Categories::CONNECTION);

    AUTH("auth", -2, [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY], Safe, "1.0.0", "Authenticates the connection.")
        { synopsis: "[username] password" }
    CLIENT("client", -2, [], Safe, "2.4.0", "A container for client connection commands.") {} [
        CLIENT_CACHING("client|caching", 3, [NOSCRIPT LOADING STALE], Safe, "6.0.0",
            "Instructs the server whether to track the keys in the next request.")
            { synopsis: "<mode: YES | NO>" }
        CLIENT_CAPA("client|capa", -3, [NOSCRIPT LOADING STALE ALLOW_BUSY], Safe, "8.0.0",
            "Declares what the client can handle.")
            { synopsis: "capability ..." }
        CLIENT_GETNAME("client|getname", 2, [NOSCRIPT LOADING STALE], Safe, "2.6.9",
            "Returns the name of the connection.") {}
        CLIENT_GETREDIR("client|getredir", 2, [NOSCRIPT LOADING STALE], Safe, "6.0.0",
            "Returns the client ID to which the connection's tracking notifications are redirected.") {}
        CLIENT_ID("client|id", 2, [NOSCRIPT LOADING STALE], Safe, "5.0.0",
            "Returns the unique client ID of the connection.") {}
        CLIENT_INFO("client|info", 2, [NOSCRIPT LOADING STALE], Safe, "6.2.0",
            "Returns information about the connection.")
            { tips: &[NONDETERMINISTIC] }
        CLIENT_KILL("client|kill", -3, [ADMIN NOSCRIPT LOADING STALE], Dangerous, "2.4.0",
            "Terminates open connections.")
            { synopsis: concat!("<filter: ip:port | <new-format: ", client_filters!(), "> ...>") }
        CLIENT_LIST("client|list", -2, [ADMIN NOSCRIPT LOADING STALE UNAUDITED], Dangerous, "2.4.0",
            "Lists open connections.")
            { synopsis: concat!("[filter: ", client_filters!(), "] ..."), tips: &[NONDETERMINISTIC] }
        CLIENT_NO_EVICT("client|no-evict", 3, [ADMIN NOSCRIPT LOADING STALE], Dangerous, "7.0.0",
            "Sets the client eviction mode of the connection.")
            { synopsis: "<enabled: ON | OFF>" }
        CLIENT_NO_TOUCH("client|no-touch", 3, [NOSCRIPT LOADING STALE], Safe, "7.2.0",
            "Controls whether commands sent by the client affect the LRU/LFU of accessed keys.")
            { synopsis: "<enabled: ON | OFF>" }
        CLIENT_PAUSE("client|pause", -3, [ADMIN NOSCRIPT LOADING STALE], Dangerous, "3.0.0",
            "Suspends commands processing.")
            { synopsis: "timeout [mode: WRITE | ALL]" }
        CLIENT_REPLY("client|reply", 3, [NOSCRIPT LOADING STALE], Safe, "3.2.0",
            "Instructs the server whether to reply to commands.")
            { synopsis: "<action: ON | OFF | SKIP>" }
        CLIENT_SETINFO("client|setinfo", 4, [NOSCRIPT LOADING STALE], Safe, "7.2.0",
            "Sets information specific to the client or connection.")
            { synopsis: "<attr: LIB-NAME libname | LIB-VER libver>", tips: &[ALL_NODES, ALL_SUCCEEDED] }
        CLIENT_SETNAME("client|setname", 3, [NOSCRIPT LOADING STALE], Safe, "2.6.9", "Sets the connection name.")
            { synopsis: "connection-name", tips: &[ALL_NODES, ALL_SUCCEEDED] }
        CLIENT_TRACKING("client|tracking", -3, [NOSCRIPT LOADING STALE], Safe, "6.0.0",
            "Controls server-assisted client-side caching for the connection.")
            { synopsis: "<status: ON | OFF> [REDIRECT client-id] [PREFIX prefix ...] [BCAST] [OPTIN] [OPTOUT] \
                  [NOLOOP]" }
        CLIENT_TRACKINGINFO("client|trackinginfo", 2, [NOSCRIPT LOADING STALE], Safe, "6.2.0",
            "Returns information about server-assisted client-side caching for the connection.") {}
        CLIENT_UNBLOCK("client|unblock", -3, [ADMIN NOSCRIPT LOADING STALE], Dangerous, "5.0.0",
            "Unblocks a client blocked by a blocking command from a different connection.")
            { synopsis: "client-id [unblock-type: TIMEOUT | ERROR]" }
        CLIENT_UNPAUSE("client|unpause", 2, [ADMIN NOSCRIPT LOADING STALE], Dangerous, "6.2.0",
            "Resumes processing commands from paused clients.") {}
        CLIENT_HELP("client|help", 2, [LOADING STALE], Safe, "5.0.0",
            "Returns helpful text about the different subcommands.") {}
    ]
    ECHO("echo", 2, [LOADING STALE FAST], Safe, "1.0.0", "Returns the given string.")
        { synopsis: "message", in_scripts: Allowed }
    HELLO("hello", -1, [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY], Safe, "6.0.0",
        "Handshakes with the Redis server.")
        { synopsis: "[arguments: protover [AUTH <auth: username password>] [SETNAME clientname]]" }
    PING("ping", -1, [FAST], Safe, "1.0.0", "Returns the server's liveliness response.")
        { synopsis: "[message]", tips: &[ALL_SHARDS, ALL_SUCCEEDED], in_scripts: Allowed }
    QUIT("quit", -1, [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY], Safe, "1.0.0", "Closes the connection.") {}
    RESET("reset", 1, [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY], Safe, "6.2.0", "Resets the connection.") {}
    SELECT("select", 2, [LOADING STALE FAST], Safe, "1.0.0", "Changes the selected database.")
        { synopsis: "index", in_scripts: Allowed }
}
