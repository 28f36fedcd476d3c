//! One value, as `DUMP` returns it and `RESTORE` takes it.
//!
//! Replicas call these functions while they apply entries. A change to any result, such as accepting a newer RDB
//! version or another type, needs a new cluster version.

use sunstar_base::limits::{LONG_VALUE_MAX, VALUE_MAX};
use sunstar_base::{ClusterVersion, Rules};
use sunstar_meter::{self as meter, STEP_BYTES};

use crate::groups::WITH_RELEASES;
use crate::input::Input;
use crate::output::{push_length, push_string};
use crate::{
    CRC, Collection, Digest, Error, REDIS_7_4, REDIS_8_8, VALKEY_VERSION, Value, code, fields,
    packed, value,
};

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

/// The same in runs, of a string that is too long to be a number and comes in runs itself.
pub fn write_long_string<'a>(
    length: usize,
    runs: impl Iterator<Item = &'a [u8]>,
    mut write: impl FnMut(&[u8]),
) {
    let (mut head, mut digest) = (vec![code::STRING], CRC.digest());
    push_length(&mut head, length);
    let mut covered = |bytes: &[u8]| {
        add(&mut digest, bytes);
        write(bytes);
    };
    covered(&head);
    runs.for_each(&mut covered);
    covered(&VERSION.to_le_bytes());
    write(&digest.finalize().to_le_bytes());
}

/// The payload of a collection. If `XNACK` has released entries, it is one of Redis 8.8, and if fields expire one of 7.4.
pub fn of_collection(collection: &Collection) -> Vec<u8> {
    let (outline, state) = (collection.outline(), collection.stream_state());
    let code = outline.code(state);
    let (mut payload, needs_redis_8_8) = (vec![code], code == WITH_RELEASES);
    outline.write_start(code, &mut payload);
    outline.write_run(code, collection.run(), &mut payload, needs_redis_8_8);
    outline.write_end(code, state, &mut payload);
    let version = match code {
        WITH_RELEASES => REDIS_8_8,
        fields::OF_REDIS => REDIS_7_4,
        _ => VERSION,
    };
    seal_as(payload, version)
}

/// Whether a payload of [`of_collection`] has fields that expire.
pub fn has_deadlines(payload: &[u8]) -> bool {
    payload.first() == Some(&fields::OF_REDIS)
}

fn seal(payload: Vec<u8>) -> Vec<u8> {
    seal_as(payload, VERSION)
}

fn seal_as(mut payload: Vec<u8>, version: u16) -> Vec<u8> {
    payload.extend(version.to_le_bytes());
    payload.extend(checksum_of(&payload).to_le_bytes());
    payload
}

fn checksum_of(bytes: &[u8]) -> u64 {
    let mut digest = CRC.digest();
    add(&mut digest, bytes);
    digest.finalize()
}

fn add(digest: &mut Digest, bytes: &[u8]) {
    for step in bytes.chunks(STEP_BYTES) {
        meter::charge(step.len() as u64 / 8);
        digest.update(step);
    }
}

/// The value in a payload of any version. As in Redis, bytes between the value and the version are ignored.
///
/// # Errors
/// [`Error::Checksum`] if the last eight bytes are wrong, others if the value is malformed.
pub fn read(payload: &[u8]) -> Result<Value, Error> {
    read_long(payload, usize::MAX, u16::MAX)
}

/// [`read_up_to`] Redis 7.4.
///
/// # Errors
/// As that.
pub fn read_within(payload: &[u8], size_max: usize) -> Result<Value, Error> {
    read_up_to(payload, size_max, REDIS_7_4)
}

/// As [`read_long`], with the MiB that a string or an element could have before cluster version 4.
///
/// # Errors
/// As that.
pub fn read_up_to(payload: &[u8], size_max: usize, version_max: u16) -> Result<Value, Error> {
    decode(payload, [VALUE_MAX, size_max], version_max, ClusterVersion::THIRD.rules())
}

/// As [`read`], but a value that expands to more than about `size_max` bytes is [`Value::TooLarge`].
///
/// # Errors
/// Also [`Error::Version`] if the version is neither Valkey 9's nor at most `version_max`.
pub fn read_long(payload: &[u8], size_max: usize, version_max: u16) -> Result<Value, Error> {
    read_by(payload, size_max, version_max, Rules::NEWEST)
}

/// As [`read_long`], but a type that a cluster version lacks is [`Value::Unsupported`].
///
/// # Errors
/// As that.
pub fn read_by(
    payload: &[u8],
    size_max: usize,
    version_max: u16,
    rules: Rules,
) -> Result<Value, Error> {
    decode(payload, [LONG_VALUE_MAX.min(size_max), size_max], version_max, rules)
}

fn decode(
    payload: &[u8],
    [text_max, size_max]: [usize; 2],
    version_max: u16,
    rules: Rules,
) -> Result<Value, Error> {
    let (body, version) = unseal(payload, version_max)?;
    let mut input = Input::new(body);
    (input.text_max, input.rules) = (text_max, rules);
    if version_max <= REDIS_7_4 {
        input.listpack = packed::unchecked_listpack;
    }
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
/// As [`read_up_to`] Redis 8.8.
pub fn read_functions(payload: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let (mut input, mut sources, mut room) =
        (Input::new(unseal(payload, REDIS_8_8)?.0), Vec::new(), VALUE_MAX);
    while let Ok(code) = input.byte() {
        let source =
            input.string_within(room)?.filter(|it| code == code::FUNCTIONS && !it.is_empty());
        let source = source.ok_or(Error::Invalid("library"))?;
        room = room.saturating_sub(source.len());
        sources.push(source);
    }
    Ok(sources)
}

fn unseal(payload: &[u8], version_max: u16) -> Result<(&[u8], u16), Error> {
    let (covered, checksum) = payload.split_last_chunk().ok_or(Error::Checksum)?;
    let (body, version) = covered.split_last_chunk().ok_or(Error::Checksum)?;
    let version = u16::from_le_bytes(*version);
    if version > version_max && version != VALKEY_VERSION {
        return Err(Error::Version(version));
    }
    if checksum_of(covered) != u64::from_le_bytes(*checksum) {
        return Err(Error::Checksum);
    }
    Ok((body, version))
}
