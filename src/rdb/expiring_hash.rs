//! Hashes whose fields expire. Redis 7.4 and Valkey 9 each have their own encodings, and neither reads the other's.
//!
//! | code | of | layout | no deadline |
//! |---|---|---|---|
//! | 22 | Valkey 9 | count, (field, value, date in 8 bytes)* | −1 |
//! | 24 | Redis 7.4 | earliest date in 8 bytes, count, (date − earliest + 1, field, value)* | 0 |
//! | 25 | Redis 7.4 | earliest date in 8 bytes, listpack of (field, value, date)* | 0 |
//! | 22, 23 | its release candidates | as 24 and 25 without the earliest date, and with whole dates | 0 |

use std::io::BufRead;

use sunstar_base::decimal;

use crate::collection::PACKED_BYTES_MAX;
use crate::input::Input;
use crate::output::{ByteSink, push_length_u64, push_string};
use crate::{Collection, Element, Error, Type, VALKEY_VERSION, Value};

pub(crate) const VALKEY_HASH_TYPE: u8 = 22;
pub(crate) const REDIS_HASH_TYPE: u8 = 24;

/// The latest field expiry time that Redis accepts, in milliseconds.
pub(crate) const EXPIRY_MS_MAX: u64 = (1 << 48) - 1;

const INVALID_HASH: Error = Error::Invalid("hash with expiring fields");

/// Reads a hash with a type code from 22 to 25. Returns `Value::TooLarge` if it exceeds `size_max` bytes.
pub(crate) fn read_expiring_hash(
    input: &mut Input<impl BufRead>,
    code: u8,
    version: u16,
    size_max: usize,
) -> Result<Value, Error> {
    let is_valkey = version >= VALKEY_VERSION;
    if is_valkey && code != VALKEY_HASH_TYPE {
        return Err(Error::UnknownType(code));
    }
    let earliest =
        if code >= REDIS_HASH_TYPE { u64::from_le_bytes(input.read_array()?) } else { 1 };
    if matches!(code, 23 | 25) {
        return read_packed(input, size_max);
    }
    let mut hash = Some(Collection::new(Type::Hash));
    for _ in 0..input.read_len()? {
        let mut deadline = match if is_valkey { 0 } else { input.read_len()? } {
            0 => 0,
            later => valid_expiry(earliest.checked_add(later - 1)).ok_or(INVALID_HASH)?,
        };
        let mut text = || match hash {
            Some(_) => input.read_string(),
            None => input.skip_string().map(|()| None),
        };
        let field = text()?.zip(text()?);
        if is_valkey {
            let date = u64::try_from(i64::from_le_bytes(input.read_array()?));
            deadline = date.map_or(0, |date| date.clamp(1, EXPIRY_MS_MAX));
        }
        hash =
            hash.filter(|it| it.memory_bytes() <= size_max).zip(field).map(|(mut hash, field)| {
                hash.push_field_with_expiry(&field.0, &field.1, deadline);
                hash
            });
    }
    Ok(hash.map_or(Value::TooLarge, Value::Collection))
}

fn read_packed(input: &mut Input<impl BufRead>, size_max: usize) -> Result<Value, Error> {
    let Some(bytes) = input.read_string_up_to(input.packed_bytes_max(PACKED_BYTES_MAX))? else {
        return Ok(Value::TooLarge);
    };
    let (mut hash, mut texts) = (Collection::new(Type::Hash), Vec::<Vec<u8>>::new());
    let whole = (input.listpack_decoder)(&bytes, &mut |text| {
        let [name, value] = &texts[..] else {
            texts.push(text.to_vec());
            return Some(());
        };
        let date = u64::try_from(decimal::read(text)?).ok().filter(|&it| it <= EXPIRY_MS_MAX)?;
        hash.push_field_with_expiry(name, value, date);
        texts.clear();
        (hash.memory_bytes() <= size_max).then_some(())
    });
    match whole {
        _ if hash.memory_bytes() > size_max => Ok(Value::TooLarge),
        Some(()) if texts.is_empty() => Ok(Value::Collection(hash)),
        _ => Err(INVALID_HASH),
    }
}

fn valid_expiry(date: Option<u64>) -> Option<u64> {
    date.filter(|&date| date <= EXPIRY_MS_MAX).map(|date| date.max(1))
}

/// Adds `by_ms` to a field's expiry time, clamped to the range that Redis accepts. 0, for no expiry, stays 0.
pub fn shifted_expiry(deadline: u64, by_ms: i64) -> u64 {
    if deadline == 0 { 0 } else { deadline.saturating_add_signed(by_ms).clamp(1, EXPIRY_MS_MAX) }
}

/// Writes a hash field in the encoding `REDIS_HASH_TYPE` or `VALKEY_HASH_TYPE`.
pub(crate) fn write_field(field: Element<'_>, code: u8, earliest: u64, out: &mut impl ByteSink) {
    let Element { name, value, deadline } = field;
    if code == REDIS_HASH_TYPE {
        push_length_u64(out, if deadline == 0 { 0 } else { deadline - earliest + 1 });
    }
    push_string(out, name);
    push_string(out, value);
    if code == VALKEY_HASH_TYPE {
        out.put(&if deadline == 0 { -1 } else { deadline.cast_signed() }.to_le_bytes());
    }
}
