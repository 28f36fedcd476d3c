//! Commands on the cluster.

use super::prelude::*;

family! {
    Cluster(ClusterCommand), Command::family_defaults("cluster", Categories::empty());

    ASKING("asking", 1, [FAST], Safe, "3.0.0", "Signals that a cluster client is following an -ASK redirect.")
        { topics: Categories::CONNECTION, in_scripts: UnknownCommand }
    CLUSTER("cluster", -2, [], Safe, "3.0.0", "A container for Redis Cluster commands.") {} [
        CLUSTER_COUNTKEYSINSLOT("cluster|countkeysinslot", 3, [STALE], Safe, "3.0.0",
            "Returns the number of keys in a hash slot.")
            { synopsis: "slot" }
        CLUSTER_COUNT_FAILURE_REPORTS("cluster|count-failure-reports", 3, [ADMIN STALE], Dangerous, "3.0.0",
            "Returns the number of active failure reports active for a node.")
            { synopsis: "node-id", tips: &[NONDETERMINISTIC] }
        CLUSTER_GETKEYSINSLOT("cluster|getkeysinslot", 4, [STALE], Safe, "3.0.0",
            "Returns the key names in a hash slot.")
            { synopsis: "slot count", tips: &[NONDETERMINISTIC] }
        CLUSTER_INFO("cluster|info", 2, [STALE], Safe, "3.0.0", "Returns information about the state of a node.")
            { tips: &[NONDETERMINISTIC] }
        CLUSTER_KEYSLOT("cluster|keyslot", 3, [STALE], Safe, "3.0.0", "Returns the hash slot for a key.")
            { synopsis: "name" }
        CLUSTER_LINKS("cluster|links", 2, [STALE], Safe, "7.0.0",
            "Returns a list of all TCP links to and from peer nodes.")
            { tips: &[NONDETERMINISTIC] }
        CLUSTER_MYID("cluster|myid", 2, [STALE], Safe, "3.0.0", "Returns the ID of a node.") {}
        CLUSTER_MYSHARDID("cluster|myshardid", 2, [STALE], Safe, "7.2.0", "Returns the shard ID of a node.")
            { tips: &[NONDETERMINISTIC] }
        CLUSTER_NODES("cluster|nodes", 2, [STALE], Safe, "3.0.0", "Returns the cluster configuration for a node.")
            { tips: &[NONDETERMINISTIC] }
        CLUSTER_REPLICAS("cluster|replicas", 3, [ADMIN STALE UNAUDITED], Dangerous, "5.0.0",
            "Lists the replica nodes of a master node.")
            { synopsis: "node-id", tips: &[NONDETERMINISTIC] }
        CLUSTER_SHARDS("cluster|shards", 2, [LOADING STALE], Safe, "7.0.0",
            "Returns the mapping of cluster slots to shards.")
            { tips: &[NONDETERMINISTIC] }
        CLUSTER_SLAVES("cluster|slaves", 3, [ADMIN STALE UNAUDITED], Dangerous, "3.0.0",
            "Lists the replica nodes of a master node.")
            { synopsis: "node-id", tips: &[NONDETERMINISTIC] }
        CLUSTER_SLOTS("cluster|slots", 2, [LOADING STALE], Safe, "3.0.0",
            "Returns the mapping of cluster slots to nodes.")
            { tips: &[NONDETERMINISTIC] }
        CLUSTER_HELP("cluster|help", 2, [LOADING STALE], Safe, "5.0.0",
            "Returns helpful text about the different subcommands.") {}
    ]
    READONLY("readonly", 1, [LOADING STALE FAST], Safe, "3.0.0",
        "Enables read-only queries for a connection to a Redis Cluster replica node.")
        { topics: Categories::CONNECTION, in_scripts: UnknownCommand }
    READWRITE("readwrite", 1, [LOADING STALE FAST], Safe, "3.0.0",
        "Enables read-write queries for a connection to a Redis Cluster replica node.")
        { topics: Categories::CONNECTION, in_scripts: UnknownCommand }
}
