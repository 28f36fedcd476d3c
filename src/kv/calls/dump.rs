//! `DUMP` and `RESTORE`: values in Redis' serialization.

use sunstar_rdb::{Error, Value, payload};

use super::failure::{Failure, NOT_AN_INTEGER, SYNTAX, fixed, worded};
use super::keyspace::Keyspace;
use super::lifetimes::Until;
use super::number;
use super::reply::Reply;

pub(super) fn dump(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    reply.maybe_bulk(space.look_up_value(args[1]).map(payload::of_string).as_deref());
    Ok(())
}

/// `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]`, checked in Redis' order.
pub(super) fn restore(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    let (key, options) = (args[1], Options::read(&args[4..])?);
    if !options.replaces && space.has(key) {
        return Err(fixed("BUSYKEY Target key name already exists."));
    }
    let ttl = number::integer(args[2]).ok_or(NOT_AN_INTEGER)?;
    if ttl < 0 {
        return Err(fixed("ERR Invalid TTL value, must be >= 0"));
    }
    let value = string_in(args[3])?;
    if ttl == 0 {
        space.put(key, &value, 0);
    } else {
        // Redis keeps a key for ever if the sum overflows.
        let expiry = options.until.moment(ttl, space).unwrap_or(i64::MAX).max(0).cast_unsigned();
        if expiry > space.now_ms() {
            space.put(key, &value, expiry);
        } else {
            space.remove(key);
        }
    }
    reply.ok();
    Ok(())
}

fn string_in(bytes: &[u8]) -> Result<Vec<u8>, Failure> {
    match payload::read(bytes) {
        Ok(Value::String(value)) => Ok(value),
        Ok(Value::TooLarge) => Err(Failure::TooLarge),
        Ok(Value::Unsupported(kind)) => {
            Err(worded(format!("ERR the type {kind} is not supported")))
        }
        Err(Error::Checksum | Error::Version(_)) => {
            Err(fixed("ERR DUMP payload version or checksum are wrong"))
        }
        Err(_) => Err(fixed("ERR Bad data format")),
    }
}

struct Options {
    replaces: bool,
    until: Until,
}

impl Options {
    /// `IDLETIME` and `FREQ` are checked and have no effect, since nothing is evicted.
    fn read(words: &[&[u8]]) -> Result<Self, Failure> {
        let mut options = Self { replaces: false, until: Until::InMillis };
        let (mut has_idle_time, mut has_frequency, mut words) = (false, false, words.iter());
        while let Some(word) = words.next() {
            let mut number = || number::integer(words.next().ok_or(SYNTAX)?).ok_or(NOT_AN_INTEGER);
            match &word.to_ascii_uppercase()[..] {
                b"REPLACE" => options.replaces = true,
                b"ABSTTL" => options.until = Until::AtMillis,
                b"IDLETIME" if !has_frequency => match number()? {
                    0.. => has_idle_time = true,
                    _ => return Err(fixed("ERR Invalid IDLETIME value, must be >= 0")),
                },
                b"FREQ" if !has_idle_time => match number()? {
                    0..=255 => has_frequency = true,
                    _ => return Err(fixed("ERR Invalid FREQ value, must be >= 0 and <= 255")),
                },
                _ => return Err(SYNTAX),
            }
        }
        Ok(options)
    }
}
