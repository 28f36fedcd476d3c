//! The internal commands that gateways and scripts send to groups (`schema/values.md`). Client commands of the same
//! names have separate table entries, against which permissions are checked.
//!
//! `PUBLISH` counts as a write, because only a log entry can emit keyspace events or messages. The wrapper for blocking
//! commands, `BLOCK`, is not listed, so that it cannot be nested in another command.

use super::prelude::*;

/// Internal commands do not declare whether they read or write a key. When a script calls `OBJECT` or `MEMORY`, such an
/// undeclared access counts as a write.
const EMPTY_KEY_ACCESS_FLAGS: Access = Access::empty();

family! {
    Call(CallCommand), Command::family_defaults("", Categories::empty());

    CALL_CLOCK("clock", 2, [READONLY], Safe, "", "Returns the date in a key's slot.")
        { keys: &[first(EMPTY_KEY_ACCESS_FLAGS)], version: ClusterVersion::FIFTH }
    CALL_COUNTSLOT("countslot", 1, [READONLY], Safe, "", "Counts the keys of a slot.")
        { stands_for: Some(Id::DBSIZE) }
    CALL_COUNTSLOTS("countslots", 2, [READONLY], Safe, "", "Counts the keys from a slot on.")
        { stands_for: Some(Id::DBSIZE) }
    CALL_EXEC("exec", -2, [WRITE], Safe, "", "Executes the calls of a transaction.") {}
    CALL_FLUSHSLOT("flushslot", 1, [WRITE REMOVES_KEYS], Safe, "", "Removes keys of a slot.")
        { stands_for: Some(Id::FLUSHALL) }
    CALL_GLANCE("glance", -2, [READONLY], Safe, "", "Reads the whole keyspace in one step.")
        { version: ClusterVersion::TENTH }
    CALL_KEYSPACE("keyspace", -2, [WRITE], Safe, "", "Executes a command on the whole keyspace.")
        { version: ClusterVersion::FOURTH }
    CALL_KEYSSLOT("keysslot", 2, [READONLY], Safe, "", "Lists the first keys of a slot.")
        { stands_for: Some(Id::KEYS) }
    CALL_LOADSLOT("loadslot", -1, [WRITE DENYOOM], Safe, "", "Restores a slot from a backup.") {}
    CALL_MEMORY("memory", -2, [READONLY], Safe, "", "MEMORY USAGE.")
        { keys: &[key_in_second_argument(EMPTY_KEY_ACCESS_FLAGS)] }
    CALL_OBJECT("object", -2, [READONLY], Safe, "", "The subcommands of OBJECT.")
        { keys: &[key_in_second_argument(EMPTY_KEY_ACCESS_FLAGS)] }
    CALL_ONCE("once", -5, [WRITE], Safe, "", "Executes a call unless its result is remembered.")
        { keys: &[first(EMPTY_KEY_ACCESS_FLAGS)] }
    CALL_PUBLISH("publish", 3, [WRITE ELEMENTS], Safe, "", "PUBLISH from a script.")
        { channels: ChannelArgs::First, version: ClusterVersion::THIRD }
    CALL_RANDOMSLOT("randomslot", -1, [READONLY], Safe, "", "Picks a key of a slot.")
        { stands_for: Some(Id::RANDOMKEY) }
    CALL_REGISTRY("registry", -2, [WRITE], Safe, "", "Changes the stored scripts and libraries.")
        { version: ClusterVersion::THIRD }
    CALL_REGISTRY_RO("registry_ro", -2, [READONLY], Safe, "", "Reads the stored scripts and libraries.")
        { version: ClusterVersion::THIRD }
    CALL_RUN("run", -6, [WRITE NO_MANDATORY_KEYS], Safe, "", "Runs a script.")
        { keys: &[counted_keys(5, EMPTY_KEY_ACCESS_FLAGS)], version: ClusterVersion::THIRD }
    CALL_RUN_RO("run_ro", -6, [READONLY NO_MANDATORY_KEYS], Safe, "", "Runs a script that only reads.")
        { keys: &[counted_keys(5, EMPTY_KEY_ACCESS_FLAGS)], version: ClusterVersion::THIRD }
    CALL_SCANSLOT("scanslot", -2, [READONLY], Safe, "", "Lists the keys of a slot in steps.")
        { stands_for: Some(Id::SCAN) }
    CALL_SCANSLOTS("scanslots", -2, [READONLY], Safe, "", "Lists the keys from a slot on in steps.")
        { stands_for: Some(Id::SCAN) }
    CALL_SESSION("session", -2, [WRITE], Safe, "", "The subcommands of SESSION.")
        { keys: &[key_in_second_argument(EMPTY_KEY_ACCESS_FLAGS)] }
    CALL_SLOTHASH("slothash", -1, [READONLY], Safe, "", "Returns the hash of a slot's content.") {}
    CALL_SPUBLISH("spublish", 3, [WRITE ELEMENTS], Safe, "", "SPUBLISH from a script.")
        { channels: ChannelArgs::First, version: ClusterVersion::THIRD }
    CALL_STOPPED("stopped", 1, [READONLY], Safe, "", "Says how long ago a script was stopped at its limit.")
        { version: ClusterVersion::FIFTH }
    CALL_SWAPSLOTS("swapslots", 3, [WRITE], Safe, "", "Swaps two databases from a slot on.")
        { version: ClusterVersion::THIRD }
    CALL_UNWATCH("unwatch", -3, [WRITE], Safe, "", "Releases the marks of watched keys.")
        { keys: &[key_value_pairs(EMPTY_KEY_ACCESS_FLAGS)], version: ClusterVersion::SECOND }
    CALL_VERSION("version", -2, [READONLY], Safe, "", "Returns the signs of keys.")
        { keys: &[keys_from_position(1, EMPTY_KEY_ACCESS_FLAGS)], stands_for: Some(Id::WATCH) }
    CALL_WATCH("watch", -2, [WRITE], Safe, "", "Returns the signs of keys, and marks those that are absent.")
        { keys: &[keys_from_position(1, EMPTY_KEY_ACCESS_FLAGS)], version: ClusterVersion::SECOND }
}
