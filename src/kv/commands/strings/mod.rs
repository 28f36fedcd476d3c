//! Commands on strings: whole values and ranges of them.

mod comparison;
mod increx;
mod lcs;
pub(super) mod mset;
mod numbers;
mod options;
mod store;

use sunstar_base::limits::CALL_REPLY_MAX;
use sunstar_commands::StringCommand;
use sunstar_store::slots::PREFETCH_BATCH;
use sunstar_store::string::StrRef;

use self::options::{Options, SetCondition};
use self::store::store_string;
use super::keys::expiry::{ExpiryFormat, parse_expiry};
use crate::calls::arguments::parse_int;
use crate::calls::failure::{static_error, static_limit_error};
use crate::calls::{Args, Handler, Keyspace, Outcome, Reply};

pub(super) const fn handler(id: StringCommand) -> Handler {
    match id {
        StringCommand::APPEND => append,
        StringCommand::DECR
        | StringCommand::DECRBY
        | StringCommand::INCR
        | StringCommand::INCRBY => numbers::increment,
        StringCommand::DELEX => comparison::delex,
        StringCommand::DELIFEQ => comparison::delifeq,
        StringCommand::DIGEST => comparison::digest,
        StringCommand::GET => get,
        StringCommand::GETDEL => getdel,
        StringCommand::GETEX => getex,
        StringCommand::GETRANGE | StringCommand::SUBSTR => getrange,
        StringCommand::GETSET => getset,
        StringCommand::INCRBYFLOAT => numbers::increment_decimal,
        StringCommand::INCREX => increx::increx,
        StringCommand::LCS => lcs::lcs,
        StringCommand::MGET => mget,
        StringCommand::MSET | StringCommand::MSETEX | StringCommand::MSETNX => mset::mset,
        StringCommand::PSETEX | StringCommand::SETEX => setex,
        StringCommand::SET => set,
        StringCommand::SETNX => setnx,
        StringCommand::SETRANGE => setrange,
        StringCommand::STRLEN => strlen,
    }
}

fn get(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.string_or_null(space.look_up_value(args[1])?);
    Ok(())
}

fn set(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (key, value) = (args[1], args[2]);
    let options = Options::parse(space, args, 3)?;
    let expiry = options.expiry(space, b"set")?;
    space.check_value_length(value.len())?;
    let refused = match options.condition {
        None => false,
        Some(SetCondition::Absent) => space.contains(key),
        Some(SetCondition::Present) => !space.contains(key),
        Some(SetCondition::ValueComparison(comparison)) => {
            !comparison.holds(space.string_value(key)?, options.comparison_operand)?
        }
    };
    if options.returns_old_value {
        reply.string_or_null(space.look_up_value(key)?);
    } else if refused {
        reply.null();
    } else {
        reply.ok();
    }
    if !refused {
        store_string(space, key, value, expiry, options.keep_ttl);
    }
    Ok(())
}

fn setnx(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.check_value_length(args[2].len())?;
    let exists = space.contains(args[1]);
    if !exists {
        space.put(args[1], args[2], 0);
    }
    reply.integer(i64::from(!exists));
    Ok(())
}

fn setex(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let expiry = parse_expiry(space, ExpiryFormat::for_command(args.id()), args[2], args[0])?;
    space.check_value_length(args[3].len())?;
    store_string(space, args[1], args[3], Some(expiry), false);
    reply.ok();
    Ok(())
}

fn getset(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.check_value_length(args[2].len())?;
    reply.string_or_null(space.look_up_value(args[1])?);
    space.put(args[1], args[2], 0);
    Ok(())
}

fn getdel(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.string_or_null(space.look_up_value(args[1])?);
    space.remove(args[1]);
    Ok(())
}

fn getex(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let options = Options::parse(space, args, 2)?;
    if space.has_redis_compatible_replies() && space.string_value(args[1])?.is_none() {
        // An absent key gives null, even if the expiry is invalid.
        reply.string_or_null(space.look_up_value(args[1])?);
        return Ok(());
    }
    let deadline = options.expiry(space, b"getex")?;
    reply.string_or_null(space.look_up_value(args[1])?);
    match deadline {
        Some(expiry) if expiry <= space.slot_ms() => {
            space.remove(args[1]);
        }
        Some(expiry) => space.set_expiry(args[1], expiry),
        None if options.persist && space.expiry(args[1]) != 0 => space.set_expiry(args[1], 0),
        None => {}
    }
    Ok(())
}

fn mget(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let bytes = args[1..].iter().map(|key| space.string_len(key).unwrap_or(0) + 16);
    let is_long = space.piece_owner.is_some();
    if !is_long && bytes.sum::<usize>() > CALL_REPLY_MAX {
        return Err(static_limit_error("ERR the values together exceed what one reply may hold"));
    }
    reply.array(args.len() - 1);
    for (at, key) in args[1..].iter().enumerate() {
        if at.is_multiple_of(PREFETCH_BATCH) {
            space.prefetch(args[1 + at..].iter().copied());
        }
        reply.string_or_null(space.look_up_value(key).unwrap_or(None));
        if is_long {
            reply.check_size()?;
        }
    }
    Ok(())
}

fn append(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let length = space.string_len(args[1])? + args[2].len();
    space.check_new_string_length(length)?;
    space.append(args[1], args[2]);
    reply.integer_usize(length);
    Ok(())
}

fn strlen(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.integer_usize(space.look_up_value(args[1])?.map_or(0, StrRef::len));
    Ok(())
}

fn getrange(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let start = parse_int(args[2])?;
    let end = parse_int(args[3])?;
    let value = space.look_up_value(args[1])?.unwrap_or_default();
    let range = resolve_range(start, end, value.len());
    reply.bulk_range(value, range.map_or(0..0, |(first, last)| first..last + 1));
    Ok(())
}

/// Resolves `start` and `end` to inclusive indexes into `length` items. Negative values count from the end. Returns
/// `None` if the range is empty.
pub(super) fn resolve_range(start: i64, end: i64, length: usize) -> Option<(usize, usize)> {
    if start < 0 && end < 0 && start > end { None } else { clamped_range(start, end, length) }
}

/// Like [`resolve_range`], but clamps both indexes before comparing them, so two indexes before the start select index 0.
pub(super) fn clamped_range(start: i64, end: i64, length: usize) -> Option<(usize, usize)> {
    let count = i64::try_from(length).expect("fits into memory");
    let from_end = |at: i64| if at < 0 { at.saturating_add(count).max(0) } else { at };
    let (first, last) = (from_end(start), from_end(end).min(count - 1));
    let range = (usize::try_from(first).ok()?, usize::try_from(last).ok()?);
    (range.0 <= range.1).then_some(range)
}

fn setrange(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let offset = parse_int(args[2])?;
    let offset = usize::try_from(offset).map_err(|_| static_error("ERR offset is out of range"))?;
    space.string_value(args[1])?;
    if !args[3].is_empty() {
        space.check_new_string_length(offset.saturating_add(args[3].len()))?;
        space.write_at(args[1], offset, args[3]);
    }
    reply.integer_usize(space.string_len(args[1])?);
    Ok(())
}
