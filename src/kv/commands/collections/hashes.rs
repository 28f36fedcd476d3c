//! Hash commands.

use sunstar_base::decimal;
use sunstar_commands::{HashCommand, Id};
use sunstar_store::collection::Kind::Hash;

use super::{elements, fields};
use crate::calls::arguments::parse_int;
use crate::calls::failure::{Failure, NOT_A_FLOAT, static_error, wrong_arity};
use crate::calls::number::{self, Decimal};
use crate::calls::{Args, Handler, Keyspace, Outcome, Reply};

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
        | HashCommand::HTTL => fields::httl,
        HashCommand::HGET | HashCommand::HMGET => hget,
        HashCommand::HGETALL | HashCommand::HKEYS | HashCommand::HVALS => get_all,
        HashCommand::HGETDEL => hgetdel,
        HashCommand::HGETEX => fields::hgetex,
        HashCommand::HINCRBY => hincrby,
        HashCommand::HINCRBYFLOAT => hincrbyfloat,
        HashCommand::HLEN => elements::count_elements,
        HashCommand::HMSET | HashCommand::HSET => hset,
        HashCommand::HPERSIST => fields::hpersist,
        HashCommand::HRANDFIELD => elements::random_elements,
        HashCommand::HSCAN => elements::scan,
        HashCommand::HSETEX => fields::hsetex,
        HashCommand::HSETNX => hsetnx,
        HashCommand::HSTRLEN => hstrlen,
    }
}

/// Handles `HSET` and `HMSET`.
fn hset(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (pairs, []) = args[2..].as_chunks() else { return Err(wrong_arity(args[0])) };
    let added = space.modify_collection(args[1], Hash, |hash| {
        let added = pairs.iter().enumerate().filter(|&(at, [field, value])| {
            hash.prefetch_from(at, |at| Some((pairs.get(at)?[0], None)));
            hash.put(field, value)
        });
        added.count()
    })?;
    match args.id() {
        Id::HSET => reply.integer_usize(added),
        _ => reply.ok(),
    }
    Ok(())
}

fn hsetnx(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let is_new = space
        .modify_collection(args[1], Hash, |it| !it.contains(args[2]) && it.put(args[2], args[3]))?;
    reply.integer(is_new.into());
    Ok(())
}

/// Handles `HGET` and `HMGET`.
fn hget(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let hash = space.look_up_elements(args[1], Hash, &args[2..])?;
    if args.id() == Id::HMGET {
        reply.array(args.len() - 2);
    }
    args[2..].iter().try_for_each(|field| {
        reply.maybe_bulk(hash.get(field));
        reply.check_size()
    })
}

/// Handles `HGETDEL key FIELDS numfields field…`. As in Redis, the key's type is checked before the arguments.
fn hgetdel(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.modify_collection(args[1], Hash, |hash| {
        let fields = fields::parse_fields(args.all)?;
        reply.array(fields.len());
        // Fields can be removed while replying, because an oversized reply rolls back the whole command.
        fields.iter().try_for_each(|field| {
            reply.maybe_bulk(hash.get(field));
            hash.remove(field);
            reply.check_size()
        })
    })?
}

fn hstrlen(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let hash = space.look_up_elements(args[1], Hash, &args[2..])?;
    reply.integer_usize(hash.get(args[2]).map_or(0, <[u8]>::len));
    Ok(())
}

/// Handles `HGETALL`, `HKEYS` and `HVALS`.
fn get_all(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let hash = space.look_up_collection(args[1], Hash)?;
    match args.id() {
        Id::HGETALL => reply.map(hash.len()),
        _ => reply.array(hash.len()),
    }
    hash.iter().try_for_each(|field| match args.id() {
        Id::HKEYS => reply.bulk_within_size_limit(field.name),
        Id::HVALS => reply.bulk_within_size_limit(field.value),
        _ => elements::reply_pair(reply, Hash, field),
    })
}

fn hincrby(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let by = parse_int(args[3])?;
    space.modify_collection(args[1], Hash, |hash| {
        let current = hash.get(args[2]).map_or(Some(0), number::to_i64);
        let current = current.ok_or(static_error("ERR hash value is not an integer"))?;
        let overflow = static_error("ERR increment or decrement would overflow");
        let sum = current.checked_add(by).ok_or(overflow)?;
        hash.put_keep_ttl(args[2], decimal::Decimal::new(sum).as_slice());
        reply.integer(sum);
        Ok(())
    })?
}

/// Handles `HINCRBYFLOAT`, using fixed-point [`Decimal`] arithmetic.
fn hincrbyfloat(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    const NOT_FINITE_ERROR: Failure = static_error("ERR increment would produce NaN or Infinity");
    if number::is_infinite(args[3]) {
        return Err(static_error("ERR value is NaN or Infinity"));
    }
    let by = Decimal::parse(args[3]).ok_or(NOT_A_FLOAT)?;
    space.modify_collection(args[1], Hash, |hash| {
        let current = hash.get(args[2]).unwrap_or(b"0");
        if number::is_infinite(current) {
            return Err(NOT_FINITE_ERROR);
        }
        let current =
            Decimal::parse(current).ok_or(static_error("ERR hash value is not a float"))?;
        let sum = current.checked_add(by).ok_or(NOT_FINITE_ERROR)?.text();
        hash.put_keep_ttl(args[2], sum.as_bytes());
        reply.bulk(sum.as_bytes());
        Ok(())
    })?
}
