//! Hashes.

use super::elements;
use crate::calls::arguments::integer;
use crate::calls::failure::{Failure, NOT_A_FLOAT, fixed, wrong_arity};
use crate::calls::keyspace::Keyspace;
use crate::calls::number::{self, Decimal};
use crate::calls::reply::Reply;
use crate::collection::Kind::Hash;

/// `HSET` and `HMSET`.
pub(super) fn set(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    let (pairs, []) = args[2..].as_chunks() else { return Err(wrong_arity(args[0])) };
    let added = space.edit(args[1], Hash, |hash| {
        pairs.iter().filter(|[field, value]| hash.put(field, value)).count()
    })?;
    match args[0] {
        b"HSET" => reply.count(added),
        _ => reply.ok(),
    }
    Ok(())
}

/// `HSETNX`.
pub(super) fn set_new(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    let is_new =
        space.edit(args[1], Hash, |it| !it.contains(args[2]) && it.put(args[2], args[3]))?;
    reply.integer(is_new.into());
    Ok(())
}

/// `HGET` and `HMGET`.
pub(super) fn get(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    let hash = space.look_up_collection(args[1], Hash)?;
    if args[0] == b"HMGET" {
        reply.array(args.len() - 2);
    }
    args[2..].iter().try_for_each(|field| {
        reply.maybe_bulk(hash.get(field));
        reply.check()
    })
}

/// `HSTRLEN`.
pub(super) fn value_length(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    reply.count(space.look_up_collection(args[1], Hash)?.get(args[2]).map_or(0, <[u8]>::len));
    Ok(())
}

/// `HGETALL`, `HKEYS` and `HVALS`.
pub(super) fn all(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    let hash = space.look_up_collection(args[1], Hash)?;
    match args[0] {
        b"HGETALL" => reply.map(hash.len()),
        _ => reply.array(hash.len()),
    }
    hash.iter().try_for_each(|field| match args[0] {
        b"HKEYS" => reply.element(field.name),
        b"HVALS" => reply.element(field.value),
        _ => elements::pair(reply, Hash, field),
    })
}

/// `HINCRBY`.
pub(super) fn increment(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    let by = integer(args[3])?;
    space.edit(args[1], Hash, |hash| {
        let held = hash.get(args[2]).map_or(Some(0), number::integer);
        let held = held.ok_or(fixed("ERR hash value is not an integer"))?;
        let sum = held.checked_add(by).ok_or(fixed("ERR increment or decrement would overflow"))?;
        hash.put(args[2], sum.to_string().as_bytes());
        reply.integer(sum);
        Ok(())
    })?
}

/// `HINCRBYFLOAT`: see [`Decimal`].
pub(super) fn increment_decimal(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    const INFINITE: Failure = fixed("ERR increment would produce NaN or Infinity");
    if number::is_infinite(args[3]) {
        return Err(fixed("ERR value is NaN or Infinity"));
    }
    let by = Decimal::read(args[3]).ok_or(NOT_A_FLOAT)?;
    space.edit(args[1], Hash, |hash| {
        let held = hash.get(args[2]).unwrap_or(b"0");
        if number::is_infinite(held) {
            return Err(INFINITE);
        }
        let held = Decimal::read(held).ok_or(fixed("ERR hash value is not a float"))?;
        let sum = held.plus(by).ok_or(INFINITE)?.text();
        hash.put(args[2], sum.as_bytes());
        reply.bulk(sum.as_bytes());
        Ok(())
    })?
}
