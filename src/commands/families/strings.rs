//! Commands on strings.
//!
//! `MSETNX` has no routing tips, unlike in older Redis versions: split across slots it would not be atomic.

use super::prelude::*;

family! {
    String(StringCommand), Command::key_command_defaults("string", Categories::STRING);

    APPEND("append", 3, [WRITE DENYOOM FAST], Safe, "2.0.0",
        "Appends a string to the value of a key. Creates the key if it doesn't exist.")
        { synopsis: "key value", keys: &[first(RW_INSERT)], event: EmitEvenIfUnchanged(string("append")) }
    DECR("decr", 2, [WRITE DENYOOM FAST], Safe, "1.0.0",
        "Decrements the integer value of a key by one. Uses 0 as initial value if the key doesn't exist.")
        { synopsis: "key", keys: &[first(RW_ACCESS_UPDATE)], event: EmitPerChangedKey(string("incrby")) }
    DECRBY("decrby", 3, [WRITE DENYOOM FAST], Safe, "1.0.0",
        "Decrements a number from the integer value of a key. Uses 0 as initial value if the key doesn't exist.")
        { synopsis: "key decrement", keys: &[first(RW_ACCESS_UPDATE)], event: EmitPerChangedKey(string("incrby")) }
    DELEX("delex", -2, [WRITE FAST REMOVES_KEYS], Safe, "8.4.0", "Deletes a key if its value or digest compares as asked.")
        { synopsis: "key [condition: IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]",
          keys: &[first(RW_DELETE.union(Access::VARIABLE_FLAGS))], narrower: delex_access,
          event: EmitOrDel(generic("del")), version: ClusterVersion::FIFTH }
    DELIFEQ("delifeq", 3, [WRITE FAST REMOVES_KEYS], Safe, "9.0.0", "Deletes a key if it has this value.")
        { synopsis: "key value", keys: &[first(RM_DELETE)], event: EmitOrDel(generic("del")),
          version: ClusterVersion::FIFTH }
    DIGEST("digest", 2, [READONLY FAST], Safe, "8.4.0", "Returns the XXH3 hash of a string.")
        { synopsis: "key", keys: &[first(RO_ACCESS)], version: ClusterVersion::FIFTH }
    GET("get", 2, [READONLY FAST], Safe, "1.0.0", "Returns the string value of a key.")
        { synopsis: "key", keys: &[first(RO_ACCESS)] }
    GETDEL("getdel", 2, [WRITE FAST REMOVES_KEYS], Safe, "6.2.0",
        "Returns the string value of a key after deleting the key.")
        { synopsis: "key", keys: &[first(RW_ACCESS_DELETE)], event: EmitOrDel(generic("del")) }
    GETEX("getex", -2, [WRITE FAST], Safe, "6.2.0",
        "Returns the string value of a key after setting its expiration time.")
        { synopsis: "key [expiration: EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT \
              unix-time-milliseconds | PERSIST]", keys: &[first(RW_ACCESS_UPDATE)],
          key_notes: Some("RW and UPDATE because it changes the TTL"), event: ChosenByArguments(getex_event) }
    GETRANGE("getrange", 4, [READONLY], Safe, "2.4.0", "Returns a substring of the string stored at a key.")
        { synopsis: "key start end", keys: &[first(RO_ACCESS)] }
    GETSET("getset", 3, [WRITE DENYOOM FAST], Safe, "1.0.0",
        "Returns the previous string value of a key after setting it to a new value.")
        { synopsis: "key value", keys: &[first(RW_ACCESS_UPDATE)], event: EmitOrDel(string("set")) }
    INCR("incr", 2, [WRITE DENYOOM FAST], Safe, "1.0.0",
        "Increments the integer value of a key by one. Uses 0 as initial value if the key doesn't exist.")
        { synopsis: "key", keys: &[first(RW_ACCESS_UPDATE)], event: EmitPerChangedKey(string("incrby")) }
    INCRBY("incrby", 3, [WRITE DENYOOM FAST], Safe, "1.0.0",
        "Increments the integer value of a key by a number. Uses 0 as initial value if the key doesn't exist.")
        { synopsis: "key increment", keys: &[first(RW_ACCESS_UPDATE)], event: EmitPerChangedKey(string("incrby")) }
    INCRBYFLOAT("incrbyfloat", 3, [WRITE DENYOOM FAST], Safe, "2.6.0",
        "Increment the floating point value of a key by a number. Uses 0 as initial value if the key doesn't exist.")
        { synopsis: "key float-increment", keys: &[first(RW_ACCESS_UPDATE)], event: EmitPerChangedKey(string("incrbyfloat")) }
    INCREX("increx", -2, [WRITE DENYOOM FAST], Safe, "8.8.0", "Adds to a number within bounds, and sets its expiry.")
        { synopsis: "key [by: BYFLOAT float-increment | BYINT increment] [SATURATE] [LBOUND lower-bound] [UBOUND \
              upper-bound] [expiration: EX seconds | PX milliseconds | EXAT \
              unix-time-seconds | PXAT unix-time-milliseconds | PERSIST] [ENX]", keys: &[first(RW_ACCESS_UPDATE)],
          event: ChosenByArguments(increx_event), version: ClusterVersion::FIFTH }
    LCS("lcs", -3, [READONLY UNLOGGED], Safe, "7.0.0", "Finds the longest common substring.")
        { synopsis: "key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]",
          keys: &[KeySpec::range(1, 2, RO_ACCESS)] }
    MGET("mget", -2, [READONLY FAST PER_KEY], Safe, "1.0.0", "Atomically returns the string values of one or more keys.")
        { synopsis: "key ...", keys: &[keys_from_position(1, RO_ACCESS)], tips: &[MULTI_SHARD] }
    MSET("mset", -3, [WRITE DENYOOM PER_KEY], Safe, "1.0.1",
        "Atomically creates or modifies the string values of one or more keys.")
        { synopsis: "<data: key value> ...", keys: &[key_value_pairs(OW_UPDATE)], event: EmitPerArg(string("set")),
          tips: &[MULTI_SHARD, ALL_SUCCEEDED] }
    MSETEX("msetex", -4, [WRITE DENYOOM], Safe, "8.4.0", "Sets several strings with one expiry, all or none.")
        { synopsis: "numkeys <data: key value> ... [condition: NX | XX] [expiration: EX seconds | PX milliseconds | EXAT \
              unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
          keys: &[KeySpec { step: 2, ..counted_keys(1, OW_UPDATE) }], event: ChosenByArguments(msetex_event),
          tips: &[MULTI_SHARD, ALL_SUCCEEDED], version: ClusterVersion::FIFTH }
    MSETNX("msetnx", -3, [WRITE DENYOOM], Safe, "1.0.1",
        "Atomically modifies the string values of one or more keys only when all keys don't exist.")
        { synopsis: "<data: key value> ...", keys: &[key_value_pairs(OW_INSERT)], event: EmitPerArg(string("set")) }
    PSETEX("psetex", 4, [WRITE DENYOOM], Safe, "2.6.0",
        "Sets both string value and expiration time in milliseconds of a key. The key is created if it doesn't exist.")
        { synopsis: "key milliseconds value", keys: &[first(OW_UPDATE)],
          event: TwoEvents(string("set"), generic("expire")) }
    SET("set", -3, [WRITE DENYOOM], Safe, "1.0.0",
        "Sets the string value of a key, ignoring its type. The key is created if it doesn't exist.")
        { synopsis: "key value [condition: NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest] \
              [GET] [expiration: EX seconds | PX milliseconds | EXAT \
              unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]", keys: &[first(RW_VARIABLE_FLAGS)],
          key_notes: Some("RW and ACCESS due to the optional `GET` argument"), narrower: set_command_access,
          event: ChosenByArguments(set_command_event) }
    SETEX("setex", 4, [WRITE DENYOOM], Safe, "2.0.0",
        "Sets the string value and expiration time of a key. Creates the key if it doesn't exist.")
        { synopsis: "key seconds value", keys: &[first(OW_UPDATE)], event: TwoEvents(string("set"), generic("expire")) }
    SETNX("setnx", 3, [WRITE DENYOOM FAST], Safe, "1.0.0",
        "Set the string value of a key only when the key doesn't exist.")
        { synopsis: "key value", keys: &[first(OW_INSERT)], event: EmitOrDel(string("set")) }
    SETRANGE("setrange", 4, [WRITE DENYOOM], Safe, "2.2.0",
        "Overwrites a part of a string value with another by an offset. Creates the key if it doesn't exist.")
        { synopsis: "key offset value", keys: &[first(RW_UPDATE)], event: EmitPerChangedKey(string("setrange")) }
    STRLEN("strlen", 2, [READONLY FAST], Safe, "2.2.0", "Returns the length of a string value.")
        { synopsis: "key", keys: &[first(RO)] }
    SUBSTR("substr", 4, [READONLY], Safe, "1.0.0", "Returns a substring from a string value.")
        { synopsis: "key start end", keys: &[first(RO_ACCESS)] }
}

const EXPIRY_OPTIONS: &[&str] = &["EX", "PX", "EXAT", "PXAT"];
const COMPARE_OPTIONS: &[&str] = &["IFEQ", "IFNE", "IFDEQ", "IFDNE"];

fn has_option(args: &[&[u8]], position: usize, options: &[&str]) -> bool {
    args.iter().skip(position).any(|word| is_one_of(word, options))
}

fn set_command_access(args: &[&[u8]]) -> Option<Access> {
    (!has_option(args, 3, &["GET"]))
        .then(|| if has_option(args, 3, COMPARE_OPTIONS) { RW_UPDATE } else { OW_UPDATE })
}

fn delex_access(args: &[&[u8]]) -> Option<Access> {
    (!has_option(args, 2, COMPARE_OPTIONS)).then_some(RM_DELETE)
}

fn set_command_event(args: &[&[u8]]) -> KeyspaceEventRule {
    let mut words = args[3..].iter();
    while let Some(word) = words.next() {
        if is_one_of(word, EXPIRY_OPTIONS) {
            return TwoEvents(string("set"), generic("expire"));
        } else if is_one_of(word, COMPARE_OPTIONS) {
            // Skip the comparison value, which may look like an option.
            words.next();
        }
    }
    EmitOrDel(string("set"))
}

fn msetex_event(args: &[&[u8]]) -> KeyspaceEventRule {
    let pairs = Id::MSETEX.command().keys[0].positions(args.len(), |at| args[at]).len();
    let expires = has_option(args, 2 + 2 * pairs, EXPIRY_OPTIONS);
    if expires { TwoEvents(string("set"), generic("expire")) } else { EmitPerArg(string("set")) }
}

fn increx_event(args: &[&[u8]]) -> KeyspaceEventRule {
    let added = string(if has_option(args, 2, &["BYFLOAT"]) { "incrbyfloat" } else { "incrby" });
    let always_expires = has_option(args, 2, EXPIRY_OPTIONS) && !has_option(args, 2, &["ENX"]);
    if always_expires {
        TwoEvents(added, generic("expire"))
    } else {
        KeyspaceEventRule::EmitThenTtlEvent(added)
    }
}

fn getex_event(args: &[&[u8]]) -> KeyspaceEventRule {
    EmitOrDel(generic(if has_option(args, 2, EXPIRY_OPTIONS) { "expire" } else { "persist" }))
}
