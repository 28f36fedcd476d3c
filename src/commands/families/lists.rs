//! Commands on lists.

use super::prelude::*;

family! {
    List(ListCommand), Command::collection_defaults("list", Categories::LIST);

    BLMOVE("blmove", 6, [WRITE DENYOOM BLOCKING NO_NEW_DATA], Safe, "6.2.0", "LMOVE that waits for an element.")
        { synopsis: "source destination <wherefrom: LEFT | RIGHT> <whereto: LEFT | RIGHT> timeout",
          keys: &[first(RW_ACCESS_DELETE), key_in_second_argument(RW_INSERT)], event: ChosenByArguments(move_event) }
    BLMPOP("blmpop", -5, [WRITE BLOCKING], Safe, "7.0.0", "LMPOP that waits for an element.")
        { synopsis: "timeout numkeys key ... <where: LEFT | RIGHT> [COUNT count]",
          keys: &[counted_keys(2, RW_ACCESS_DELETE)], event: ChosenByArguments(mpop_event) }
    BLPOP("blpop", -3, [WRITE BLOCKING PLAIN_POP], Safe, "2.0.0", "LPOP that waits on several lists.")
        { synopsis: "key ... timeout", keys: &[KeySpec::range(1, -2, RW_ACCESS_DELETE)], event: EmitPerChangedKey(list("lpop")) }
    BRPOP("brpop", -3, [WRITE BLOCKING PLAIN_POP], Safe, "2.0.0", "RPOP that waits on several lists.")
        { synopsis: "key ... timeout", keys: &[KeySpec::range(1, -2, RW_ACCESS_DELETE)], event: EmitPerChangedKey(list("rpop")) }
    BRPOPLPUSH("brpoplpush", 4, [WRITE DENYOOM BLOCKING NO_NEW_DATA], Safe, "2.2.0", "RPOPLPUSH that waits.")
        { synopsis: "source destination timeout", keys: &[first(RW_ACCESS_DELETE), key_in_second_argument(RW_INSERT)],
          event: EmitForTwoKeys(list("lpush"), list("rpop")) }
    LINDEX("lindex", 3, [READONLY], Safe, "1.0.0", "Reads the element at an index.")
        { synopsis: "key index", keys: &[first(RO_ACCESS)] }
    LINSERT("linsert", 5, [WRITE DENYOOM], Safe, "2.2.0", "Inserts an element next to another.")
        { synopsis: "key <where: BEFORE | AFTER> pivot element", keys: &[first(RW_INSERT)],
          event: EmitPerChangedKey(list("linsert")) }
    LLEN("llen", 2, [READONLY FAST], Safe, "1.0.0", "Counts the elements.")
        { synopsis: "key", keys: &[first(RO)] }
    LMOVE("lmove", 5, [WRITE DENYOOM NO_NEW_DATA], Safe, "6.2.0", "Pops from one list and pushes to another.")
        { synopsis: "source destination <wherefrom: LEFT | RIGHT> <whereto: LEFT | RIGHT>",
          keys: &[first(RW_ACCESS_DELETE), key_in_second_argument(RW_INSERT)], event: ChosenByArguments(move_event) }
    LMPOP("lmpop", -4, [WRITE], Safe, "7.0.0", "Pops from the first list that exists.")
        { synopsis: "numkeys key ... <where: LEFT | RIGHT> [COUNT count]", keys: &[counted_keys(1, RW_ACCESS_DELETE)],
          event: ChosenByArguments(mpop_event) }
    LPOP("lpop", -2, [WRITE FAST], Safe, "1.0.0", "Pops from the head.")
        { synopsis: "key [count]", keys: &[first(RW_ACCESS_DELETE)], event: EmitPerChangedKey(list("lpop")) }
    LPOS("lpos", -3, [READONLY], Safe, "6.0.6", "Finds the indexes of an element.")
        { synopsis: "key element [RANK rank] [COUNT num-matches] [MAXLEN len]", keys: &[first(RO_ACCESS)] }
    LPUSH("lpush", -3, [WRITE DENYOOM FAST], Safe, "1.0.0", "Pushes to the head.")
        { synopsis: "key element ...", keys: &[first(RW_INSERT)], event: EmitPerChangedKey(list("lpush")) }
    LPUSHX("lpushx", -3, [WRITE DENYOOM FAST], Safe, "2.2.0", "Pushes to the head of a list that exists.")
        { synopsis: "key element ...", keys: &[first(RW_INSERT)], event: EmitPerChangedKey(list("lpush")) }
    LRANGE("lrange", 4, [READONLY], Safe, "1.0.0", "Reads a range of indexes.")
        { synopsis: "key start stop", keys: &[first(RO_ACCESS)] }
    LREM("lrem", 4, [WRITE], Safe, "1.0.0", "Removes elements by value.")
        { synopsis: "key count element", keys: &[first(RW_DELETE)], event: EmitPerChangedKey(list("lrem")) }
    LSET("lset", 4, [WRITE DENYOOM], Safe, "1.0.0", "Replaces the element at an index.")
        { synopsis: "key index element", keys: &[first(RW_UPDATE)], event: EmitEvenIfUnchanged(list("lset")) }
    LTRIM("ltrim", 4, [WRITE], Safe, "1.0.0", "Keeps only a range of indexes.")
        { synopsis: "key start stop", keys: &[first(RW_DELETE)], event: EmitEvenIfUnchanged(list("ltrim")) }
    RPOP("rpop", -2, [WRITE FAST], Safe, "1.0.0", "Pops from the tail.")
        { synopsis: "key [count]", keys: &[first(RW_ACCESS_DELETE)], event: EmitPerChangedKey(list("rpop")) }
    RPOPLPUSH("rpoplpush", 3, [WRITE DENYOOM NO_NEW_DATA], Safe, "1.2.0", "Moves one list's tail to another's head.")
        { synopsis: "source destination", keys: &[first(RW_ACCESS_DELETE), key_in_second_argument(RW_INSERT)],
          event: EmitForTwoKeys(list("lpush"), list("rpop")) }
    RPUSH("rpush", -3, [WRITE DENYOOM FAST], Safe, "1.0.0", "Pushes to the tail.")
        { synopsis: "key element ...", keys: &[first(RW_INSERT)], event: EmitPerChangedKey(list("rpush")) }
    RPUSHX("rpushx", -3, [WRITE DENYOOM FAST], Safe, "2.2.0", "Pushes to the tail of a list that exists.")
        { synopsis: "key element ...", keys: &[first(RW_INSERT)], event: EmitPerChangedKey(list("rpush")) }
}

fn move_event(args: &[&[u8]]) -> KeyspaceEventRule {
    let side =
        |at: usize, left, right| list(if is_one_of(args[at], &["LEFT"]) { left } else { right });
    EmitForTwoKeys(side(4, "lpush", "rpush"), side(3, "lpop", "rpop"))
}

/// Selects the keyspace event of `LMPOP` or `ZMPOP`. Searches backwards, because a key may be named `LEFT` or `MIN`.
pub(super) fn mpop_event(args: &[&[u8]]) -> KeyspaceEventRule {
    let ends = [
        ("LEFT", list("lpop")),
        ("RIGHT", list("rpop")),
        ("MIN", sorted_set("zpopmin")),
        ("MAX", sorted_set("zpopmax")),
    ];
    let end = args.iter().rev().find_map(|word| ends.iter().find(|end| is_one_of(word, &[end.0])));
    end.map_or(NoEvent, |end| EmitPerChangedKey(end.1))
}
