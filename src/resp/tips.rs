//! What `COMMAND` advises those who speak to a whole cluster: whom to ask, and what to make of the answers.
//!
//! Source: "Command tips" of Redis' documentation. `MSETNX` has none, although Redis has had one: spread over
//! slots it would not be all or nothing. Nor have the commands that change users, who belong to the whole cluster.

use super::table::Called;

/// Tips, with blanks between, and the commands they are for.
const TIPS: &[(&str, &[&str])] = &[
    (
        "nondeterministic_output",
        &[
            "client|info",
            "client|list",
            "cluster|count-failure-reports",
            "cluster|getkeysinslot",
            "cluster|info",
            "cluster|links",
            "cluster|myshardid",
            "cluster|nodes",
            "cluster|replicas",
            "cluster|shards",
            "cluster|slaves",
            "cluster|slots",
            "dump",
            "hrandfield",
            "hscan",
            "spop",
            "srandmember",
            "sscan",
            "xadd",
            "xtrim",
            "zrandmember",
            "zscan",
            "lastsave",
            "object|encoding",
            "object|freq",
            "object|idletime",
            "object|refcount",
            "pttl",
            "time",
            "ttl",
        ],
    ),
    (
        "nondeterministic_output_order",
        &[
            "command",
            "command|docs",
            "command|info",
            "command|list",
            "function|list",
            "hgetall",
            "hkeys",
            "hvals",
            "module|list",
            "sdiff",
            "sinter",
            "smembers",
            "sunion",
        ],
    ),
    (
        "nondeterministic_output request_policy:all_nodes response_policy:special",
        &[
            "latency|doctor",
            "latency|graph",
            "latency|histogram",
            "latency|history",
            "latency|latest",
        ],
    ),
    (
        "nondeterministic_output request_policy:all_shards response_policy:special",
        &[
            "function|stats",
            "info",
            "memory|doctor",
            "memory|malloc-stats",
            "memory|stats",
            "randomkey",
        ],
    ),
    ("nondeterministic_output request_policy:special response_policy:special", &["scan"]),
    ("nondeterministic_output_order request_policy:all_shards", &["keys"]),
    ("request_policy:all_nodes nondeterministic_output", &["slowlog|get"]),
    ("request_policy:all_nodes response_policy:agg_sum nondeterministic_output", &["slowlog|len"]),
    (
        "request_policy:all_nodes response_policy:all_succeeded",
        &[
            "client|setinfo",
            "client|setname",
            "config|resetstat",
            "config|rewrite",
            "config|set",
            "script|flush",
            "script|load",
            "slowlog|reset",
        ],
    ),
    ("request_policy:all_nodes response_policy:agg_sum", &["latency|reset"]),
    ("request_policy:all_shards response_policy:agg_min", &["wait"]),
    ("request_policy:all_shards response_policy:agg_sum", &["dbsize"]),
    (
        "request_policy:all_shards response_policy:all_succeeded",
        &[
            "flushall",
            "flushdb",
            "function|delete",
            "function|flush",
            "function|load",
            "function|restore",
            "memory|purge",
            "ping",
        ],
    ),
    ("request_policy:all_shards response_policy:agg_logical_and", &["script|exists"]),
    ("request_policy:all_shards response_policy:one_succeeded", &["function|kill", "script|kill"]),
    ("request_policy:multi_shard", &["mget"]),
    ("request_policy:multi_shard response_policy:agg_sum", &["del", "exists", "touch", "unlink"]),
    ("request_policy:multi_shard response_policy:all_succeeded", &["mset"]),
];

/// The tips for a command.
pub(super) fn tips_for(called: Called) -> Vec<&'static str> {
    let name = called.to_string();
    let row = TIPS.iter().find(|(_, names)| names.contains(&name.as_str()));
    row.map_or_else(Vec::new, |(tips, _)| tips.split(' ').collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{find, find_called};

    #[test]
    fn tips_are_for_commands_that_there_are_and_for_each_once() {
        let mut names: Vec<&str> =
            TIPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        for name in &names {
            assert!(find_called(name.as_bytes()).is_some(), "{name}");
        }
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
        let dbsize = find(b"dbsize").expect("a command").into();
        assert_eq!(tips_for(dbsize), ["request_policy:all_shards", "response_policy:agg_sum"]);
        assert_eq!(tips_for(find(b"get").expect("a command").into()), Vec::<&str>::new());
    }
}
