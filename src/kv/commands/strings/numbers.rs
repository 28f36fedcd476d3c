//! The increment and decrement commands on numeric strings.

use sunstar_base::decimal;
use sunstar_commands::Id;
use sunstar_store::string::StrRef;

use crate::calls::failure::{NOT_A_FLOAT, NOT_AN_INTEGER, static_error};
use crate::calls::number::{self, Decimal};
use crate::calls::{Args, Keyspace, Outcome, Reply};

/// Handles `INCR`, `DECR`, `INCRBY` and `DECRBY`.
pub(super) fn increment(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let mut by = args.get(2).map_or(Some(1), |by| number::to_i64(by)).ok_or(NOT_AN_INTEGER)?;
    if matches!(args.id(), Id::DECR | Id::DECRBY) {
        by = by.checked_neg().ok_or(static_error("ERR decrement would overflow"))?;
    }
    let current =
        space.string_value(args[1])?.map_or(Some(0), |text| number::to_i64(text.as_short()?));
    let current = current.ok_or(NOT_AN_INTEGER)?;
    let overflow = static_error("ERR increment or decrement would overflow");
    let sum = current.checked_add(by).ok_or(overflow)?;
    space.put_keeping_ttl(args[1], decimal::Decimal::new(sum).as_slice());
    reply.integer(sum);
    Ok(())
}

/// Handles `INCRBYFLOAT`, using fixed-point [`Decimal`] arithmetic.
pub(super) fn increment_decimal(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    // `None` stands for an infinite number.
    let read = |text: &[u8]| match Decimal::parse(text) {
        None if !(space.has_redis_compatible_replies() && number::is_infinite(text)) => {
            Err(NOT_A_FLOAT)
        }
        number => Ok(number),
    };
    let current = space.string_value(args[1])?.map_or(Some(&b"0"[..]), StrRef::as_short);
    let current = read(current.ok_or(NOT_A_FLOAT)?)?;
    let by = read(args[2])?;
    let sum = current.zip(by).and_then(|(current, by)| current.checked_add(by));
    let sum = sum.ok_or(static_error("ERR increment would produce NaN or Infinity"))?.text();
    space.put_keeping_ttl(args[1], sum.as_bytes());
    reply.bulk(sum.as_bytes());
    Ok(())
}
