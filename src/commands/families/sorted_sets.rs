//! Commands on sorted sets.

use super::lists::mpop_event;
use super::prelude::*;

family! {
    SortedSet(SortedSetCommand), Command::collection_defaults("sorted-set", Categories::SORTEDSET);

    BZMPOP("bzmpop", -5, [WRITE BLOCKING], Safe, "7.0.0", "ZMPOP that waits.")
        { synopsis: "timeout numkeys key ... <where: MIN | MAX> [COUNT count]", keys: &[counted_keys(2, RW_ACCESS_DELETE)],
          event: ChosenByArguments(mpop_event) }
    BZPOPMAX("bzpopmax", -3, [WRITE BLOCKING FAST PLAIN_POP], Safe, "5.0.0", "ZPOPMAX that waits.")
        { synopsis: "key ... timeout", keys: &[KeySpec::range(1, -2, RW_ACCESS_DELETE)],
          event: EmitPerChangedKey(sorted_set("zpopmax")) }
    BZPOPMIN("bzpopmin", -3, [WRITE BLOCKING FAST PLAIN_POP], Safe, "5.0.0", "ZPOPMIN that waits.")
        { synopsis: "key ... timeout", keys: &[KeySpec::range(1, -2, RW_ACCESS_DELETE)],
          event: EmitPerChangedKey(sorted_set("zpopmin")) }
    ZADD("zadd", -4, [WRITE DENYOOM FAST], Safe, "1.2.0", "Adds members or sets their scores.")
        { synopsis: "key [condition: NX | XX] [comparison: GT | LT] [CH] [INCR] <data: score member> ...",
          keys: &[first(RW_UPDATE)], event: ChosenByArguments(zadd_event) }
    ZCARD("zcard", 2, [READONLY FAST], Safe, "1.2.0", "Counts the members.")
        { synopsis: "key", keys: &[first(RO)] }
    ZCOUNT("zcount", 4, [READONLY FAST], Safe, "2.0.0", "Counts a range of scores.")
        { synopsis: "key min max", keys: &[first(RO_ACCESS)] }
    ZDIFF("zdiff", -3, [READONLY], Safe, "6.2.0", "Lists a difference.")
        { synopsis: "numkeys key ... [WITHSCORES]", keys: &[counted_keys(1, RO_ACCESS)] }
    ZDIFFSTORE("zdiffstore", -4, [WRITE DENYOOM], Safe, "6.2.0", "Stores a difference.")
        { synopsis: "destination numkeys key ...", keys: &[first(OW_UPDATE), counted_keys(2, RO_ACCESS)],
          event: EmitOrDel(sorted_set("zdiffstore")) }
    ZINCRBY("zincrby", 4, [WRITE DENYOOM FAST], Safe, "1.2.0", "Adds to a score.")
        { synopsis: "key increment member", keys: &[first(RW_ACCESS_UPDATE)], event: EmitPerChangedKey(sorted_set("zincr")) }
    ZINTER("zinter", -3, [READONLY], Safe, "6.2.0", "Lists an intersection.")
        { synopsis: "numkeys key ... [WEIGHTS weight ...] [AGGREGATE <aggregate: SUM | MIN | MAX | COUNT>] [WITHSCORES]",
          keys: &[counted_keys(1, RO_ACCESS)] }
    ZINTERCARD("zintercard", -3, [READONLY], Safe, "7.0.0", "Counts an intersection.")
        { synopsis: "numkeys key ... [LIMIT limit]", keys: &[counted_keys(1, RO_ACCESS)] }
    ZINTERSTORE("zinterstore", -4, [WRITE DENYOOM], Safe, "2.0.0", "Stores an intersection.")
        { synopsis: "destination numkeys key ... [WEIGHTS weight ...] [AGGREGATE <aggregate: SUM | MIN | MAX | COUNT>]",
          keys: &[first(OW_UPDATE), counted_keys(2, RO_ACCESS)], event: EmitOrDel(sorted_set("zinterstore")) }
    ZLEXCOUNT("zlexcount", 4, [READONLY FAST], Safe, "2.8.9", "Counts a range of names.")
        { synopsis: "key min max", keys: &[first(RO_ACCESS)] }
    ZMPOP("zmpop", -4, [WRITE], Safe, "7.0.0", "Pops from the first key that exists.")
        { synopsis: "numkeys key ... <where: MIN | MAX> [COUNT count]", keys: &[counted_keys(1, RW_ACCESS_DELETE)],
          event: ChosenByArguments(mpop_event) }
    ZMSCORE("zmscore", -3, [READONLY FAST], Safe, "6.2.0", "Reads several scores.")
        { synopsis: "key member ...", keys: &[first(RO_ACCESS)] }
    ZPOPMAX("zpopmax", -2, [WRITE FAST], Safe, "5.0.0", "Pops the highest scores.")
        { synopsis: "key [count]", keys: &[first(RW_ACCESS_DELETE)], event: EmitPerChangedKey(sorted_set("zpopmax")) }
    ZPOPMIN("zpopmin", -2, [WRITE FAST], Safe, "5.0.0", "Pops the lowest scores.")
        { synopsis: "key [count]", keys: &[first(RW_ACCESS_DELETE)], event: EmitPerChangedKey(sorted_set("zpopmin")) }
    ZRANDMEMBER("zrandmember", -2, [READONLY], Safe, "6.2.0", "Picks members at random.")
        { synopsis: "key [options: count [WITHSCORES]]", keys: &[first(RO_ACCESS)], tips: &[NONDETERMINISTIC] }
    ZRANGE("zrange", -4, [READONLY], Safe, "1.2.0", "Lists a range of ranks, scores or names.")
        { synopsis: "key start stop [sortby: BYSCORE | BYLEX] [REV] [LIMIT <limit: offset count>] [WITHSCORES]",
          keys: &[first(RO_ACCESS)] }
    ZRANGEBYLEX("zrangebylex", -4, [READONLY], Safe, "2.8.9", "Lists a range of names.")
        { synopsis: "key min max [LIMIT <limit: offset count>]", keys: &[first(RO_ACCESS)] }
    ZRANGEBYSCORE("zrangebyscore", -4, [READONLY], Safe, "1.0.5", "Lists a range of scores.")
        { synopsis: "key min max [WITHSCORES] [LIMIT <limit: offset count>]", keys: &[first(RO_ACCESS)] }
    ZRANGESTORE("zrangestore", -5, [WRITE DENYOOM], Safe, "6.2.0", "Stores a range.")
        { synopsis: "dst src min max [sortby: BYSCORE | BYLEX] [REV] [LIMIT <limit: offset count>]",
          keys: &[first(OW_UPDATE), key_in_second_argument(RO_ACCESS)], event: EmitOrDel(sorted_set("zrangestore")) }
    ZRANK("zrank", -3, [READONLY FAST], Safe, "2.0.0", "Finds a member's rank.")
        { synopsis: "key member [WITHSCORE]", keys: &[first(RO_ACCESS)] }
    ZREM("zrem", -3, [WRITE FAST], Safe, "1.2.0", "Removes members.")
        { synopsis: "key member ...", keys: &[first(RW_DELETE)], event: EmitPerChangedKey(sorted_set("zrem")) }
    ZREMRANGEBYLEX("zremrangebylex", 4, [WRITE], Safe, "2.8.9", "Removes a range of names.")
        { synopsis: "key min max", keys: &[first(RW_DELETE)], event: EmitPerChangedKey(sorted_set("zremrangebylex")) }
    ZREMRANGEBYRANK("zremrangebyrank", 4, [WRITE], Safe, "2.0.0", "Removes a range of ranks.")
        { synopsis: "key start stop", keys: &[first(RW_DELETE)], event: EmitPerChangedKey(sorted_set("zremrangebyrank")) }
    ZREMRANGEBYSCORE("zremrangebyscore", 4, [WRITE], Safe, "1.2.0", "Removes a range of scores.")
        { synopsis: "key min max", keys: &[first(RW_DELETE)], event: EmitPerChangedKey(sorted_set("zremrangebyscore")) }
    ZREVRANGE("zrevrange", -4, [READONLY], Safe, "1.2.0", "Lists ranks, highest first.")
        { synopsis: "key start stop [WITHSCORES]", keys: &[first(RO_ACCESS)] }
    ZREVRANGEBYLEX("zrevrangebylex", -4, [READONLY], Safe, "2.8.9", "Lists names, highest first.")
        { synopsis: "key max min [LIMIT <limit: offset count>]", keys: &[first(RO_ACCESS)] }
    ZREVRANGEBYSCORE("zrevrangebyscore", -4, [READONLY], Safe, "2.2.0", "Lists scores, highest first.")
        { synopsis: "key max min [WITHSCORES] [LIMIT <limit: offset count>]", keys: &[first(RO_ACCESS)] }
    ZREVRANK("zrevrank", -3, [READONLY FAST], Safe, "2.0.0", "Finds a member's rank from the top.")
        { synopsis: "key member [WITHSCORE]", keys: &[first(RO_ACCESS)] }
    ZSCAN("zscan", -3, [READONLY], Safe, "2.8.0", "Lists members and scores in steps.")
        { synopsis: "key cursor [MATCH pattern] [COUNT count] [NOSCORES]", keys: &[first(RO_ACCESS)],
          tips: &[NONDETERMINISTIC] }
    ZSCORE("zscore", 3, [READONLY FAST], Safe, "1.2.0", "Reads a score.")
        { synopsis: "key member", keys: &[first(RO_ACCESS)] }
    ZUNION("zunion", -3, [READONLY], Safe, "6.2.0", "Lists a union.")
        { synopsis: "numkeys key ... [WEIGHTS weight ...] [AGGREGATE <aggregate: SUM | MIN | MAX | COUNT>] [WITHSCORES]",
          keys: &[counted_keys(1, RO_ACCESS)] }
    ZUNIONSTORE("zunionstore", -4, [WRITE DENYOOM], Safe, "2.0.0", "Stores a union.")
        { synopsis: "destination numkeys key ... [WEIGHTS weight ...] [AGGREGATE <aggregate: SUM | MIN | MAX | COUNT>]",
          keys: &[first(OW_UPDATE), counted_keys(2, RO_ACCESS)], event: EmitOrDel(sorted_set("zunionstore")) }
}

fn zadd_event(args: &[&[u8]]) -> KeyspaceEventRule {
    let other = args[2..].iter().find(|word| !is_one_of(word, &["NX", "XX", "GT", "LT", "CH"]));
    EmitPerChangedKey(sorted_set(if other.is_some_and(|word| is_one_of(word, &["INCR"])) {
        "zincr"
    } else {
        "zadd"
    }))
}
