//! Commands on hashes.

use super::prelude::*;

family! {
    Hash(HashCommand), Command::collection_defaults("hash", Categories::HASH);

    HDEL("hdel", -3, [WRITE FAST], Safe, "2.0.0", "Removes fields.")
        { synopsis: "key field ...", keys: &[first(RW_DELETE)], event: EmitPerChangedKey(hash("hdel")) }
    HEXISTS("hexists", 3, [READONLY FAST], Safe, "2.0.0", "Tests for a field.")
        { synopsis: "key field", keys: &[first(RO)] }
    HEXPIRE("hexpire", -6, [WRITE FAST], Safe, "7.4.0", "Sets the lifetime of fields in seconds.")
        { synopsis: "key seconds [condition: NX | XX | GT | LT] FIELDS <fields: numfields field ...>",
          keys: &[first(RW_UPDATE)], event: ChosenByHandler, version: ClusterVersion::FIFTH }
    HEXPIREAT("hexpireat", -6, [WRITE FAST], Safe, "7.4.0", "Sets the deadline of fields in seconds.")
        { synopsis: "key unix-time-seconds [condition: NX | XX | GT | LT] FIELDS <fields: numfields field ...>",
          keys: &[first(RW_UPDATE)], event: ChosenByHandler, version: ClusterVersion::FIFTH }
    HEXPIRETIME("hexpiretime", -5, [READONLY FAST], Safe, "7.4.0", "Reads the deadline of fields in seconds.")
        { synopsis: "key FIELDS <fields: numfields field ...>", keys: &[first(RO_ACCESS)],
          version: ClusterVersion::FIFTH }
    HGET("hget", 3, [READONLY FAST], Safe, "2.0.0", "Reads a field.")
        { synopsis: "key field", keys: &[first(RO_ACCESS)] }
    HGETALL("hgetall", 2, [READONLY], Safe, "2.0.0", "Lists fields and values.")
        { synopsis: "key", keys: &[first(RO_ACCESS)], tips: &[UNORDERED_OUTPUT_TIP] }
    HGETDEL("hgetdel", -5, [WRITE FAST], Safe, "8.0.0", "Reads fields and removes them.")
        { synopsis: "key FIELDS <fields: numfields field ...>", keys: &[first(RW_ACCESS_DELETE)],
          event: EmitPerChangedKey(hash("hdel")), version: ClusterVersion::FOURTH }
    HGETEX("hgetex", -5, [WRITE FAST], Safe, "8.0.0", "Reads fields and sets their lifetime.")
        { synopsis: "key [expiration: EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT \
              unix-time-milliseconds | PERSIST] FIELDS <fields: numfields field ...>", keys: &[first(RW_ACCESS_UPDATE)],
          key_notes: Some("RW and UPDATE because it changes the TTL"), event: ChosenByHandler, version: ClusterVersion::FIFTH }
    HINCRBY("hincrby", 4, [WRITE DENYOOM FAST], Safe, "2.0.0", "Adds an integer to a field.")
        { synopsis: "key field increment", keys: &[first(RW_ACCESS_UPDATE)], event: EmitEvenIfUnchanged(hash("hincrby")) }
    HINCRBYFLOAT("hincrbyfloat", 4, [WRITE DENYOOM FAST], Safe, "2.6.0", "Adds a decimal to a field.")
        { synopsis: "key field increment", keys: &[first(RW_ACCESS_UPDATE)], event: EmitEvenIfUnchanged(hash("hincrbyfloat")) }
    HKEYS("hkeys", 2, [READONLY], Safe, "2.0.0", "Lists the fields.")
        { synopsis: "key", keys: &[first(RO_ACCESS)], tips: &[UNORDERED_OUTPUT_TIP] }
    HLEN("hlen", 2, [READONLY FAST], Safe, "2.0.0", "Counts the fields.")
        { synopsis: "key", keys: &[first(RO)] }
    HMGET("hmget", -3, [READONLY FAST], Safe, "2.0.0", "Reads several fields.")
        { synopsis: "key field ...", keys: &[first(RO_ACCESS)] }
    HMSET("hmset", -4, [WRITE DENYOOM FAST], Safe, "2.0.0", "Writes fields.")
        { synopsis: "key <data: field value> ...", keys: &[first(RW_UPDATE)], event: EmitEvenIfUnchanged(hash("hset")) }
    HPERSIST("hpersist", -5, [WRITE FAST], Safe, "7.4.0", "Makes fields last.")
        { synopsis: "key FIELDS <fields: numfields field ...>", keys: &[first(RW_UPDATE)], event: ChosenByHandler,
          version: ClusterVersion::FIFTH }
    HPEXPIRE("hpexpire", -6, [WRITE FAST], Safe, "7.4.0", "Sets the lifetime of fields in milliseconds.")
        { synopsis: "key milliseconds [condition: NX | XX | GT | LT] FIELDS <fields: numfields field ...>",
          keys: &[first(RW_UPDATE)], event: ChosenByHandler, version: ClusterVersion::FIFTH }
    HPEXPIREAT("hpexpireat", -6, [WRITE FAST], Safe, "7.4.0", "Sets the deadline of fields in milliseconds.")
        { synopsis: "key unix-time-milliseconds [condition: NX | XX | GT | LT] FIELDS <fields: numfields field ...>",
          keys: &[first(RW_UPDATE)], event: ChosenByHandler, version: ClusterVersion::FIFTH }
    HPEXPIRETIME("hpexpiretime", -5, [READONLY FAST], Safe, "7.4.0", "Reads the deadline of fields in milliseconds.")
        { synopsis: "key FIELDS <fields: numfields field ...>", keys: &[first(RO_ACCESS)],
          version: ClusterVersion::FIFTH }
    HPTTL("hpttl", -5, [READONLY FAST], Safe, "7.4.0", "Reads the time that fields have left in milliseconds.")
        { synopsis: "key FIELDS <fields: numfields field ...>", keys: &[first(RO_ACCESS)],
          version: ClusterVersion::FIFTH }
    HRANDFIELD("hrandfield", -2, [READONLY], Safe, "6.2.0", "Picks fields at random.")
        { synopsis: "key [options: count [WITHVALUES]]", keys: &[first(RO_ACCESS)], tips: &[NONDETERMINISTIC] }
    HSCAN("hscan", -3, [READONLY], Safe, "2.8.0", "Lists fields and values in steps.")
        { synopsis: "key cursor [MATCH pattern] [COUNT count] [NOVALUES]", keys: &[first(RO_ACCESS)],
          tips: &[NONDETERMINISTIC] }
    HSET("hset", -4, [WRITE DENYOOM FAST], Safe, "2.0.0", "Writes fields and counts the new ones.")
        { synopsis: "key <data: field value> ...", keys: &[first(RW_UPDATE)], event: EmitEvenIfUnchanged(hash("hset")) }
    HSETEX("hsetex", -6, [WRITE DENYOOM FAST], Safe, "8.0.0", "Writes fields and sets their lifetime.")
        { synopsis: "key [key-condition: NX | XX] [condition: FNX | FXX] [expiration: EX seconds | PX milliseconds | EXAT \
              unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL] FIELDS <fields: numfields <data: field value> ...>",
          keys: &[first(RW_UPDATE)], event: ChosenByHandler, version: ClusterVersion::FIFTH }
    HSETNX("hsetnx", 4, [WRITE DENYOOM FAST], Safe, "2.0.0", "Writes a field unless it exists.")
        { synopsis: "key field value", keys: &[first(RW_INSERT)], event: EmitPerChangedKey(hash("hset")) }
    HSTRLEN("hstrlen", 3, [READONLY FAST], Safe, "3.2.0", "Measures a field's value.")
        { synopsis: "key field", keys: &[first(RO)] }
    HTTL("httl", -5, [READONLY FAST], Safe, "7.4.0", "Reads the time that fields have left in seconds.")
        { synopsis: "key FIELDS <fields: numfields field ...>", keys: &[first(RO_ACCESS)],
          version: ClusterVersion::FIFTH }
    HVALS("hvals", 2, [READONLY], Safe, "2.0.0", "Lists the values.")
        { synopsis: "key", keys: &[first(RO_ACCESS)], tips: &[UNORDERED_OUTPUT_TIP] }
}
