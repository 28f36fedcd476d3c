//! The types of values, and the layout of each of their encodings.

use std::fmt;
use std::io::Read;

use crate::collection::{self, Collection};
use crate::input::Input;
use crate::{Error, VALKEY_VERSION, code, fields, is_redis_8, stream};
use Field::{Bytes, Lengths, Repeated, Text};

/// What a key holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A string, which includes counters and bitmaps.
    String(Vec<u8>),
    /// A hash, list, set, sorted set or stream.
    Collection(Collection),
    /// A string or an element above the limit for values. It was skipped.
    TooLarge,
    /// A type that is not decoded. It was skipped.
    Unsupported(Kind),
}

/// The name of a type, such as `array`, or a module's `TYPE`, such as `ReJSON-RL`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind(pub String);

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A part of an encoding.
#[derive(Clone, Copy)]
pub(crate) enum Field {
    /// So many raw bytes.
    Bytes(u64),
    /// So many numbers, each encoded as a length.
    Lengths(u8),
    /// A string, which may hold a packed collection.
    Text,
    /// A count, and so many times these fields.
    Repeated(&'static [Self]),
}

const EXPIRING_HASH: &str = "hash with expiring fields";
const MODULE: u8 = 7;
const DATE: Field = Bytes(8);
const EXPIRING_FIELDS: Field = Repeated(&[Lengths(1), Text, Text]);

/// Reads a value whose type has this code in this version of the format.
pub(crate) fn read(
    input: &mut Input<impl Read>,
    code: u8,
    version: u16,
    size_max: usize,
) -> Result<Value, Error> {
    if let Some(kind) = collection::type_of(code) {
        return collection::read(input, code, kind, size_max);
    }
    match code {
        code::STRING => Ok(input.string()?.map_or(Value::TooLarge, Value::String)),
        22..=25 if input.rules.has_expiring_fields() => {
            fields::read(input, code, version, size_max)
        }
        15 | 19 | 21 => stream::read(input, code, size_max),
        26 | 27 if is_redis_8(version) => stream::read(input, code, size_max),
        code::ARRAY if is_redis_8(version) => skip_array(input),
        code::KEY_METADATA if is_redis_8(version) => with_metadata(input),
        MODULE => skip_module(input).map(Value::Unsupported),
        _ => {
            let (name, fields) = layout(code, version).ok_or(Error::UnknownType(code))?;
            skip(input, fields)?;
            Ok(Value::Unsupported(Kind(name.to_owned())))
        }
    }
}

/// What cluster versions before 5 skip. Type 6 is absent: only the module that wrote such a value, in a release candidate of Redis 4, knows its length.
fn layout(code: u8, version: u16) -> Option<(&'static str, &'static [Field])> {
    Some(match code {
        22 if version >= VALKEY_VERSION => (EXPIRING_HASH, &[Repeated(&[Text, Text, DATE])]),
        _ if version >= VALKEY_VERSION => return None,
        22 => (EXPIRING_HASH, &[EXPIRING_FIELDS]),
        23 => (EXPIRING_HASH, &[Text]),
        24 => (EXPIRING_HASH, &[DATE, EXPIRING_FIELDS]),
        25 => (EXPIRING_HASH, &[DATE, Text]),
        _ => return None,
    })
}

/// Every field takes at least a byte, so a damaged count ends with the input.
pub(crate) fn skip(input: &mut Input<impl Read>, fields: &[Field]) -> Result<(), Error> {
    fields.iter().try_for_each(|field| match *field {
        Bytes(count) => input.skip(count),
        Lengths(count) => (0..count).try_for_each(|_| input.length().map(drop)),
        Text => input.skip_string(),
        Repeated(fields) => (0..input.length()?).try_for_each(|_| skip(input, fields)),
    })
}

/// An array of Redis 8.8: a count, an optional cursor, and each element's index, tag and value.
fn skip_array(input: &mut Input<impl Read>) -> Result<Value, Error> {
    let count = input.length()?;
    skip(input, &[Repeated(&[Lengths(1)])])?;
    for _ in 0..count {
        let field = match [input.length()?, input.length()?] {
            [_, 0 | 3] => Text,
            [_, 1 | 2] => Bytes(8),
            _ => return Err(Error::Invalid("element of an array")),
        };
        skip(input, &[field])?;
    }
    Ok(Value::Unsupported(Kind("array".to_owned())))
}

/// Skips what modules have attached to the key that follows, and returns what that key then counts as.
pub(crate) fn with_metadata(input: &mut Input<impl Read>) -> Result<Value, Error> {
    for _ in 0..input.length()? {
        input.skip(4)?;
        skip_module_fields(input)?;
    }
    Ok(Value::Unsupported(Kind("key with a module's metadata".to_owned())))
}

/// Skips what a module saved: its ID, which is nine 6-bit letters and a 10-bit version, and tagged fields.
pub(crate) fn skip_module(input: &mut Input<impl Read>) -> Result<Kind, Error> {
    const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let id = input.length()?;
    let name = (0..9).map(|at| char::from(LETTERS[(id >> (58 - 6 * at) & 63) as usize]));
    skip_module_fields(input).map(|()| Kind(name.collect()))
}

fn skip_module_fields(input: &mut Input<impl Read>) -> Result<(), Error> {
    loop {
        let field = match input.length()? {
            0 => return Ok(()),
            1 | 2 => Lengths(1),
            3 => Bytes(4),
            4 => Bytes(8),
            5 => Text,
            _ => return Err(Error::Invalid("field of a module")),
        };
        skip(input, &[field])?;
    }
}
