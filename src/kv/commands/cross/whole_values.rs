//! A whole value on its way from one slot to another, with its lifetime, in a call that the primary slot runs.
//!
//! Groups have clocks of their own. Where those agree a key keeps its date of expiry to the millisecond, as in Redis.
//! Where they do not, it keeps the time that it has left. So do the fields of a hash.

use sunstar_base::decimal::Decimal;
use sunstar_base::scope::database_of;
use sunstar_commands::Id;
use sunstar_rdb::payload;

use super::replies::{bulk_in, number_in};
use super::requests::ask;
use super::scratch_tables::check_syntax;
use crate::calls::arguments::is;
use crate::calls::failure::{Failure, fixed};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome};

/// A later date might overflow in the time of another slot, and so lie in the past.
const LAST_DATE: i64 = i64::MAX - (1 << 48);

/// Two slots are asked at different moments. So their clocks seem to differ by up to `TRANSIT_MS`, and by one millisecond
/// more per `BYTES_PER_MS` of the value.
const TRANSIT_MS: i64 = 1_000;
const BYTES_PER_MS: usize = 4 << 10;

/// Whatever the cause, a key loses no more than its lifetime divided by this.
const LOST_PART: i64 = 32;

pub(super) struct Value {
    /// The value as `DUMP` returns it.
    payload: Vec<u8>,
    /// The date at which the value expires, or 0.
    date: i64,
    /// The milliseconds that the value has left, if it expires and the rules carry lifetimes.
    lifetime: Option<i64>,
    /// The date in the value's former slot, if it has fields that expire.
    sent_at: Option<i64>,
}

/// `RENAME`, `RENAMENX` and `COPY`.
pub(super) fn copy(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (from, to, moves) = (args[1], args[2], args.id() != Id::COPY);
    let (mut replaces, mut database) = (args.id() == Id::RENAME, space.scope.database);
    if !moves {
        check_syntax(space, args)?;
        let mut options = args[3..].iter();
        while let Some(option) = options.next() {
            match options.clone().next().filter(|_| is(option, "DB")) {
                Some(number) => database = database_of(number).map_err(fixed)?,
                None => replaces |= is(option, "REPLACE"),
            }
        }
    }
    let is_taken = !replaces
        && space
            .in_database(database, |space| ask(space, &[b"EXISTS", to]))?
            .is_some_and(|it| number_in(&it) > 0);
    let Some(value) = fetch(space, from)? else { return Ok(()) };
    let copies = value.is_some() && !is_taken;
    match value {
        None if moves => return Err(fixed("ERR no such key")),
        Some(value) if copies => {
            space.in_database(database, |space| store(space, to, Some(&value)))?;
            if moves {
                ask(space, &[b"DEL", from])?;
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

/// The value of a key. The outer `None`: its slot has not replied yet.
#[expect(clippy::option_option, reason = "a guess, a key that is not there, or a value")]
pub(super) fn fetch(
    space: &mut Keyspace<'_>,
    key: &[u8],
) -> Result<Option<Option<Value>>, Failure> {
    let response = ask(space, &[b"DUMP", key])?.zip(ask(space, &[b"PEXPIRETIME", key])?);
    let lifetime = if space.rules().moves_lifetimes() { lifetime_of(space, key)? } else { None };
    let has_deadlines =
        response.as_ref().and_then(|it| bulk_in(&it.0)).is_some_and(payload::has_deadlines);
    let sent_at = if has_deadlines { date_at(space, key)? } else { None };
    Ok(response.map(|(dumped, date)| {
        let date = number_in(&date).clamp(0, LAST_DATE);
        let lifetime = lifetime.filter(|&it| it > 0 && date < LAST_DATE);
        Some(Value { payload: bulk_in(&dumped)?.to_vec(), date, lifetime, sent_at })
    }))
}

/// Sets a key to a value, or removes it.
pub(super) fn store(space: &mut Keyspace<'_>, key: &[u8], value: Option<&Value>) -> Outcome {
    let Some(Value { payload, date, lifetime, sent_at }) = value else {
        return ask(space, &[b"DEL", key]).map(drop);
    };
    let postponed =
        sent_at.map(|sent_at| postponed(space, key, payload, sent_at)).transpose()?.flatten();
    let payload = postponed.as_ref().unwrap_or(payload);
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

/// The payload with its fields' deadlines by the clock of this key's slot, unless the two clocks agree.
fn postponed(
    space: &mut Keyspace<'_>,
    key: &[u8],
    bytes: &[u8],
    sent_at: i64,
) -> Result<Option<Vec<u8>>, Failure> {
    let Some(date) = date_at(space, key)?.filter(|&date| date != sent_at) else { return Ok(None) };
    space.check_working_memory(4 * bytes.len())?;
    let Ok(sunstar_rdb::Value::Collection(mut hash)) = payload::read(bytes) else {
        return Ok(None);
    };
    hash.postpone(date.saturating_sub(sent_at));
    Ok(Some(payload::of_collection(&hash)))
}

fn date_at(space: &mut Keyspace<'_>, key: &[u8]) -> Result<Option<i64>, Failure> {
    Ok(ask(space, &[b"CLOCK", key])?.as_deref().map(number_in))
}
