//! Popping from the ends of lists and sorted sets.
//!
//! Each command writes its reply before it removes anything, since the reply may be too large. A blocking command that
//! finds nothing returns its wait condition, and `blocking` does the waiting.

use sunstar_commands::{Flags, Id};
use sunstar_store::collection::Collection;
use sunstar_store::collection::Kind::{self, List, SortedSet};

use super::elements;
use crate::calls::arguments::{
    CollectionEnd, ZERO_NUMKEYS_ERROR, arg_eq, parse_at_least, parse_pop_count,
};
use crate::calls::failure::{Failure, SYNTAX, static_error, wrong_arity};
use crate::calls::wait::{WaitAttempt, WaitCondition};
use crate::calls::{Args, Keyspace, Outcome, Reply, float, number};

const LIST_END_KEYWORDS: [&str; 2] = ["LEFT", "RIGHT"];

/// Handles `LPOP` and `RPOP`.
pub(super) fn pop_list(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if args.len() > 3 {
        return Err(wrong_arity(args[0]));
    }
    let (end, count) =
        (CollectionEnd::from_is_last(args.id() == Id::RPOP), parse_pop_count(&args[2..])?);
    space.modify_collection(args[1], List, |list| {
        match (count, list.len()) {
            (None, 0) => reply.null(),
            (Some(_), 0) => reply.null_array(),
            (Some(count), len) => reply.array(count.min(len)),
            (None, _) => {}
        }
        pop_into(list, end, count, reply)
    })?
}

/// Handles `ZPOPMIN` and `ZPOPMAX`.
pub(super) fn pop_sorted_set(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (end, count) =
        (CollectionEnd::from_is_last(args.id() == Id::ZPOPMAX), parse_pop_count(&args[2..])?);
    space.modify_collection(args[1], SortedSet, |set| {
        match count {
            Some(count) => reply.pair_array(count.min(set.len())),
            None => reply.array(2 * set.len().min(1)),
        }
        pop_into(set, end, count, reply)
    })?
}

/// Handles `BLPOP`, `BRPOP`, `BZPOPMIN` and `BZPOPMAX`.
pub(super) fn blocking_pop(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let kind = elements::kind_of(args.id());
    let end = CollectionEnd::from_is_last(matches!(args.id(), Id::BRPOP | Id::BZPOPMAX));
    let (timeout, keys) = args[1..].split_last().expect("the arity is checked");
    let Some(key) = first_nonempty_key(space, kind, keys, Some(timeout))? else {
        reply.null_array();
        return Ok(());
    };
    reply.array(if kind == List { 2 } else { 3 });
    reply.bulk(key);
    space.modify_collection(key, kind, |collection| pop_into(collection, end, None, reply))?
}

/// Handles `LMPOP`, `BLMPOP`, `ZMPOP` and `BZMPOP`.
pub(super) fn multi_pop(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let kind = elements::kind_of(args.id());
    let ends = if kind == List { LIST_END_KEYWORDS } else { ["MIN", "MAX"] };
    let is_blocking = args.command.has(Flags::BLOCKING);
    let (timeout, rest) =
        if is_blocking { (Some(args[1]), &args[2..]) } else { (None, &args[1..]) };
    let parts = rest[1..].split_at_checked(parse_at_least(1, rest[0], ZERO_NUMKEYS_ERROR)?);
    let Some((keys, [end, options @ ..])) = parts else { return Err(SYNTAX) };
    let (end, mut count) = (CollectionEnd::parse(end, ends)?, None);
    for option in options.chunks(2) {
        match *option {
            [word, value] if arg_eq(word, "COUNT") && count.is_none() => {
                count = Some(parse_at_least(1, value, "ERR count should be greater than 0")?);
            }
            _ => return Err(SYNTAX),
        }
    }
    let Some(key) = first_nonempty_key(space, kind, keys, timeout)? else {
        reply.null_array();
        return Ok(());
    };
    reply.array(2);
    reply.bulk(key);
    space.modify_collection(key, kind, |collection| {
        let count = count.unwrap_or(1).min(collection.len());
        reply.array(count);
        pop_into(collection, end, Some(count), reply)
    })?
}

/// Handles `LMOVE`, `BLMOVE`, `RPOPLPUSH` and `BRPOPLPUSH`.
pub(super) fn lmove(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let parse_end = |word: &[u8]| CollectionEnd::parse(word, LIST_END_KEYWORDS);
    let (from, to) = match args[3..] {
        [from, to, ..] => (parse_end(from)?, parse_end(to)?),
        _ => (CollectionEnd::Last, CollectionEnd::First),
    };
    let timeout = args.last().copied().filter(|_| args.command.has(Flags::BLOCKING));
    if first_nonempty_key(space, List, &args[1..2], timeout)?.is_none() {
        match space.wait_attempt {
            WaitAttempt::TimedOut => reply.null_array(),
            _ => reply.null(),
        }
        return Ok(());
    }
    let list = space.collection_or_empty(args[1], List)?;
    let mut rank = from.rank_range(1, list.len()).start;
    let value = list.at(rank).value.to_vec();
    // Push before popping: a destination of the wrong type then fails before anything is removed, and a rotated
    // one-element list is never empty, so it keeps its TTL.
    space.modify_collection(args[2], List, |list| {
        list.insert(to.rank_range(0, list.len()).start, &value);
    })?;
    rank += usize::from(args[1] == args[2] && to == CollectionEnd::First);
    space.modify_collection(args[1], List, |list| list.remove_range(rank..rank + 1))?;
    reply.bulk(&value);
    Ok(())
}

/// Pops elements into the reply. If `count` is given, each sorted set member and its score form a nested array.
fn pop_into(
    from: &mut Collection<'_>,
    end: CollectionEnd,
    count: Option<usize>,
    reply: &mut Reply,
) -> Outcome {
    let ranks = end.rank_range(count.unwrap_or(1), from.len());
    for element in from.range_directed(ranks.clone(), end == CollectionEnd::Last) {
        if from.kind() == List {
            reply.bulk_within_size_limit(element.value)?;
            continue;
        }
        if count.is_some() {
            reply.array(2);
        }
        elements::reply_pair(reply, SortedSet, element)?;
    }
    from.remove_range(ranks);
    Ok(())
}

fn first_nonempty_key<'k>(
    space: &Keyspace<'_>,
    kind: Kind,
    keys: &[&'k [u8]],
    timeout: Option<&[u8]>,
) -> Outcome<Option<&'k [u8]>> {
    let deadline = timeout.map(|timeout| parse_deadline(timeout, space.now())).transpose()?;
    let is_first_attempt = matches!(space.wait_attempt, WaitAttempt::NoWait | WaitAttempt::First);
    for key in keys {
        match space.collection_or_empty(key, kind) {
            Ok(found) if !found.is_empty() => return Ok(Some(key)),
            // A wrong type is an error only at first: a client that is already blocked keeps waiting.
            Err(failure) if is_first_attempt => return Err(failure),
            _ => {}
        }
    }
    match (deadline, space.wait_attempt) {
        (Some(deadline), WaitAttempt::First | WaitAttempt::Retry) => Err(Failure::WouldBlock(
            Box::new(WaitCondition::new(space.scope.database, kind, keys, deadline)),
        )),
        _ => Ok(None),
    }
}

/// Parses a timeout in seconds into a deadline in milliseconds. Zero means no deadline.
fn parse_deadline(timeout: &[u8], now: i64) -> Outcome<u64> {
    let seconds = float::parse_strict(timeout)
        .ok_or(static_error("ERR timeout is not a float or out of range"))?;
    #[expect(clippy::cast_possible_truncation, reason = "it saturates, and then the sum overflows")]
    deadline_after((seconds * 1_000.0).ceil() as i64, now)
}

/// Parses the value of a `BLOCK` option, a timeout in milliseconds, into a deadline.
pub(crate) fn parse_block_deadline(timeout: &[u8], now: i64) -> Outcome<u64> {
    let millis = number::to_i64(timeout)
        .ok_or(static_error("ERR timeout is not an integer or out of range"))?;
    deadline_after(millis, now)
}

/// Converts a timeout in milliseconds to a deadline. Zero means no deadline.
fn deadline_after(millis: i64, now: i64) -> Outcome<u64> {
    match millis {
        ..0 => Err(static_error("ERR timeout is negative")),
        0 => Ok(u64::MAX),
        // Compensate for `now` being rounded down, so that a blocking command never times out early.
        millis => millis
            .checked_add(now + 1)
            .map(i64::cast_unsigned)
            .ok_or(static_error("ERR timeout is out of range")),
    }
}
