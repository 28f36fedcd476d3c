//! A whole value on its way from one slot to another, with its lifetime.
//!
//! Groups have clocks of their own. Where those agree a key keeps its date of expiry to the millisecond, as in Redis.
//! Where they do not, it keeps the time that it has left.

use sunstar_base::decimal::Decimal;

use super::replies::{bulk_in, number_in};
use super::requests::ask;
use crate::calls::Outcome;
use crate::calls::failure::Failure;
use crate::calls::keyspace::Keyspace;

/// A later date might overflow in the time of another slot, and so lie in the past.
const LAST_DATE: i64 = i64::MAX - (1 << 48);

/// Two slots are asked at different moments. So their clocks seem to differ by up to so many milliseconds, and by one more
/// for each so many bytes that travel.
const TRANSIT_MS: i64 = 1_000;
const BYTES_PER_MS: usize = 4 << 10;

/// Whatever the cause, a key loses no more than this part of its lifetime.
const LOST_PART: i64 = 32;

pub(super) struct Value {
    /// Of `DUMP`.
    payload: Vec<u8>,
    /// When it expires, or 0.
    date: i64,
    /// The milliseconds that it has left, if it expires and the rules carry them.
    lifetime: Option<i64>,
}

/// What a key holds, unless that has to be guessed.
#[expect(clippy::option_option, reason = "a guess, a key that is not there, or a value")]
pub(super) fn fetch(
    space: &mut Keyspace<'_>,
    key: &[u8],
) -> Result<Option<Option<Value>>, Failure> {
    let told = ask(space, &[b"DUMP", key])?.zip(ask(space, &[b"PEXPIRETIME", key])?);
    let lifetime = if space.rules().moves_lifetimes() { lifetime_of(space, key)? } else { None };
    Ok(told.map(|(dumped, date)| {
        let date = number_in(&date).clamp(0, LAST_DATE);
        let lifetime = lifetime.filter(|&it| it > 0 && date < LAST_DATE);
        Some(Value { payload: bulk_in(&dumped)?.to_vec(), date, lifetime })
    }))
}

/// Sets a key to a value, or removes it.
pub(super) fn store(space: &mut Keyspace<'_>, key: &[u8], value: Option<&Value>) -> Outcome {
    let Some(Value { payload, date, lifetime }) = value else {
        return ask(space, &[b"DEL", key]).map(drop);
    };
    ask(space, &[b"RESTORE", key, Decimal::new(*date).as_slice(), payload, b"REPLACE", b"ABSTTL"])?;
    let Some(wanted) = *lifetime else { return Ok(()) };
    let transit =
        TRANSIT_MS + i64::try_from(payload.len() / BYTES_PER_MS).expect("it is in memory");
    let (right, text) =
        (wanted - transit.min(wanted / LOST_PART)..=wanted + transit, Decimal::new(wanted));
    match lifetime_of(space, key)? {
        Some(..0) => ask(space, &[b"RESTORE", key, text.as_slice(), payload, b"REPLACE"]).map(drop),
        Some(found) if !right.contains(&found) => {
            ask(space, &[b"PEXPIRE", key, text.as_slice()]).map(drop)
        }
        _ => Ok(()),
    }
}

fn lifetime_of(space: &mut Keyspace<'_>, key: &[u8]) -> Result<Option<i64>, Failure> {
    Ok(ask(space, &[b"PTTL", key])?.as_deref().map(number_in))
}
