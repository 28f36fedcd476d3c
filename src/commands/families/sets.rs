//! Commands on sets.

use super::prelude::*;

family! {
    Set(SetCommand), Command::collection_defaults("set", Categories::SET);

    SADD("sadd", -3, [WRITE DENYOOM FAST], Safe, "1.0.0", "Adds members.")
        { synopsis: "key member ...", keys: &[first(RW_INSERT)], event: EmitPerChangedKey(set("sadd")) }
    SCARD("scard", 2, [READONLY FAST], Safe, "1.0.0", "Counts the members.")
        { synopsis: "key", keys: &[first(RO)] }
    SDIFF("sdiff", -2, [READONLY], Safe, "1.0.0", "Lists a difference.")
        { synopsis: "key ...", keys: &[keys_from_position(1, RO_ACCESS)], tips: &[UNORDERED_OUTPUT_TIP] }
    SDIFFSTORE("sdiffstore", -3, [WRITE DENYOOM], Safe, "1.0.0", "Stores a difference.")
        { synopsis: "destination key ...", keys: &[first(OW_UPDATE), keys_from_position(2, RO_ACCESS)],
          event: EmitOrDel(set("sdiffstore")) }
    SINTER("sinter", -2, [READONLY], Safe, "1.0.0", "Lists an intersection.")
        { synopsis: "key ...", keys: &[keys_from_position(1, RO_ACCESS)], tips: &[UNORDERED_OUTPUT_TIP] }
    SINTERCARD("sintercard", -3, [READONLY], Safe, "7.0.0", "Counts an intersection.")
        { synopsis: "numkeys key ... [LIMIT limit]", keys: &[counted_keys(1, RO_ACCESS)] }
    SINTERSTORE("sinterstore", -3, [WRITE DENYOOM], Safe, "1.0.0", "Stores an intersection.")
        { synopsis: "destination key ...", keys: &[first(OW_UPDATE), keys_from_position(2, RO_ACCESS)],
          event: EmitOrDel(set("sinterstore")) }
    SISMEMBER("sismember", 3, [READONLY FAST], Safe, "1.0.0", "Tests for a member.")
        { synopsis: "key member", keys: &[first(RO)] }
    SMEMBERS("smembers", 2, [READONLY], Safe, "1.0.0", "Lists the members.")
        { synopsis: "key", keys: &[first(RO_ACCESS)], tips: &[UNORDERED_OUTPUT_TIP] }
    SMISMEMBER("smismember", -3, [READONLY FAST], Safe, "6.2.0", "Tests for several members.")
        { synopsis: "key member ...", keys: &[first(RO_ACCESS)] }
    SMOVE("smove", 4, [WRITE FAST], Safe, "1.0.0", "Moves a member to another set.")
        { synopsis: "source destination member", keys: &[first(RW_ACCESS_DELETE), key_in_second_argument(RW_INSERT)],
          event: EmitForTwoKeys(set("srem"), set("sadd")) }
    SPOP("spop", -2, [WRITE FAST], Safe, "1.0.0", "Pops members at random.")
        { synopsis: "key [count]", keys: &[first(RW_ACCESS_DELETE)], event: EmitPerChangedKey(set("spop")),
          tips: &[NONDETERMINISTIC] }
    SRANDMEMBER("srandmember", -2, [READONLY], Safe, "1.0.0", "Picks members at random.")
        { synopsis: "key [count]", keys: &[first(RO_ACCESS)], tips: &[NONDETERMINISTIC] }
    SREM("srem", -3, [WRITE FAST], Safe, "1.0.0", "Removes members.")
        { synopsis: "key member ...", keys: &[first(RW_DELETE)], event: EmitPerChangedKey(set("srem")) }
    SSCAN("sscan", -3, [READONLY], Safe, "2.8.0", "Lists members in steps.")
        { synopsis: "key cursor [MATCH pattern] [COUNT count]", keys: &[first(RO_ACCESS)], tips: &[NONDETERMINISTIC] }
    SUNION("sunion", -2, [READONLY], Safe, "1.0.0", "Lists a union.")
        { synopsis: "key ...", keys: &[keys_from_position(1, RO_ACCESS)], tips: &[UNORDERED_OUTPUT_TIP] }
    SUNIONSTORE("sunionstore", -3, [WRITE DENYOOM], Safe, "1.0.0", "Stores a union.")
        { synopsis: "destination key ...", keys: &[first(OW_UPDATE), keys_from_position(2, RO_ACCESS)],
          event: EmitOrDel(set("sunionstore")) }
}
