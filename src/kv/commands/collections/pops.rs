//! Popping from the ends of lists and sorted sets.
//!
//! Each command writes its reply before it removes anything, since the reply may be too large. A blocking command
//! that finds nothing says what it would wait for, and `blocking` does the waiting.

use sunstar_commands::{Flags, Id};
use sunstar_store::collection::Collection;
use sunstar_store::collection::Kind::{self, List, SortedSet};

use super::elements;
use crate::calls::arguments::{End, NO_KEYS, at_least, is, pop_count};
use crate::calls::failure::{Failure, SYNTAX, fixed, wrong_arity};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::wait::{Attempt, Wait};
use crate::calls::{Args, Outcome, float};

const SIDES: [&str; 2] = ["LEFT", "RIGHT"];

/// `LPOP` and `RPOP`.
pub(super) fn list(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if args.len() > 3 {
        return Err(wrong_arity(args[0]));
    }
    let (end, count) = (End::last_if(args.id() == Id::RPOP), pop_count(&args[2..])?);
    space.edit(args[1], List, |list| {
        match (count, list.len()) {
            (None, 0) => reply.null(),
            (Some(_), 0) => reply.null_array(),
            (Some(count), len) => reply.array(count.min(len)),
            (None, _) => {}
        }
        take(list, end, count, reply)
    })?
}

/// `ZPOPMIN` and `ZPOPMAX`.
pub(super) fn sorted(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (end, count) = (End::last_if(args.id() == Id::ZPOPMAX), pop_count(&args[2..])?);
    space.edit(args[1], SortedSet, |set| {
        match count {
            Some(count) => reply.pairs(count.min(set.len())),
            None => reply.array(2 * set.len().min(1)),
        }
        take(set, end, count, reply)
    })?
}

/// `BLPOP`, `BRPOP`, `BZPOPMIN` and `BZPOPMAX`.
pub(super) fn one_of_any(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let kind = elements::kind_of(args.id());
    let end = End::last_if(matches!(args.id(), Id::BRPOP | Id::BZPOPMAX));
    let (timeout, keys) = args[1..].split_last().expect("the arity is checked");
    let Some(key) = source(space, kind, keys, Some(timeout))? else {
        reply.null_array();
        return Ok(());
    };
    reply.array(if kind == List { 2 } else { 3 });
    reply.bulk(key);
    space.edit(key, kind, |collection| take(collection, end, None, reply))?
}

/// `LMPOP`, `BLMPOP`, `ZMPOP` and `BZMPOP`.
pub(super) fn many_of_any(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let kind = elements::kind_of(args.id());
    let ends = if kind == List { SIDES } else { ["MIN", "MAX"] };
    let (timeout, rest) = if args.command.has(Flags::BLOCKING) {
        (Some(args[1]), &args[2..])
    } else {
        (None, &args[1..])
    };
    let parts = rest[1..].split_at_checked(at_least(1, rest[0], NO_KEYS)?);
    let Some((keys, [end, options @ ..])) = parts else { return Err(SYNTAX) };
    let (end, mut count) = (End::read(end, ends)?, None);
    for option in options.chunks(2) {
        match *option {
            [word, given] if is(word, "COUNT") && count.is_none() => {
                count = Some(at_least(1, given, "ERR count should be greater than 0")?);
            }
            _ => return Err(SYNTAX),
        }
    }
    let Some(key) = source(space, kind, keys, timeout)? else {
        reply.null_array();
        return Ok(());
    };
    reply.array(2);
    reply.bulk(key);
    space.edit(key, kind, |collection| {
        let count = count.unwrap_or(1).min(collection.len());
        reply.array(count);
        take(collection, end, Some(count), reply)
    })?
}

/// `LMOVE`, `BLMOVE`, `RPOPLPUSH` and `BRPOPLPUSH`.
pub(super) fn transfer(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (from, to) = match args[3..] {
        [from, to, ..] => (End::read(from, SIDES)?, End::read(to, SIDES)?),
        _ => (End::Last, End::First),
    };
    let timeout = args.last().copied().filter(|_| args.command.has(Flags::BLOCKING));
    if source(space, List, &args[1..2], timeout)?.is_none() {
        match space.attempt {
            Attempt::Last => reply.null_array(),
            _ => reply.null(),
        }
        return Ok(());
    }
    let list = space.collection(args[1], List)?;
    let mut rank = from.ranks(1, list.len()).start;
    let value = list.at(rank).value.to_vec();
    // Pushing first checks the destination's type, and keeps the expiry of a list of one that is rotated.
    space.edit(args[2], List, |list| list.insert(to.ranks(0, list.len()).start, &value))?;
    rank += usize::from(args[1] == args[2] && to == End::First);
    space.edit(args[1], List, |list| list.remove_range(rank..rank + 1))?;
    reply.bulk(&value);
    Ok(())
}

/// Moves elements into the reply. With a count, each member and its score are an array.
fn take(from: &mut Collection<'_>, end: End, count: Option<usize>, reply: &mut Reply) -> Outcome {
    let ranks = end.ranks(count.unwrap_or(1), from.len());
    for element in from.walk(ranks.clone(), end == End::Last) {
        if from.kind() == List {
            reply.element(element.value)?;
            continue;
        }
        if count.is_some() {
            reply.array(2);
        }
        elements::pair(reply, SortedSet, element)?;
    }
    from.remove_range(ranks);
    Ok(())
}

/// The first of the keys that has an element.
fn source<'k>(
    space: &Keyspace<'_>,
    kind: Kind,
    keys: &[&'k [u8]],
    timeout: Option<&[u8]>,
) -> Result<Option<&'k [u8]>, Failure> {
    let deadline = timeout.map(|timeout| deadline_of(timeout, space.now())).transpose()?;
    for key in keys {
        match space.collection(key, kind) {
            Ok(found) if !found.is_empty() => return Ok(Some(key)),
            // A client that already waits is not woken by a value of another type.
            Err(failure) if matches!(space.attempt, Attempt::Only | Attempt::First) => {
                return Err(failure);
            }
            _ => {}
        }
    }
    match (deadline, space.attempt) {
        (Some(deadline), Attempt::First | Attempt::Again) => Err(Failure::WouldBlock(Box::new(
            Wait::new(space.scope.database, kind, keys, deadline),
        ))),
        _ => Ok(None),
    }
}

/// When a timeout in seconds ends, in milliseconds. A timeout of zero never does.
fn deadline_of(timeout: &[u8], now: i64) -> Result<u64, Failure> {
    let seconds =
        float::read(timeout).ok_or(fixed("ERR timeout is not a float or out of range"))?;
    #[expect(clippy::cast_possible_truncation, reason = "it saturates, and then the sum overflows")]
    deadline_after((seconds * 1_000.0).ceil() as i64, now)
}

/// When a timeout in milliseconds ends. A timeout of zero never does.
pub(crate) fn deadline_after(millis: i64, now: i64) -> Result<u64, Failure> {
    match millis {
        ..0 => Err(fixed("ERR timeout is negative")),
        0 => Ok(u64::MAX),
        // `now` is rounded down, and no wait may end early.
        millis => millis
            .checked_add(now + 1)
            .map(i64::cast_unsigned)
            .ok_or(fixed("ERR timeout is out of range")),
    }
}
