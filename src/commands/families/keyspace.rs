//! The commands of Redis' group `generic` that gateways execute.

use super::prelude::*;

family! {
    Keyspace(KeyspaceCommand), Command::family_defaults("generic", Categories::KEYSPACE);

    KEYS("keys", 2, [READONLY KEYSPACE], Dangerous, "1.0.0", "Returns all key names that match a pattern.")
        { synopsis: "pattern", tips: &[UNORDERED_OUTPUT_TIP, ALL_SHARDS], in_scripts: Allowed }
    OBJECT("object", -2, [], Safe, "2.2.3", "A container for object introspection commands.")
        { in_scripts: ReplacedByCommand(Id::CALL_OBJECT) } [
        OBJECT_ENCODING("object|encoding", 3, [READONLY UNLOGGED], Safe, "2.2.3",
            "Returns the internal encoding of a Redis object.")
            { synopsis: "key", keys: &[key_in_second_argument(RO)], tips: &[NONDETERMINISTIC] }
        OBJECT_FREQ("object|freq", 3, [READONLY UNLOGGED], Safe, "4.0.0",
            "Returns the logarithmic access frequency counter of a Redis object.")
            { synopsis: "key", keys: &[key_in_second_argument(RO)], tips: &[NONDETERMINISTIC] }
        OBJECT_IDLETIME("object|idletime", 3, [READONLY UNLOGGED], Safe, "2.2.3",
            "Returns the time since the last access to a Redis object.")
            { synopsis: "key", keys: &[key_in_second_argument(RO)], tips: &[NONDETERMINISTIC] }
        OBJECT_REFCOUNT("object|refcount", 3, [READONLY UNLOGGED], Safe, "2.2.3",
            "Returns the reference count of a value of a key.")
            { synopsis: "key", keys: &[key_in_second_argument(RO)], tips: &[NONDETERMINISTIC] }
        OBJECT_HELP("object|help", 2, [LOADING STALE], Safe, "6.2.0",
            "Returns helpful text about the different subcommands.") {}
    ]
    RANDOMKEY("randomkey", 1, [READONLY KEYSPACE SAMPLES], Safe, "1.0.0", "Returns a random key name from the database.")
        { tips: &[NONDETERMINISTIC, ALL_SHARDS, SPECIAL_RESPONSE_TIP], in_scripts: Allowed }
    SCAN("scan", -2, [READONLY SAMPLES], Safe, "2.8.0", "Iterates over the key names in the database.")
        { synopsis: "cursor [MATCH pattern] [COUNT count] [TYPE type]",
          tips: &[NONDETERMINISTIC, SPECIAL_REQUEST_TIP, SPECIAL_RESPONSE_TIP], in_scripts: Allowed }
    WAIT("wait", 3, [], Safe, "3.0.0",
        "Blocks until the asynchronous replication of all preceding write commands sent by the connection is completed.")
        { synopsis: "numreplicas timeout", topics: Categories::CONNECTION, tips: &[ALL_SHARDS, MIN_OF_REPLIES_TIP], in_scripts: Allowed }
    WAITAOF("waitaof", 4, [], Safe, "7.2.0", "Says on how many nodes the connection's writes are durable.")
        { synopsis: "numlocal numreplicas timeout", topics: Categories::CONNECTION, tips: &[ALL_SHARDS, MIN_OF_REPLIES_TIP],
          in_scripts: Allowed, version: ClusterVersion::FIFTH }
}
