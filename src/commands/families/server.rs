//! Server management commands.
//!
//! The commands that change users have no routing tips, because users are cluster-wide.

use super::prelude::*;

family! {
    Server(ServerCommand), Command::family_defaults("server", Categories::empty());

    ACL("acl", -2, [], Safe, "6.0.0", "A container for Access List Control commands.") {} [
        ACL_CAT("acl|cat", -2, [NOSCRIPT LOADING STALE], Safe, "6.0.0",
            "Lists the ACL categories, or the commands inside a category.")
            { synopsis: "[category]" }
        ACL_DELUSER("acl|deluser", -3, [ADMIN NOSCRIPT LOADING STALE UNAUDITED], Dangerous, "6.0.0",
            "Deletes users and closes their connections.")
            { synopsis: "username ..." }
        ACL_DRYRUN("acl|dryrun", -4, [ADMIN NOSCRIPT LOADING STALE UNAUDITED], Dangerous, "7.0.0",
            "Simulates the execution of a command by a user, without executing the command.")
            { synopsis: "username command [arg ...]" }
        ACL_GENPASS("acl|genpass", -2, [NOSCRIPT LOADING STALE], Safe, "6.0.0",
            "Generates a pseudorandom, secure password that can be used to identify ACL users.")
            { synopsis: "[bits]" }
        ACL_GETUSER("acl|getuser", 3, [ADMIN NOSCRIPT LOADING STALE UNAUDITED], Dangerous, "6.0.0",
            "Lists the ACL rules of a user.")
            { synopsis: "username" }
        ACL_LIST("acl|list", 2, [ADMIN NOSCRIPT LOADING STALE UNAUDITED], Dangerous, "6.0.0",
            "Dumps the effective rules in ACL file format.") {}
        ACL_LOAD("acl|load", 2, [ADMIN NOSCRIPT LOADING STALE], Dangerous, "6.0.0", "Fails: there is no ACL file.") {}
        ACL_LOG("acl|log", -2, [ADMIN NOSCRIPT LOADING STALE], Dangerous, "6.0.0",
            "Lists recent security events generated due to ACL rules.")
            { synopsis: "[operation: count | RESET]" }
        ACL_SAVE("acl|save", 2, [ADMIN NOSCRIPT LOADING STALE], Dangerous, "6.0.0",
            "Does nothing: users are always stored.") {}
        ACL_SETUSER("acl|setuser", -3, [ADMIN NOSCRIPT LOADING STALE UNAUDITED], Dangerous, "6.0.0",
            "Creates or changes a user of the cluster.")
            { synopsis: "username [rule ...]" }
        ACL_USERS("acl|users", 2, [ADMIN NOSCRIPT LOADING STALE UNAUDITED], Dangerous, "6.0.0",
            "Lists all ACL users.") {}
        ACL_WHOAMI("acl|whoami", 2, [NOSCRIPT LOADING STALE], Safe, "6.0.0",
            "Returns the authenticated username of the current connection.") {}
        ACL_HELP("acl|help", 2, [LOADING STALE], Safe, "6.0.0",
            "Returns helpful text about the different subcommands.") {}
    ]
    BGREWRITEAOF("bgrewriteaof", 1, [ADMIN NOSCRIPT UNAUDITED], Dangerous, "1.0.0",
        "Does nothing: logs are compacted by themselves.")
        { version: ClusterVersion::FIFTH }
    BGSAVE("bgsave", -1, [ADMIN NOSCRIPT UNAUDITED], Dangerous, "1.0.0", "Does nothing: every write is durable.")
        { synopsis: "[SCHEDULE]", version: ClusterVersion::FIFTH }
    COMMAND("command", -1, [LOADING STALE], Safe, "2.8.13", "Returns detailed information about all commands.")
        { topics: Categories::CONNECTION, tips: &[UNORDERED_OUTPUT_TIP] } [
        COMMAND_COUNT("command|count", 2, [LOADING STALE], Safe, "2.8.13", "Returns a count of commands.") {}
        COMMAND_DOCS("command|docs", -2, [LOADING STALE], Safe, "7.0.0",
            "Returns documentary information about one, multiple or all commands.")
            { synopsis: "[command-name ...]", tips: &[UNORDERED_OUTPUT_TIP] }
        COMMAND_GETKEYS("command|getkeys", -3, [LOADING STALE], Safe, "2.8.13",
            "Extracts the key names from an arbitrary command.")
            { synopsis: "command [arg ...]" }
        COMMAND_GETKEYSANDFLAGS("command|getkeysandflags", -3, [LOADING STALE], Safe, "7.0.0",
            "Extracts the key names and access flags for an arbitrary command.")
            { synopsis: "command [arg ...]" }
        COMMAND_INFO("command|info", -2, [LOADING STALE], Safe, "2.8.13",
            "Returns information about one, multiple or all commands.")
            { synopsis: "[command-name ...]", tips: &[UNORDERED_OUTPUT_TIP] }
        COMMAND_LIST("command|list", -2, [LOADING STALE], Safe, "7.0.0", "Returns a list of command names.")
            { synopsis: "[FILTERBY <filterby: MODULE module-name | ACLCAT category | PATTERN pattern>]",
              tips: &[UNORDERED_OUTPUT_TIP] }
        COMMAND_HELP("command|help", 2, [LOADING STALE], Safe, "5.0.0",
            "Returns helpful text about the different subcommands.") {}
    ]
    CONFIG("config", -2, [], Safe, "2.0.0", "A container for server configuration commands.") {} [
        CONFIG_GET("config|get", -3, [ADMIN NOSCRIPT LOADING STALE UNAUDITED], Dangerous, "2.0.0",
            "Returns the effective values of configuration parameters.")
            { synopsis: "parameter ..." }
        CONFIG_RESETSTAT("config|resetstat", 2, [ADMIN NOSCRIPT LOADING STALE], Dangerous, "2.0.0",
            "Resets the server's statistics.")
            { tips: &[ALL_NODES, ALL_SUCCEEDED] }
        CONFIG_REWRITE("config|rewrite", 2, [ADMIN NOSCRIPT LOADING STALE], Dangerous, "2.8.0",
            "Makes this node's settings those of the cluster.")
            { tips: &[ALL_NODES, ALL_SUCCEEDED] }
        CONFIG_SET("config|set", -4, [ADMIN NOSCRIPT LOADING STALE], Dangerous, "2.0.0",
            "Sets configuration parameters in-flight.")
            { synopsis: "<data: parameter value> ...", tips: &[ALL_NODES, ALL_SUCCEEDED] }
        CONFIG_HELP("config|help", 2, [LOADING STALE], Safe, "5.0.0",
            "Returns helpful text about the different subcommands.") {}
    ]
    DBSIZE("dbsize", 1, [READONLY FAST KEYSPACE], Safe, "1.0.0", "Returns the number of keys in the database.")
        { topics: Categories::KEYSPACE, tips: &[ALL_SHARDS, SUM_OF_REPLIES_TIP], in_scripts: Allowed }
    FLUSHALL("flushall", -1, [WRITE PER_KEY KEYSPACE], Dangerous, "1.0.0", "Removes all keys from all databases.")
        { synopsis: "[flush-type: ASYNC | SYNC]", topics: Categories::KEYSPACE, tips: &[ALL_SHARDS, ALL_SUCCEEDED],
          in_scripts: Allowed }
    FLUSHDB("flushdb", -1, [WRITE PER_KEY KEYSPACE], Dangerous, "1.0.0", "Remove all keys from the current database.")
        { synopsis: "[flush-type: ASYNC | SYNC]", topics: Categories::KEYSPACE, tips: &[ALL_SHARDS, ALL_SUCCEEDED],
          in_scripts: Allowed }
    INFO("info", -1, [LOADING STALE], Dangerous, "1.0.0", "Returns information and statistics about the server.")
        { synopsis: "[section ...]", tips: &[NONDETERMINISTIC, ALL_SHARDS, SPECIAL_RESPONSE_TIP], in_scripts: Allowed }
    LASTSAVE("lastsave", 1, [LOADING STALE FAST], Dangerous, "1.0.0",
        "Returns the Unix timestamp of the last successful save to disk.")
        { topics: Categories::ADMIN, tips: &[NONDETERMINISTIC] }
    LATENCY("latency", -2, [], Safe, "2.8.13", "A container for latency diagnostics commands.") {} [
        LATENCY_DOCTOR("latency|doctor", 2, [ADMIN NOSCRIPT LOADING STALE UNAUDITED], Dangerous, "2.8.13",
            "Returns a human-readable latency analysis report.")
            { tips: &[NONDETERMINISTIC, ALL_NODES, SPECIAL_RESPONSE_TIP] }
        LATENCY_GRAPH("latency|graph", 3, [ADMIN NOSCRIPT LOADING STALE UNAUDITED], Dangerous, "2.8.13",
            "Returns a latency graph for an event.")
            { synopsis: "event", tips: &[NONDETERMINISTIC, ALL_NODES, SPECIAL_RESPONSE_TIP] }
        LATENCY_HISTOGRAM("latency|histogram", -2, [ADMIN NOSCRIPT LOADING STALE UNAUDITED], Dangerous, "7.0.0",
            "Returns the cumulative distribution of latencies of a subset or all commands.")
            { synopsis: "[command ...]", tips: &[NONDETERMINISTIC, ALL_NODES, SPECIAL_RESPONSE_TIP] }
        LATENCY_HISTORY("latency|history", 3, [ADMIN NOSCRIPT LOADING STALE UNAUDITED], Dangerous, "2.8.13",
            "Returns timestamp-latency samples for an event.")
            { synopsis: "event", tips: &[NONDETERMINISTIC, ALL_NODES, SPECIAL_RESPONSE_TIP] }
        LATENCY_LATEST("latency|latest", 2, [ADMIN NOSCRIPT LOADING STALE UNAUDITED], Dangerous, "2.8.13",
            "Returns the latest latency samples for all events.")
            { tips: &[NONDETERMINISTIC, ALL_NODES, SPECIAL_RESPONSE_TIP] }
        LATENCY_RESET("latency|reset", -2, [ADMIN NOSCRIPT LOADING STALE], Dangerous, "2.8.13",
            "Resets the latency data for one or more events.")
            { synopsis: "[event ...]", tips: &[ALL_NODES, SUM_OF_REPLIES_TIP] }
        LATENCY_HELP("latency|help", 2, [LOADING STALE], Safe, "2.8.13",
            "Returns helpful text about the different subcommands.") {}
    ]
    LOLWUT("lolwut", -1, [READONLY FAST], Safe, "5.0.0", "Displays computer art and the Redis version")
        { synopsis: "[VERSION version]", in_scripts: UnknownCommand }
    MEMORY("memory", -2, [], Safe, "4.0.0", "A container for memory diagnostics commands.")
        { in_scripts: ReplacedByCommand(Id::CALL_MEMORY) } [
        MEMORY_DOCTOR("memory|doctor", 2, [], Safe, "4.0.0", "Outputs a memory problems report.")
            { tips: &[NONDETERMINISTIC, ALL_SHARDS, SPECIAL_RESPONSE_TIP] }
        MEMORY_MALLOC_STATS("memory|malloc-stats", 2, [], Safe, "4.0.0", "Returns the allocator statistics.")
            { tips: &[NONDETERMINISTIC, ALL_SHARDS, SPECIAL_RESPONSE_TIP] }
        MEMORY_PURGE("memory|purge", 2, [], Safe, "4.0.0", "Asks the allocator to release memory.")
            { tips: &[ALL_SHARDS, ALL_SUCCEEDED] }
        MEMORY_STATS("memory|stats", 2, [], Safe, "4.0.0", "Returns details about memory usage.")
            { tips: &[NONDETERMINISTIC, ALL_SHARDS, SPECIAL_RESPONSE_TIP] }
        MEMORY_USAGE("memory|usage", -3, [READONLY UNLOGGED], Safe, "4.0.0", "Estimates the memory usage of a key.")
            { synopsis: "key [SAMPLES count]", keys: &[key_in_second_argument(RO)] }
        MEMORY_HELP("memory|help", 2, [LOADING STALE], Safe, "4.0.0",
            "Returns helpful text about the different subcommands.") {}
    ]
    MODULE("module", -2, [], Safe, "4.0.0", "A container for module commands.") {} [
        MODULE_LIST("module|list", 2, [ADMIN NOSCRIPT UNAUDITED], Dangerous, "4.0.0", "Returns all loaded modules.")
            { tips: &[UNORDERED_OUTPUT_TIP] }
        MODULE_HELP("module|help", 2, [LOADING STALE], Safe, "5.0.0",
            "Returns helpful text about the different subcommands.") {}
    ]
    MONITOR("monitor", 1, [ADMIN NOSCRIPT LOADING STALE], Dangerous, "1.0.0",
        "Listens for all requests received by the server in real-time.") {}
    REPLCONF("replconf", -1, [ADMIN NOSCRIPT LOADING STALE ALLOW_BUSY UNAUDITED], Dangerous, "3.0.0",
        "Says what a following SYNC is to send.")
        { synopsis: "[data: option value] ...", version: ClusterVersion::FIFTH }
    ROLE("role", 1, [NOSCRIPT LOADING STALE FAST], Dangerous, "2.8.12", "Returns the replication role.")
        { topics: Categories::ADMIN }
    SAVE("save", 1, [ADMIN NOSCRIPT UNAUDITED], Dangerous, "1.0.0", "Does nothing: every write is durable.")
        { version: ClusterVersion::FIFTH }
    SENTINEL("sentinel", -2, [], Safe, "2.8.4", "A container for Redis Sentinel commands.")
        { version: ClusterVersion::FIFTH } [
        SENTINEL_CKQUORUM("sentinel|ckquorum", 3, [ADMIN LOADING STALE UNAUDITED], Dangerous, "2.8.4",
            "Says whether this node reaches a majority.")
            { synopsis: "master-name" }
        SENTINEL_GET_MASTER_ADDR_BY_NAME("sentinel|get-master-addr-by-name", 3, [ADMIN LOADING STALE UNAUDITED], Dangerous,
            "2.8.4", "Returns the address of a node that serves every key.")
            { synopsis: "master-name" }
        SENTINEL_MASTER("sentinel|master", 3, [ADMIN LOADING STALE UNAUDITED], Dangerous, "2.8.4",
            "Describes that node.")
            { synopsis: "master-name" }
        SENTINEL_MASTERS("sentinel|masters", 2, [ADMIN LOADING STALE UNAUDITED], Dangerous, "2.8.4",
            "Describes that node under each of the cluster's names.") {}
        SENTINEL_MYID("sentinel|myid", 2, [ADMIN LOADING STALE UNAUDITED], Dangerous, "6.2.0",
            "Returns the ID of this node.") {}
        SENTINEL_REPLICAS("sentinel|replicas", 3, [ADMIN LOADING STALE UNAUDITED], Dangerous, "5.0.0",
            "Describes the nodes other than the master, which serve reads too.")
            { synopsis: "master-name" }
        SENTINEL_SENTINELS("sentinel|sentinels", 3, [ADMIN LOADING STALE UNAUDITED], Dangerous, "2.8.4",
            "Describes the other nodes.")
            { synopsis: "master-name" }
        SENTINEL_SLAVES("sentinel|slaves", 3, [ADMIN LOADING STALE UNAUDITED], Dangerous, "2.8.0",
            "Describes the nodes other than the master, which serve reads too.")
            { synopsis: "master-name" }
        SENTINEL_HELP("sentinel|help", 2, [LOADING STALE], Safe, "6.2.0",
            "Returns helpful text about the different subcommands.") {}
    ]
    SLOWLOG("slowlog", -2, [], Safe, "2.2.12", "A container for slow log commands.") {} [
        SLOWLOG_GET("slowlog|get", -2, [ADMIN LOADING STALE UNAUDITED], Dangerous, "2.2.12",
            "Returns the slow log's entries.")
            { synopsis: "[count]", tips: &[ALL_NODES, NONDETERMINISTIC] }
        SLOWLOG_LEN("slowlog|len", 2, [ADMIN LOADING STALE UNAUDITED], Dangerous, "2.2.12",
            "Returns the number of entries in the slow log.")
            { tips: &[ALL_NODES, SUM_OF_REPLIES_TIP, NONDETERMINISTIC] }
        SLOWLOG_RESET("slowlog|reset", 2, [ADMIN LOADING STALE], Dangerous, "2.2.12",
            "Clears all entries from the slow log.")
            { tips: &[ALL_NODES, ALL_SUCCEEDED] }
        SLOWLOG_HELP("slowlog|help", 2, [LOADING STALE], Safe, "6.2.0",
            "Returns helpful text about the different subcommands.") {}
    ]
    SWAPDB("swapdb", 3, [WRITE FAST KEYSPACE], Dangerous, "4.0.0", "Swaps two databases.")
        { synopsis: "index1 index2", topics: Categories::KEYSPACE, in_scripts: Allowed }
    SYNC("sync", 1, [ADMIN NOSCRIPT], Dangerous, "1.0.0", "Sends one moment of the cluster as an RDB file.")
        { version: ClusterVersion::FIFTH }
    TIME("time", 1, [LOADING STALE FAST], Safe, "2.6.0", "Returns the server time.")
        { tips: &[NONDETERMINISTIC], in_scripts: Allowed }
}
