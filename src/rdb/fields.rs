//! Hashes whose fields expire. Redis 7.4 and Valkey 9 each have their own encodings, and neither reads the other's.
//!
//! | code | of | layout | no deadline |
//! |---|---|---|---|
//! | 22 | Valkey 9 | count, (field, value, date in 8 bytes)* | −1 |
//! | 24 | Redis 7.4 | earliest date in 8 bytes, count, (date − earliest + 1, field, value)* | 0 |
//! | 25 | Redis 7.4 | earliest date in 8 bytes, listpack of (field, value, date)* | 0 |
//! | 22, 23 | its release candidates | as 24 and 25 without the earliest date, and with whole dates | 0 |

use std::io::Read;

use sunstar_base::decimal;

use crate::collection::PACKED_MAX;
use crate::input::Input;
use crate::output::{Output, push_number, push_string};
use crate::{Collection, Element, Error, Type, VALKEY_VERSION, Value};

pub(crate) const OF_VALKEY: u8 = 22;
pub(crate) const OF_REDIS: u8 = 24;

/// Redis refuses a later date.
pub(crate) const DEADLINE_MAX: u64 = (1 << 48) - 1;

const INVALID: Error = Error::Invalid("hash with expiring fields");

/// Reads an encoding from 22 to 25. A hash of more than `size_max` bytes is too large.
pub(crate) fn read(
    input: &mut Input<impl Read>,
    code: u8,
    version: u16,
    size_max: usize,
) -> Result<Value, Error> {
    let is_valkey = version >= VALKEY_VERSION;
    if is_valkey && code != OF_VALKEY {
        return Err(Error::UnknownType(code));
    }
    let earliest = if code >= OF_REDIS { u64::from_le_bytes(input.array()?) } else { 1 };
    if matches!(code, 23 | 25) {
        return read_packed(input, size_max);
    }
    let mut hash = Some(Collection::new(Type::Hash));
    for _ in 0..input.length()? {
        let mut deadline = match if is_valkey { 0 } else { input.length()? } {
            0 => 0,
            later => checked(earliest.checked_add(later - 1)).ok_or(INVALID)?,
        };
        let mut text = || match hash {
            Some(_) => input.string(),
            None => input.skip_string().map(|()| None),
        };
        let field = text()?.zip(text()?);
        if is_valkey {
            let date = u64::try_from(i64::from_le_bytes(input.array()?));
            deadline = date.map_or(0, |date| date.clamp(1, DEADLINE_MAX));
        }
        hash = hash.filter(|it| it.size() <= size_max).zip(field).map(|(mut hash, field)| {
            hash.push_until(&field.0, &field.1, deadline);
            hash
        });
    }
    Ok(hash.map_or(Value::TooLarge, Value::Collection))
}

fn read_packed(input: &mut Input<impl Read>, size_max: usize) -> Result<Value, Error> {
    let Some(bytes) = input.string_within(input.packed_max(PACKED_MAX))? else {
        return Ok(Value::TooLarge);
    };
    let (mut hash, mut texts) = (Collection::new(Type::Hash), Vec::<Vec<u8>>::new());
    let whole = (input.listpack)(&bytes, &mut |text| {
        let [name, value] = &texts[..] else {
            texts.push(text.to_vec());
            return Some(());
        };
        let date = u64::try_from(decimal::read(text)?).ok().filter(|&it| it <= DEADLINE_MAX)?;
        hash.push_until(name, value, date);
        texts.clear();
        (hash.size() <= size_max).then_some(())
    });
    match whole {
        _ if hash.size() > size_max => Ok(Value::TooLarge),
        Some(()) if texts.is_empty() => Ok(Value::Collection(hash)),
        _ => Err(INVALID),
    }
}

fn checked(date: Option<u64>) -> Option<u64> {
    date.filter(|&date| date <= DEADLINE_MAX).map(|date| date.max(1))
}

/// A field's deadline, later by so many milliseconds and within what Redis accepts. 0 stays, which stands for none.
pub fn postponed(deadline: u64, by_ms: i64) -> u64 {
    if deadline == 0 { 0 } else { deadline.saturating_add_signed(by_ms).clamp(1, DEADLINE_MAX) }
}

/// Writes a field of [`OF_REDIS`] or [`OF_VALKEY`].
pub(crate) fn write(field: Element<'_>, code: u8, earliest: u64, out: &mut impl Output) {
    let Element { name, value, deadline } = field;
    if code == OF_REDIS {
        push_number(out, if deadline == 0 { 0 } else { deadline - earliest + 1 });
    }
    push_string(out, name);
    push_string(out, value);
    if code == OF_VALKEY {
        out.put(&if deadline == 0 { -1 } else { deadline.cast_signed() }.to_le_bytes());
    }
}
