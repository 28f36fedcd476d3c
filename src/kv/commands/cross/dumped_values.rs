//! Copies a value and its TTL to a key in another slot, as part of a cross-group transaction.
//!
//! Each group has its own clock. If the clocks agree, a key or hash field keeps its exact expiry time, as in Redis.
//! Otherwise it keeps its remaining TTL.

use sunstar_base::decimal::Decimal;
use sunstar_base::scope::database_of;
use sunstar_commands::Id;
use sunstar_rdb::payload;

use super::requests::{fetch_integer, run_step};
use super::scratch_tables::check_syntax;
use crate::calls::arguments::arg_eq;
use crate::calls::failure::static_error;
use crate::calls::reply_parsing::{parse_bulk, parse_int};
use crate::calls::{Args, Keyspace, Outcome, Reply};

/// The largest expiry time copied between slots. Slots' clocks differ, and converting a larger one could overflow.
const EXPIRY_MS_MAX: i64 = i64::MAX - (1 << 48);

/// How far the clocks of a copy's source and destination may seem to differ, as they are read at different moments:
/// `CLOCK_TOLERANCE_MS`, plus one millisecond for every `TRANSFER_BYTES_PER_MS` bytes of the value.
const CLOCK_TOLERANCE_MS: i64 = 1_000;
const TRANSFER_BYTES_PER_MS: usize = 4 << 10;

/// Clock differences between groups may shorten a moved key's TTL by at most 1/N, where N is this value.
const TOLERATED_TTL_LOSS_DIVISOR: i64 = 32;

pub(super) struct DumpedValue {
    /// The value as `DUMP` returns it.
    payload: Vec<u8>,
    /// The value's expiry in Unix milliseconds, or 0.
    expires_at: i64,
    /// The remaining TTL in milliseconds, if the value has one and the cluster version transfers TTLs.
    ttl_ms: Option<i64>,
    /// The source slot's wall-clock time, if the value has fields that expire.
    sent_at: Option<i64>,
}

/// Handles `RENAME`, `RENAMENX` and `COPY`.
pub(super) fn copy_or_rename(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (from, to, moves) = (args[1], args[2], args.id() != Id::COPY);
    let (mut replaces, mut database) = (args.id() == Id::RENAME, space.scope.database);
    if !moves {
        check_syntax(space, args)?;
        let mut options = args[3..].iter();
        while let Some(option) = options.next() {
            match options.clone().next().filter(|_| arg_eq(option, "DB")) {
                Some(number) => database = database_of(number).map_err(static_error)?,
                None => replaces |= arg_eq(option, "REPLACE"),
            }
        }
    }
    let is_taken = !replaces
        && space
            .in_database(database, |space| fetch_integer(space, &[b"EXISTS", to]))?
            .is_some_and(|count| count > 0);
    let Some(value) = fetch_dump(space, from)? else { return Ok(()) };
    let copies = value.is_some() && !is_taken;
    match value {
        None if moves => return Err(static_error("ERR no such key")),
        Some(value) if copies => {
            space.in_database(database, |space| store_dumped_value(space, to, Some(&value)))?;
            if moves {
                run_step(space, &[b"DEL", from])?;
            }
        }
        _ => {}
    }
    if args.id() == Id::RENAME {
        reply.ok();
    } else {
        reply.integer(copies.into());
    }
    Ok(())
}

/// Fetches a key's `DUMP` payload and expiry. The outer `None` means that the key's slot has not replied yet.
#[expect(clippy::option_option, reason = "a guess, a key that is not there, or a value")]
pub(super) fn fetch_dump(
    space: &mut Keyspace<'_>,
    key: &[u8],
) -> Outcome<Option<Option<DumpedValue>>> {
    let response = run_step(space, &[b"DUMP", key])?.zip(run_step(space, &[b"PEXPIRETIME", key])?);
    let ttl_ms =
        if space.rules().moves_lifetimes() { fetch_integer(space, &[b"PTTL", key])? } else { None };
    let has_deadlines = response
        .as_ref()
        .and_then(|it| parse_bulk(&it.0))
        .is_some_and(payload::dump_has_field_ttls);
    let sent_at = if has_deadlines { fetch_integer(space, &[b"CLOCK", key])? } else { None };
    Ok(response.map(|(dumped, expires_at)| {
        let expires_at = parse_int(&expires_at).clamp(0, EXPIRY_MS_MAX);
        let ttl_ms = ttl_ms.filter(|&it| it > 0 && expires_at < EXPIRY_MS_MAX);
        Some(DumpedValue { payload: parse_bulk(&dumped)?.to_vec(), expires_at, ttl_ms, sent_at })
    }))
}

pub(super) fn store_dumped_value(
    space: &mut Keyspace<'_>,
    key: &[u8],
    value: Option<&DumpedValue>,
) -> Outcome {
    let Some(DumpedValue { payload, expires_at, ttl_ms, sent_at }) = value else {
        return run_step(space, &[b"DEL", key]).map(drop);
    };
    let shifted = sent_at.map(|sent_at| shift_field_expiries(space, key, payload, sent_at));
    let postponed = shifted.transpose()?.flatten();
    let payload = postponed.as_ref().unwrap_or(payload);
    let expiry = Decimal::new(*expires_at);
    run_step(space, &[b"RESTORE", key, expiry.as_slice(), payload, b"REPLACE", b"ABSTTL"])?;
    let Some(wanted) = *ttl_ms else { return Ok(()) };
    let tolerance_ms = CLOCK_TOLERANCE_MS
        + i64::try_from(payload.len() / TRANSFER_BYTES_PER_MS).expect("it is in memory");
    let right =
        wanted - tolerance_ms.min(wanted / TOLERATED_TTL_LOSS_DIVISOR)..=wanted + tolerance_ms;
    let text = Decimal::new(wanted);
    match fetch_integer(space, &[b"PTTL", key])? {
        Some(..0) => {
            run_step(space, &[b"RESTORE", key, text.as_slice(), payload, b"REPLACE"]).map(drop)
        }
        Some(found) if !right.contains(&found) => {
            run_step(space, &[b"PEXPIRE", key, text.as_slice()]).map(drop)
        }
        _ => Ok(()),
    }
}

/// Shifts the field expiry times in a hash's `DUMP` payload from the source slot's clock to that of `key`'s slot.
/// Returns `None` if the clocks agree.
fn shift_field_expiries(
    space: &mut Keyspace<'_>,
    key: &[u8],
    bytes: &[u8],
    sent_at: i64,
) -> Outcome<Option<Vec<u8>>> {
    let Some(unix_ms) =
        fetch_integer(space, &[b"CLOCK", key])?.filter(|&unix_ms| unix_ms != sent_at)
    else {
        return Ok(None);
    };
    space.check_working_memory(4 * bytes.len())?;
    let Ok(sunstar_rdb::Value::Collection(mut hash)) = payload::read_dump(bytes) else {
        return Ok(None);
    };
    hash.shift_expiries(unix_ms.saturating_sub(sent_at));
    Ok(Some(payload::dump_collection(&hash)))
}
