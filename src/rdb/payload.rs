//! One value, as `DUMP` returns it and `RESTORE` takes it.
//!
//! Replicas call these functions while they apply entries. A change to any result, such as accepting a newer RDB
//! version or another type, needs a new cluster version.

use sunstar_base::limits::{LONG_VALUE_MAX, VALUE_MAX};
use sunstar_base::{ClusterVersion, ReplayRules};
use sunstar_meter::{self as meter, BYTES_BETWEEN_YIELD_CHECKS};

use crate::input::Input;
use crate::output::{push_length, push_string};
use crate::stream_state::STREAM_V5;
use crate::{
    Collection, Crc64Digest, Error, REDIS_7_4_VERSION, REDIS_8_8_VERSION, VALKEY_VERSION, Value,
    code, expiring_hash, new_digest, packed, value,
};

/// The maximum number of bytes that a payload adds to its string: type, length, version and checksum.
const DUMP_OVERHEAD_MAX: usize = 1 + 5 + FOOTER_BYTES;
pub(crate) const FOOTER_BYTES: usize = 2 + 8;

/// The RDB version of Redis 7.2, the newest that both Redis and Valkey accept.
pub(crate) const VERSION: u16 = 11;

/// Encodes a string as a `DUMP` payload.
pub fn dump_string(value: &[u8]) -> Vec<u8> {
    let mut payload = Vec::with_capacity(value.len() + DUMP_OVERHEAD_MAX);
    payload.push(code::TYPE_STRING);
    push_string(&mut payload, value);
    append_footer(payload, VERSION)
}

/// Writes the `DUMP` payload of a chunked string, chunk by chunk. The string must be too long to be a number.
pub fn write_long_string<'a>(
    length: usize,
    runs: impl Iterator<Item = &'a [u8]>,
    mut write: impl FnMut(&[u8]),
) {
    let (mut head, mut digest) = (vec![code::TYPE_STRING], new_digest());
    push_length(&mut head, length);
    let mut covered = |bytes: &[u8]| {
        update_crc(&mut digest, bytes);
        write(bytes);
    };
    covered(&head);
    runs.for_each(&mut covered);
    covered(&VERSION.to_le_bytes());
    write(&digest.finalize().to_le_bytes());
}

/// Encodes a collection as a `DUMP` payload. Entries released by `XNACK` require Redis 8.8, and expiring fields 7.4.
pub fn dump_collection(collection: &Collection) -> Vec<u8> {
    let (outline, state) = (collection.summary(), collection.stream_state());
    let code = outline.type_code(state);
    let (mut payload, needs_redis_8_8) = (vec![code], code == STREAM_V5);
    outline.write_start(code, &mut payload);
    outline.write_chunk(code, collection.elements_with_expiries(), &mut payload, needs_redis_8_8);
    outline.write_end(code, state, &mut payload);
    let version = match code {
        STREAM_V5 => REDIS_8_8_VERSION,
        expiring_hash::REDIS_HASH_TYPE => REDIS_7_4_VERSION,
        _ => VERSION,
    };
    append_footer(payload, version)
}

/// Returns whether a payload from [`dump_collection`] has expiring hash fields.
pub fn dump_has_field_ttls(payload: &[u8]) -> bool {
    payload.first() == Some(&expiring_hash::REDIS_HASH_TYPE)
}

pub(crate) fn append_footer(mut payload: Vec<u8>, version: u16) -> Vec<u8> {
    payload.extend(version.to_le_bytes());
    payload.extend(checksum_of(&payload).to_le_bytes());
    payload
}

fn checksum_of(bytes: &[u8]) -> u64 {
    let mut digest = new_digest();
    update_crc(&mut digest, bytes);
    digest.finalize()
}

fn update_crc(digest: &mut Crc64Digest, bytes: &[u8]) {
    for step in bytes.chunks(BYTES_BETWEEN_YIELD_CHECKS) {
        meter::charge(step.len() as u64 / 8);
        digest.update(step);
    }
}

/// Decodes a payload of any RDB version. As in Redis, bytes between the value and the version are ignored.
///
/// # Errors
/// [`Error::Checksum`] if the last eight bytes are wrong, others if the value is malformed.
pub fn read_dump(payload: &[u8]) -> Result<Value, Error> {
    read_with_limits(payload, usize::MAX, u16::MAX)
}

/// Like [`read_with_limits`], but limits strings and elements to 1 MiB, as before cluster version 4.
///
/// # Errors
/// See `read_with_limits`.
pub fn read_legacy(payload: &[u8], size_max: usize, version_max: u16) -> Result<Value, Error> {
    decode_payload(
        payload,
        [VALUE_MAX, size_max],
        version_max,
        ClusterVersion::THIRD.replay_rules(),
    )
}

/// As [`read_dump`], but a value that expands to more than about `size_max` bytes is [`Value::TooLarge`].
///
/// # Errors
/// Also [`Error::UnknownVersion`] if the version is neither Valkey 9's nor at most `version_max`.
pub fn read_with_limits(payload: &[u8], size_max: usize, version_max: u16) -> Result<Value, Error> {
    read_with_version_rules(payload, size_max, version_max, ReplayRules::NEWEST)
}

/// Like [`read_with_limits`], but returns [`Value::Unsupported`] for a type that `rules` does not allow.
///
/// # Errors
/// See `read_with_limits`.
pub fn read_with_version_rules(
    payload: &[u8],
    size_max: usize,
    version_max: u16,
    rules: ReplayRules,
) -> Result<Value, Error> {
    decode_payload(payload, [LONG_VALUE_MAX.min(size_max), size_max], version_max, rules)
}

fn decode_payload(
    payload: &[u8],
    [text_max, size_max]: [usize; 2],
    version_max: u16,
    rules: ReplayRules,
) -> Result<Value, Error> {
    let (body, version) = verify_footer(payload, version_max)?;
    let mut input = Input::new(body);
    (input.string_bytes_max, input.rules) = (text_max, rules);
    if version_max <= REDIS_7_4_VERSION {
        input.listpack_decoder = packed::decode_listpack_unchecked;
    }
    let code = input.read_byte()?;
    value::read_value(&mut input, code, version, size_max)
}

/// Encodes function libraries as a `FUNCTION DUMP` payload.
pub fn dump_functions<'a>(sources: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut payload = Vec::new();
    for source in sources {
        payload.push(code::OP_FUNCTIONS);
        push_string(&mut payload, source);
    }
    append_footer(payload, VERSION)
}

/// Returns the source code of each library in a `FUNCTION DUMP` payload.
///
/// # Errors
/// As for [`read_legacy`], with the RDB version of Redis 8.8 as the maximum.
pub fn read_functions(payload: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let (mut input, mut sources, mut budget) =
        (Input::new(verify_footer(payload, REDIS_8_8_VERSION)?.0), Vec::new(), VALUE_MAX);
    while let Ok(code) = input.read_byte() {
        let source = input
            .read_string_up_to(budget)?
            .filter(|it| code == code::OP_FUNCTIONS && !it.is_empty());
        let source = source.ok_or(Error::Invalid("library"))?;
        budget = budget.saturating_sub(source.len());
        sources.push(source);
    }
    Ok(sources)
}

fn verify_footer(payload: &[u8], version_max: u16) -> Result<(&[u8], u16), Error> {
    let (covered, checksum) = payload.split_last_chunk().ok_or(Error::Checksum)?;
    let (body, version) = covered.split_last_chunk().ok_or(Error::Checksum)?;
    let version = u16::from_le_bytes(*version);
    if version > version_max && version != VALKEY_VERSION {
        return Err(Error::UnknownVersion(version));
    }
    if checksum_of(covered) != u64::from_le_bytes(*checksum) {
        return Err(Error::Checksum);
    }
    Ok((body, version))
}
