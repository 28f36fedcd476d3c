//! The types of values, and the layout of each of their encodings.

use std::fmt;
use std::io::BufRead;

use crate::collection::{self, Collection};
use crate::input::Input;
use crate::{Error, VALKEY_VERSION, code, expiring_hash, has_redis_8_types, stream};
use LayoutField::{FixedLengthBytes, Lengths, Repeated, Text};

/// A key's decoded value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A string, which includes counters and bitmaps.
    String(Vec<u8>),
    /// A hash, list, set, sorted set or stream.
    Collection(Collection),
    /// A small collection that was not decoded, as a payload for `RESTORE`. See [`Decoding`](crate::Decoding).
    Dump(Vec<u8>),
    /// The value was skipped because it, or one of its elements, exceeds the size limit.
    TooLarge,
    /// The value was skipped because its type is not supported.
    Unsupported(TypeName),
}

/// The name of a type, such as `array`, or a module's `TYPE`, such as `ReJSON-RL`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeName(pub String);

impl fmt::Display for TypeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One field in the byte layout of an RDB value. Knowing the layout lets a reader skip the value without decoding.
#[derive(Clone, Copy)]
pub(crate) enum LayoutField {
    /// The given number of raw bytes.
    FixedLengthBytes(u64),
    /// The given number of length-encoded integers.
    Lengths(u8),
    /// A string, which may hold a packed collection.
    Text,
    /// A count, followed by that many repetitions of the given fields.
    Repeated(&'static [Self]),
}

const EXPIRING_HASH_TYPE_NAME: &str = "hash with expiring fields";
const MODULE_TYPE_CODE: u8 = 7;
const EXPIRY_LAYOUT: LayoutField = FixedLengthBytes(8);
const EXPIRING_FIELDS_LAYOUT: LayoutField = Repeated(&[Lengths(1), Text, Text]);

pub(crate) fn read_value(
    input: &mut Input<impl BufRead>,
    code: u8,
    version: u16,
    size_max: usize,
) -> Result<Value, Error> {
    if let Some(kind) = collection::collection_type(code) {
        return collection::read_collection(input, code, kind, size_max);
    }
    match code {
        code::TYPE_STRING => Ok(input.read_string()?.map_or(Value::TooLarge, Value::String)),
        22..=25 if input.rules.has_expiring_fields() => {
            expiring_hash::read_expiring_hash(input, code, version, size_max)
        }
        15 | 19 | 21 => stream::read_stream(input, code, size_max),
        26 | 27 if has_redis_8_types(version) => stream::read_stream(input, code, size_max),
        code::TYPE_ARRAY if has_redis_8_types(version) => skip_array(input),
        code::OP_KEY_METADATA if has_redis_8_types(version) => skip_key_metadata(input),
        MODULE_TYPE_CODE => skip_module(input).map(Value::Unsupported),
        _ => {
            let (name, fields) =
                skipped_type_layout(code, version).ok_or(Error::UnknownType(code))?;
            skip_fields(input, fields)?;
            Ok(Value::Unsupported(TypeName(name.to_owned())))
        }
    }
}

/// Returns the name and field layout needed to skip an RDB type that cluster versions before 5 do not load. Type 6
/// (module values from Redis 4 release candidates) cannot be skipped: only its module knows its length.
fn skipped_type_layout(code: u8, version: u16) -> Option<(&'static str, &'static [LayoutField])> {
    Some(match code {
        22 if version >= VALKEY_VERSION => {
            (EXPIRING_HASH_TYPE_NAME, &[Repeated(&[Text, Text, EXPIRY_LAYOUT])])
        }
        _ if version >= VALKEY_VERSION => return None,
        22 => (EXPIRING_HASH_TYPE_NAME, &[EXPIRING_FIELDS_LAYOUT]),
        23 => (EXPIRING_HASH_TYPE_NAME, &[Text]),
        24 => (EXPIRING_HASH_TYPE_NAME, &[EXPIRY_LAYOUT, EXPIRING_FIELDS_LAYOUT]),
        25 => (EXPIRING_HASH_TYPE_NAME, &[EXPIRY_LAYOUT, Text]),
        _ => return None,
    })
}

/// Skips `fields`. Every field takes at least a byte, so a corrupt count fails at the end of the input.
pub(crate) fn skip_fields(
    input: &mut Input<impl BufRead>,
    fields: &[LayoutField],
) -> Result<(), Error> {
    fields.iter().try_for_each(|field| match *field {
        FixedLengthBytes(count) => input.skip(count),
        Lengths(count) => (0..count).try_for_each(|_| input.read_len().map(drop)),
        Text => input.skip_string(),
        Repeated(fields) => (0..input.read_len()?).try_for_each(|_| skip_fields(input, fields)),
    })
}

/// Skips a Redis 8.8 array: a count, an optional cursor, and each element's index, tag and value.
fn skip_array(input: &mut Input<impl BufRead>) -> Result<Value, Error> {
    let count = input.read_len()?;
    skip_fields(input, &[Repeated(&[Lengths(1)])])?;
    for _ in 0..count {
        let field = match [input.read_len()?, input.read_len()?] {
            [_, 0 | 3] => Text,
            [_, 1 | 2] => FixedLengthBytes(8),
            _ => return Err(Error::Invalid("element of an array")),
        };
        skip_fields(input, &[field])?;
    }
    Ok(Value::Unsupported(TypeName("array".to_owned())))
}

/// Skips the module metadata of the next key, and returns the `Unsupported` value to report for that key.
pub(crate) fn skip_key_metadata(input: &mut Input<impl BufRead>) -> Result<Value, Error> {
    for _ in 0..input.read_len()? {
        input.skip(4)?;
        skip_module_fields(input)?;
    }
    Ok(Value::Unsupported(TypeName("key with a module's metadata".to_owned())))
}

/// Skips a module's data: its ID (nine 6-bit letters and a 10-bit version) and tagged fields. Returns the type name.
pub(crate) fn skip_module(input: &mut Input<impl BufRead>) -> Result<TypeName, Error> {
    const ID_ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let id = input.read_len()?;
    let name = (0..9).map(|at| char::from(ID_ALPHABET[(id >> (58 - 6 * at) & 63) as usize]));
    skip_module_fields(input).map(|()| TypeName(name.collect()))
}

fn skip_module_fields(input: &mut Input<impl BufRead>) -> Result<(), Error> {
    loop {
        let field = match input.read_len()? {
            0 => return Ok(()),
            1 | 2 => Lengths(1),
            3 => FixedLengthBytes(4),
            4 => FixedLengthBytes(8),
            5 => Text,
            _ => return Err(Error::Invalid("field of a module")),
        };
        skip_fields(input, &[field])?;
    }
}
