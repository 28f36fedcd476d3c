//! One value, as `DUMP` returns it and `RESTORE` takes it.
//!
//! Replicas call these functions while they apply entries. A change to any result, such as accepting a newer RDB
//! version or another type, needs a new cluster version.

use sunstar_base::limits::VALUE_MAX;

use crate::input::Input;
use crate::writer::push_string;
use crate::{CRC, Collection, Error, REDIS_VERSION_MAX, VALKEY_VERSION, Value, code, value};

/// Bytes by which a payload is longer than its string, at most: type, length, version and checksum.
const OVERHEAD_MAX: usize = 1 + 5 + 2 + 8;

/// That of Redis 7.2, the last that both Redis and Valkey accept.
const VERSION: u16 = 11;

/// The payload of a string.
pub fn of_string(value: &[u8]) -> Vec<u8> {
    let mut payload = Vec::with_capacity(value.len() + OVERHEAD_MAX);
    payload.push(code::STRING);
    push_string(&mut payload, value);
    seal(payload)
}

/// The payload of a collection.
pub fn of_collection(collection: &Collection) -> Vec<u8> {
    let mut payload = vec![collection.kind() as u8];
    collection.write(&mut payload);
    seal(payload)
}

fn seal(mut payload: Vec<u8>) -> Vec<u8> {
    payload.extend(VERSION.to_le_bytes());
    payload.extend(CRC.checksum(&payload).to_le_bytes());
    payload
}

/// The value in a payload. As in Redis, bytes between the value and the version are ignored.
///
/// # Errors
/// [`Error::Checksum`] or [`Error::Version`] if the last ten bytes are wrong, others if the value is malformed.
pub fn read(payload: &[u8]) -> Result<Value, Error> {
    read_within(payload, usize::MAX)
}

/// The same, but a collection that expands to more than about `size_max` bytes is [`Value::TooLarge`].
///
/// # Errors
/// As [`read`].
pub fn read_within(payload: &[u8], size_max: usize) -> Result<Value, Error> {
    let (body, version) = unseal(payload)?;
    let mut input = Input::new(body);
    let code = input.byte()?;
    value::read(&mut input, code, version, size_max)
}

/// The payload of `FUNCTION DUMP`.
pub fn of_functions<'a>(sources: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut payload = Vec::new();
    for source in sources {
        payload.push(code::FUNCTIONS);
        push_string(&mut payload, source);
    }
    seal(payload)
}

/// The sources of the libraries in such a payload.
///
/// # Errors
/// As [`read`].
pub fn read_functions(payload: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let (mut input, mut sources, mut room) =
        (Input::new(unseal(payload)?.0), Vec::new(), VALUE_MAX);
    while let Ok(code) = input.byte() {
        let source =
            input.string_within(room)?.filter(|it| code == code::FUNCTIONS && !it.is_empty());
        let source = source.ok_or(Error::Invalid("library"))?;
        room = room.saturating_sub(source.len());
        sources.push(source);
    }
    Ok(sources)
}

fn unseal(payload: &[u8]) -> Result<(&[u8], u16), Error> {
    let (covered, checksum) = payload.split_last_chunk().ok_or(Error::Checksum)?;
    let (body, version) = covered.split_last_chunk().ok_or(Error::Checksum)?;
    let version = u16::from_le_bytes(*version);
    if version > REDIS_VERSION_MAX && version != VALKEY_VERSION {
        return Err(Error::Version(version));
    }
    if CRC.checksum(covered) != u64::from_le_bytes(*checksum) {
        return Err(Error::Checksum);
    }
    Ok((body, version))
}
