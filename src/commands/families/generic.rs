//! Commands on keys of any type.

use super::prelude::*;

family! {
    Generic(GenericCommand), Command::key_command_defaults("generic", Categories::KEYSPACE);

    COPY("copy", -3, [WRITE DENYOOM], Safe, "6.2.0", "Copies the value of a key to a new key.")
        { synopsis: "source destination [DB destination-db] [REPLACE]", keys: &[first(RO_ACCESS), key_in_second_argument(OW_UPDATE)],
          event: EmitAsNewKey(generic("copy_to")) }
    DEL("del", -2, [WRITE REMOVES_KEYS PER_KEY], Safe, "1.0.0", "Deletes one or more keys.")
        { synopsis: "key ...", keys: &[keys_from_position(1, RM_DELETE)], event: EmitOrDel(generic("del")),
          tips: &[MULTI_SHARD, SUM_OF_REPLIES_TIP] }
    DUMP("dump", 2, [READONLY], Safe, "2.6.0", "Serializes the value of a key.")
        { synopsis: "key", keys: &[first(RO_ACCESS)], tips: &[NONDETERMINISTIC], version: ClusterVersion::THIRD }
    EXISTS("exists", -2, [READONLY FAST PER_KEY], Safe, "1.0.0", "Determines whether one or more keys exist.")
        { synopsis: "key ...", keys: &[keys_from_position(1, RO)], tips: &[MULTI_SHARD, SUM_OF_REPLIES_TIP] }
    EXPIRE("expire", -3, [WRITE FAST], Safe, "1.0.0", "Sets the expiration time of a key in seconds.")
        { synopsis: "key seconds [condition: NX | XX | GT | LT]", keys: &[first(RW_UPDATE)],
          event: EmitOrDel(generic("expire")) }
    EXPIREAT("expireat", -3, [WRITE FAST], Safe, "1.2.0", "Sets the expiration time of a key to a Unix timestamp.")
        { synopsis: "key unix-time-seconds [condition: NX | XX | GT | LT]", keys: &[first(RW_UPDATE)],
          event: EmitOrDel(generic("expire")) }
    EXPIRETIME("expiretime", 2, [READONLY FAST], Safe, "7.0.0",
        "Returns the expiration time of a key as a Unix timestamp.")
        { synopsis: "key", keys: &[first(RO_ACCESS)] }
    MOVE("move", 3, [WRITE FAST], Safe, "1.0.0", "Moves a key to another database.")
        { synopsis: "key db", keys: &[first(RW_ACCESS_UPDATE)],
          event: Rename(generic("move_from"), generic("move_to")), version: ClusterVersion::THIRD }
    PERSIST("persist", 2, [WRITE FAST], Safe, "2.2.0", "Removes the expiration time of a key.")
        { synopsis: "key", keys: &[first(RW_UPDATE)], event: EmitOrDel(generic("persist")) }
    PEXPIRE("pexpire", -3, [WRITE FAST], Safe, "2.6.0", "Sets the expiration time of a key in milliseconds.")
        { synopsis: "key milliseconds [condition: NX | XX | GT | LT]", keys: &[first(RW_UPDATE)],
          event: EmitOrDel(generic("expire")) }
    PEXPIREAT("pexpireat", -3, [WRITE FAST], Safe, "2.6.0",
        "Sets the expiration time of a key to a Unix milliseconds timestamp.")
        { synopsis: "key unix-time-milliseconds [condition: NX | XX | GT | LT]", keys: &[first(RW_UPDATE)],
          event: EmitOrDel(generic("expire")) }
    PEXPIRETIME("pexpiretime", 2, [READONLY FAST], Safe, "7.0.0",
        "Returns the expiration time of a key as a Unix milliseconds timestamp.")
        { synopsis: "key", keys: &[first(RO_ACCESS)] }
    PTTL("pttl", 2, [READONLY FAST], Safe, "2.6.0", "Returns the expiration time in milliseconds of a key.")
        { synopsis: "key", keys: &[first(RO_ACCESS)], tips: &[NONDETERMINISTIC] }
    RENAME("rename", 3, [WRITE], Safe, "1.0.0", "Renames a key and overwrites the destination.")
        { synopsis: "key newkey", keys: &[first(RW_ACCESS_DELETE), key_in_second_argument(OW_UPDATE)],
          event: Rename(generic("rename_from"), generic("rename_to")) }
    RENAMENX("renamenx", 3, [WRITE FAST], Safe, "1.0.0", "Renames a key only when the target key name doesn't exist.")
        { synopsis: "key newkey", keys: &[first(RW_ACCESS_DELETE), key_in_second_argument(OW_INSERT)],
          event: Rename(generic("rename_from"), generic("rename_to")) }
    RESTORE("restore", -4, [WRITE DENYOOM], Dangerous, "2.6.0", "Creates a key from a serialized value.")
        { synopsis: "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
          keys: &[first(OW_UPDATE)], event: EmitAsNewKey(generic("restore")), version: ClusterVersion::THIRD }
    SORT("sort", -2, [WRITE DENYOOM ELEMENTS KEY_PATTERNS], Dangerous, "1.0.0", "Sorts a list, set or sorted set.")
        { synopsis: "key [BY pattern] [LIMIT <limit: offset count>] [GET pattern ...] [order: ASC | DESC] [ALPHA] \
              [STORE destination]",
          keys: &[first(RO_ACCESS), key_spec_with_search(KeySearchMethod::SortPatterns, 2, RO_ACCESS),
              key_spec_with_search(KeySearchMethod::SortStore, 2, OW_UPDATE)], event: EmitOrDel(list("sortstore")), topics: SORT_CATEGORIES,
          version: ClusterVersion::THIRD }
    SORT_RO("sort_ro", -2, [READONLY ELEMENTS KEY_PATTERNS], Dangerous, "7.0.0", "SORT without STORE.")
        { synopsis: "key [BY pattern] [LIMIT <limit: offset count>] [GET pattern ...] [order: ASC | DESC] [ALPHA]",
          keys: &[first(RO_ACCESS), key_spec_with_search(KeySearchMethod::SortPatterns, 2, RO_ACCESS)], topics: SORT_CATEGORIES,
          version: ClusterVersion::THIRD }
    TOUCH("touch", -2, [READONLY FAST PER_KEY], Safe, "3.2.1",
        "Returns the number of existing keys out of those specified after updating the time they were last accessed.")
        { synopsis: "key ...", keys: &[keys_from_position(1, RO)], tips: &[MULTI_SHARD, SUM_OF_REPLIES_TIP] }
    TTL("ttl", 2, [READONLY FAST], Safe, "1.0.0", "Returns the expiration time in seconds of a key.")
        { synopsis: "key", keys: &[first(RO_ACCESS)], tips: &[NONDETERMINISTIC] }
    TYPE("type", 2, [READONLY FAST], Safe, "1.0.0", "Determines the type of value stored at a key.")
        { synopsis: "key", keys: &[first(RO)] }
    UNLINK("unlink", -2, [WRITE FAST REMOVES_KEYS PER_KEY], Safe, "4.0.0", "Asynchronously deletes one or more keys.")
        { synopsis: "key ...", keys: &[keys_from_position(1, RM_DELETE)], event: EmitOrDel(generic("del")),
          tips: &[MULTI_SHARD, SUM_OF_REPLIES_TIP] }
}

const SORT_CATEGORIES: Categories =
    Categories::SET.union(Categories::SORTEDSET).union(Categories::LIST);
