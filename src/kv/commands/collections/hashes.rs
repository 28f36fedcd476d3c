//! Hashes.

use sunstar_commands::{HashCommand, Id};
use sunstar_store::collection::Kind::Hash;

use super::{elements, fields};
use crate::calls::arguments::integer;
use crate::calls::failure::{Failure, NOT_A_FLOAT, fixed, wrong_arity};
use crate::calls::keyspace::Keyspace;
use crate::calls::number::{self, Decimal};
use crate::calls::reply::Reply;
use crate::calls::{Args, Handler, Outcome};

pub(crate) const fn handler(id: HashCommand) -> Handler {
    match id {
        HashCommand::HDEL => elements::remove,
        HashCommand::HEXISTS => elements::contains,
        HashCommand::HEXPIRE
        | HashCommand::HEXPIREAT
        | HashCommand::HPEXPIRE
        | HashCommand::HPEXPIREAT => fields::expire,
        HashCommand::HEXPIRETIME
        | HashCommand::HPEXPIRETIME
        | HashCommand::HPTTL
        | HashCommand::HTTL => fields::remaining,
        HashCommand::HGET | HashCommand::HMGET => get,
        HashCommand::HGETALL | HashCommand::HKEYS | HashCommand::HVALS => all,
        HashCommand::HGETDEL => take,
        HashCommand::HGETEX => fields::get,
        HashCommand::HINCRBY => increment,
        HashCommand::HINCRBYFLOAT => increment_decimal,
        HashCommand::HLEN => elements::length,
        HashCommand::HMSET | HashCommand::HSET => set,
        HashCommand::HPERSIST => fields::persist,
        HashCommand::HRANDFIELD => elements::random,
        HashCommand::HSCAN => elements::scan,
        HashCommand::HSETEX => fields::set,
        HashCommand::HSETNX => set_new,
        HashCommand::HSTRLEN => value_length,
    }
}

/// `HSET` and `HMSET`.
fn set(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (pairs, []) = args[2..].as_chunks() else { return Err(wrong_arity(args[0])) };
    let added = space.edit(args[1], Hash, |hash| {
        pairs.iter().filter(|[field, value]| hash.put(field, value)).count()
    })?;
    match args.id() {
        Id::HSET => reply.count(added),
        _ => reply.ok(),
    }
    Ok(())
}

/// `HSETNX`.
fn set_new(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let is_new =
        space.edit(args[1], Hash, |it| !it.contains(args[2]) && it.put(args[2], args[3]))?;
    reply.integer(is_new.into());
    Ok(())
}

/// `HGET` and `HMGET`.
fn get(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let hash = space.look_up_elements(args[1], Hash, &args[2..])?;
    if args.id() == Id::HMGET {
        reply.array(args.len() - 2);
    }
    args[2..].iter().try_for_each(|field| {
        reply.maybe_bulk(hash.get(field));
        reply.check()
    })
}

/// `HGETDEL key FIELDS numfields field…`. As in Redis, the key's type is checked before the arguments.
fn take(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.edit(args[1], Hash, |hash| {
        let fields = fields::fields_of(args.all)?;
        reply.array(fields.len());
        // A reply that grows too long is a limit, so the call is undone.
        fields.iter().try_for_each(|field| {
            reply.maybe_bulk(hash.get(field));
            hash.remove(field);
            reply.check()
        })
    })?
}

/// `HSTRLEN`.
fn value_length(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let hash = space.look_up_elements(args[1], Hash, &args[2..])?;
    reply.count(hash.get(args[2]).map_or(0, <[u8]>::len));
    Ok(())
}

/// `HGETALL`, `HKEYS` and `HVALS`.
fn all(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let hash = space.look_up_collection(args[1], Hash)?;
    match args.id() {
        Id::HGETALL => reply.map(hash.len()),
        _ => reply.array(hash.len()),
    }
    hash.iter().try_for_each(|field| match args.id() {
        Id::HKEYS => reply.element(field.name),
        Id::HVALS => reply.element(field.value),
        _ => elements::pair(reply, Hash, field),
    })
}

/// `HINCRBY`.
fn increment(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let by = integer(args[3])?;
    space.edit(args[1], Hash, |hash| {
        let held = hash.get(args[2]).map_or(Some(0), number::integer);
        let held = held.ok_or(fixed("ERR hash value is not an integer"))?;
        let sum = held.checked_add(by).ok_or(fixed("ERR increment or decrement would overflow"))?;
        hash.put_keeping(args[2], sum.to_string().as_bytes());
        reply.integer(sum);
        Ok(())
    })?
}

/// `HINCRBYFLOAT`: see [`Decimal`].
fn increment_decimal(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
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
        hash.put_keeping(args[2], sum.as_bytes());
        reply.bulk(sum.as_bytes());
        Ok(())
    })?
}
