//! `HyperLogLog` commands.

use super::prelude::*;

family! {
    HyperLogLog(HyperLogLogCommand), Command::collection_defaults("hyperloglog", Categories::HYPERLOGLOG);

    PFADD("pfadd", -2, [WRITE DENYOOM FAST], Safe, "2.8.9", "Adds elements to an estimate.")
        { synopsis: "key [element ...]", keys: &[first(RW_INSERT)], event: EmitPerChangedKey(string("pfadd")) }
    PFCOUNT("pfcount", -2, [READONLY], Safe, "2.8.9", "Estimates the distinct elements.")
        { synopsis: "key ...", keys: &[keys_from_position(1, RW_ACCESS)] }
    PFDEBUG("pfdebug", 3, [WRITE DENYOOM ADMIN], Dangerous, "2.8.9", "Shows how an estimate is stored.")
        { synopsis: "subcommand key", keys: &[key_in_second_argument(RW_ACCESS)] }
    PFMERGE("pfmerge", -2, [WRITE DENYOOM], Safe, "2.8.9", "Stores the union of estimates.")
        { synopsis: "destkey [sourcekey ...]", keys: &[first(RW_ACCESS_INSERT), keys_from_position(2, RO_ACCESS)],
          event: EmitPerChangedKey(string("pfadd")) }
    PFSELFTEST("pfselftest", 1, [ADMIN], Dangerous, "2.8.9", "Tests the estimator.")
        { in_scripts: NotAllowed }
}
