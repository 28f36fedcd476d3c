//! Derives keyspace events from a command's name and the keys that it has changed. Also `PUBLISH`, for scripts.
//!
//! Source: the events that Redis 7.2 sends for the same commands.

use crate::calls::arguments::is;
use crate::calls::failure::Failure;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::events::{DEL, Label, NEW, Recorder, Touch};

const SET: Label = (b'$', "set");
const EXPIRE: Label = (b'g', "expire");
const PERSIST: Label = (b'g', "persist");
const LPUSH: Label = (b'l', "lpush");
const RPUSH: Label = (b'l', "rpush");
const LPOP: Label = (b'l', "lpop");
const RPOP: Label = (b'l', "rpop");
const ZPOPMIN: Label = (b'z', "zpopmin");
const ZPOPMAX: Label = (b'z', "zpopmax");
const XADD: Label = (b't', "xadd");
const XTRIM: Label = (b't', "xtrim");

/// How the keys that a command has changed become events.
#[derive(Clone, Copy)]
enum Rule {
    /// This event for each key, then `del` if the key is gone.
    Edit(Label),
    /// The same, even if the first key exists and is unchanged.
    Always(Label),
    /// This event, or else `del` if the key is gone.
    Store(Label),
    /// The same, and the key counts as new even if it existed.
    Replace(Label),
    /// These two events.
    Both(Label, Label),
    /// Like `Edit`, with one event for the first change and one for the second.
    Transfer(Label, Label),
    /// An event for the old key and one for the new key.
    Rename(&'static str, &'static str),
}

use Rule::{Always, Both, Edit, Rename, Replace, Store, Transfer};

/// `PUBLISH` and `SPUBLISH`. The reply is part of the state, so it cannot count subscribers.
pub(super) fn publish(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    space.tables_mut().recorder.add_message(args[0] == b"SPUBLISH", args[1], args[2]);
    reply.integer(0);
    Ok(())
}

/// Runs a command, and records its events. One that reads, or only runs others, has no rule.
#[inline(never)]
pub(super) fn observe(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    run: impl FnOnce(&mut Keyspace<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let Some(mut rule) = rule_on_values(args).or_else(|| rule_on_elements(args)) else {
        return run(space);
    };
    let length = |space: &Keyspace<'_>| Some(space.entry(args[1])?.collection()?.len());
    // `XADD` has trimmed unless the stream has grown. A new one begins with its header.
    let before = (args[0] == b"XADD").then(|| length(space).unwrap_or(1));
    space.tables_mut().recorder.touches = Some(Vec::new());
    let outcome = run(space);
    let mut touches =
        space.tables_mut().recorder.touches.take().expect("such commands do not nest");
    outcome?;
    if before.is_some() && length(space) <= before {
        rule = Both(XADD, XTRIM);
    }
    if matches!(rule, Always(_)) && touches.is_empty() && space.has(args[1]) {
        let (database, key) = (space.scope.database, args[1].to_vec());
        touches.push(Touch { database, key, is_new: false, is_gone: false });
    }
    // Only these may change a key twice. Otherwise, several touches are the steps of one change.
    if !(args[0].starts_with(b"MSET") || matches!(rule, Transfer(..)) && args[1] == args[2]) {
        touches.dedup_by(|next, first| {
            let is_same = (next.database, &next.key) == (first.database, &first.key);
            first.is_gone = if is_same { next.is_gone } else { first.is_gone };
            is_same
        });
    }
    rule.record(&touches, &mut space.tables_mut().recorder);
    Ok(())
}

impl Rule {
    fn record(self, touches: &[Touch], recorder: &mut Recorder) {
        let mut add = |label, touch: &Touch| recorder.add_key(label, touch.database, &touch.key);
        for (position, touch) in touches.iter().enumerate() {
            if !touch.is_gone && (touch.is_new || matches!(self, Replace(_) | Rename(..))) {
                add(NEW, touch);
            }
            match self {
                Rename(from, to) => {
                    if let Some(source) = touches.get(1) {
                        add((b'g', from), source);
                    }
                    return add((b'g', to), touch);
                }
                Store(_) | Replace(_) | Both(..) if touch.is_gone => {}
                Edit(label) | Always(label) | Store(label) | Replace(label) => add(label, touch),
                Both(first, second) => {
                    add(first, touch);
                    add(second, touch);
                }
                Transfer(first, second) => add(if position == 0 { first } else { second }, touch),
            }
            if touch.is_gone {
                add(DEL, touch);
            }
        }
    }
}

fn rule_on_values(args: &[&[u8]]) -> Option<Rule> {
    let is_expiry = |word: &&[u8]| ["EX", "PX", "EXAT", "PXAT"].iter().any(|it| is(word, it));
    Some(match args[0] {
        b"SET" if args[3..].iter().any(is_expiry) => Both(SET, EXPIRE),
        b"SETEX" | b"PSETEX" => Both(SET, EXPIRE),
        b"SET" | b"SETNX" | b"GETSET" | b"MSET" | b"MSETNX" | b"BITOP" => Store(SET),
        b"APPEND" => Always((b'$', "append")),
        b"SETRANGE" => Edit((b'$', "setrange")),
        b"INCR" | b"INCRBY" | b"DECR" | b"DECRBY" => Edit((b'$', "incrby")),
        b"INCRBYFLOAT" => Edit((b'$', "incrbyfloat")),
        b"SETBIT" | b"BITFIELD" => Edit((b'$', "setbit")),
        b"PFADD" | b"PFMERGE" => Edit((b'$', "pfadd")),
        b"DEL" | b"UNLINK" | b"GETDEL" => Store(DEL),
        b"GETEX" if args[2..].iter().any(is_expiry) => Store(EXPIRE),
        b"EXPIRE" | b"EXPIREAT" | b"PEXPIRE" | b"PEXPIREAT" => Store(EXPIRE),
        b"PERSIST" | b"GETEX" => Store(PERSIST),
        b"COPY" => Replace((b'g', "copy_to")),
        b"RESTORE" => Replace((b'g', "restore")),
        b"RENAME" | b"RENAMENX" => Rename("rename_from", "rename_to"),
        b"MOVE" => Rename("move_from", "move_to"),
        _ => return None,
    })
}

fn rule_on_elements(args: &[&[u8]]) -> Option<Rule> {
    let side = |at: usize, left, right| if is(args[at], "LEFT") { left } else { right };
    Some(match args[0] {
        b"HSET" | b"HMSET" => Always((b'h', "hset")),
        b"HSETNX" => Edit((b'h', "hset")),
        b"HINCRBY" => Always((b'h', "hincrby")),
        b"HINCRBYFLOAT" => Always((b'h', "hincrbyfloat")),
        b"HDEL" => Edit((b'h', "hdel")),
        b"LPUSH" | b"LPUSHX" => Edit(LPUSH),
        b"RPUSH" | b"RPUSHX" => Edit(RPUSH),
        b"LPOP" | b"BLPOP" => Edit(LPOP),
        b"RPOP" | b"BRPOP" => Edit(RPOP),
        b"LMPOP" | b"BLMPOP" | b"ZMPOP" | b"BZMPOP" => Edit(end_popped(args)?),
        b"LMOVE" | b"BLMOVE" => Transfer(side(4, LPUSH, RPUSH), side(3, LPOP, RPOP)),
        b"RPOPLPUSH" | b"BRPOPLPUSH" => Transfer(LPUSH, RPOP),
        b"LINSERT" => Edit((b'l', "linsert")),
        b"LREM" => Edit((b'l', "lrem")),
        b"LSET" => Always((b'l', "lset")),
        b"LTRIM" => Always((b'l', "ltrim")),
        b"SORT" => Store((b'l', "sortstore")),
        b"SADD" => Edit((b's', "sadd")),
        b"SREM" => Edit((b's', "srem")),
        b"SPOP" => Edit((b's', "spop")),
        b"SMOVE" => Transfer((b's', "srem"), (b's', "sadd")),
        b"SDIFFSTORE" => Store((b's', "sdiffstore")),
        b"SINTERSTORE" => Store((b's', "sinterstore")),
        b"SUNIONSTORE" => Store((b's', "sunionstore")),
        b"ZADD" if increments(&args[2..]) => Edit((b'z', "zincr")),
        b"ZINCRBY" => Edit((b'z', "zincr")),
        b"ZADD" | b"GEOADD" => Edit((b'z', "zadd")),
        b"ZREM" => Edit((b'z', "zrem")),
        b"ZPOPMIN" | b"BZPOPMIN" => Edit(ZPOPMIN),
        b"ZPOPMAX" | b"BZPOPMAX" => Edit(ZPOPMAX),
        b"ZREMRANGEBYLEX" => Edit((b'z', "zremrangebylex")),
        b"ZREMRANGEBYRANK" => Edit((b'z', "zremrangebyrank")),
        b"ZREMRANGEBYSCORE" => Edit((b'z', "zremrangebyscore")),
        b"ZDIFFSTORE" => Store((b'z', "zdiffstore")),
        b"ZINTERSTORE" => Store((b'z', "zinterstore")),
        b"ZUNIONSTORE" => Store((b'z', "zunionstore")),
        b"ZRANGESTORE" => Store((b'z', "zrangestore")),
        b"GEORADIUS" | b"GEORADIUSBYMEMBER" => Store((b'z', "georadiusstore")),
        b"GEOSEARCHSTORE" => Store((b'z', "geosearchstore")),
        b"XADD" => Edit(XADD),
        b"XTRIM" => Edit(XTRIM),
        b"XDEL" => Edit((b't', "xdel")),
        b"XSETID" => Always((b't', "xsetid")),
        _ => return None,
    })
}

/// Searches from the back, because a key may have such a name.
fn end_popped(args: &[&[u8]]) -> Option<Label> {
    let ends = [("LEFT", LPOP), ("RIGHT", RPOP), ("MIN", ZPOPMIN), ("MAX", ZPOPMAX)];
    args.iter().rev().find_map(|word| Some(ends.iter().find(|end| is(word, end.0))?.1))
}

/// Whether `INCR` is among the options of `ZADD`.
fn increments(words: &[&[u8]]) -> bool {
    let is_other = |word: &[u8]| ["NX", "XX", "GT", "LT", "CH"].iter().any(|it| is(word, it));
    words.iter().find(|word| !is_other(word)).is_some_and(|word| is(word, "INCR"))
}

/// Whether a command has events.
#[cfg(test)]
pub(super) fn has_rule(name: &str) -> bool {
    let args = [name.as_bytes(), b"", b"", b"", b"LEFT"];
    rule_on_values(&args).or_else(|| rule_on_elements(&args)).is_some()
}
