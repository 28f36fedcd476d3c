//! `DUMP` and `RESTORE`: values in Redis' serialization.

use sunstar_base::limits::LONG_CALL_MAX;
use sunstar_rdb::{Error, REDIS_7_4_VERSION, REDIS_8_8_VERSION, Value, payload};
use sunstar_store::collection::{Collection, Kind};
use sunstar_store::slots::KeyAccessStat::{self, Frequency, Idle};
use sunstar_store::string::{LongString, StrRef};
use sunstar_store::table::Entry;

use super::expiry::ExpiryFormat;
use crate::calls::arguments::parse_int;
use crate::calls::failure::{Failure, SYNTAX, limit_error, static_error};
use crate::calls::memory::to_usize;
use crate::calls::{Args, Keyspace, Outcome, Reply, work};

/// The working memory, in bytes, that `DUMP` needs for each entry of a stream's pending entries lists.
const PENDING_ENTRY_BYTES: usize = 128;

pub(super) fn dump(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let entry = space.look_up(args[1]);
    let Some(collection) = entry.and_then(Entry::collection) else {
        match entry.and_then(Entry::as_string) {
            Some(StrRef::Long(string)) => dump_long_string(space, string, reply)?,
            text => reply
                .maybe_bulk(text.and_then(StrRef::as_short).map(payload::dump_string).as_deref()),
        }
        return Ok(());
    };
    let collection = space.without_expired_fields(args[1], collection, None);
    let plain_size = collection.unpacked_size();
    sunstar_meter::add_unpacked_bytes(plain_size.saturating_sub(collection.data_bytes()));
    if plain_size > reply.remaining_bytes() {
        return Err(reply.too_long_error());
    }
    let has_state = collection.kind() == Kind::Stream && space.rules().has_consumer_groups();
    let pending = if has_state { count_pending_stream_entries(&collection) } else { 0 };
    work::check_work_limits(collection.len().max(pending))?;
    // At most two of the three copies (elements, payload and reply) are in memory at a time.
    space.check_working_memory(2 * plain_size + pending * PENDING_ENTRY_BYTES)?;
    let mut copy = if has_state { collection.to_rdb() } else { collection.elements_to_rdb() };
    copy.shift_expiries(space.wall_offset_ms());
    let payload = payload::dump_collection(&copy);
    reply.bulk_within_size_limit(&payload)
}

fn count_pending_stream_entries(stream: &Collection<'_>) -> usize {
    to_usize(stream.groups().map(|it| it.1.pending_count(stream)).fold(0, u64::saturating_add))
}

fn dump_long_string(space: &Keyspace<'_>, string: &LongString, reply: &mut Reply) -> Outcome {
    space.check_memory(string.len())?;
    let (mut dumped, blocks) = (LongString::new(), string.slices(0..string.len()));
    payload::write_long_string(string.len(), blocks, |bytes| dumped.append(bytes));
    reply.bulk_range(StrRef::Long(&dumped), 0..dumped.len());
    Ok(())
}

/// Handles `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]`, checked in Redis' order.
pub(super) fn restore(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (key, options) = (args[1], RestoreOptions::parse(&args[4..])?);
    if !options.replaces_existing && space.contains(key) {
        return Err(static_error("BUSYKEY Target key name already exists."));
    }
    let ttl = parse_int(args[2])?;
    if ttl < 0 {
        return Err(static_error("ERR Invalid TTL value, must be >= 0"));
    }
    // As in Redis, an expiry that overflows counts as being in the past.
    let deadline = (ttl != 0).then(|| options.ttl_format.to_deadline(ttl, space).unwrap_or(0));
    let expiry = deadline.unwrap_or(0).cast_unsigned();
    match decode_payload(space, args[3])? {
        _ if deadline.is_some_and(|deadline| deadline <= space.now()) => _ = space.remove(key),
        DecodedValue::String(value) => space.put(key, &value, expiry),
        DecodedValue::Collection(collection) => {
            let collection = space.without_expired_fields(key, collection, None);
            space.store_with_expiry(key, collection, expiry);
        }
    }
    if let Some(stats) = options.access_stats {
        space.set_access_stats(key, stats);
    }
    reply.ok();
    Ok(())
}

enum DecodedValue {
    String(Vec<u8>),
    Collection(Collection<'static>),
}

fn decode_payload(space: &Keyspace<'_>, bytes: &[u8]) -> Outcome<DecodedValue> {
    /// Bytes that a compressed payload may expand to before cluster version 4.
    const DECODED_BYTES_MAX: usize = 32 << 20;
    const BAD_FORMAT: Failure = static_error("ERR Bad data format");
    let rules = space.rules();
    let newest = if rules.restores_redis_8() { REDIS_8_8_VERSION } else { REDIS_7_4_VERSION };
    space.check_memory(bytes.len())?;
    let size_max = space.free_bytes().min(LONG_CALL_MAX);
    let value = if rules.has_long_values() {
        payload::read_with_version_rules(bytes, size_max, newest, rules)
    } else {
        payload::read_legacy(bytes, DECODED_BYTES_MAX, newest)
    };
    let expansion = |decoded: usize| decoded.saturating_sub(bytes.len());
    match value {
        Ok(Value::String(value)) => {
            space.check_working_memory(value.len() + expansion(value.len()))?;
            Ok(DecodedValue::String(value))
        }
        Ok(Value::Collection(mut collection)) => {
            collection.shift_expiries(-space.wall_offset_ms());
            work::check_work_limits(collection.elements().len())?;
            let expansion = expansion(collection.memory_bytes());
            let decoded = Collection::from_rdb(&collection, rules, |cost| {
                space.check_working_memory(to_usize(cost.bytes_for(rules)) + expansion)
            })?;
            decoded.map(DecodedValue::Collection).ok_or(BAD_FORMAT)
        }
        // Decoding stopped at the memory limit, so the real size is unknown. Ask for twice the limit as a guess.
        Ok(Value::TooLarge) if size_max < LONG_CALL_MAX => {
            space.check_memory(2 * size_max + 1).and(Err(Failure::ValueTooLarge))
        }
        Ok(Value::TooLarge) => Err(Failure::ValueTooLarge),
        Ok(Value::Unsupported(kind)) => {
            Err(limit_error(format!("ERR the type {kind} is not supported")))
        }
        Err(Error::Checksum | Error::UnknownVersion(_)) => {
            Err(static_error("ERR DUMP payload version or checksum are wrong"))
        }
        Ok(Value::Dump(_)) | Err(_) => Err(BAD_FORMAT),
    }
}

struct RestoreOptions {
    replaces_existing: bool,
    ttl_format: ExpiryFormat,
    access_stats: Option<KeyAccessStat>,
}

impl RestoreOptions {
    fn parse(words: &[&[u8]]) -> Outcome<Self> {
        let ttl_format = ExpiryFormat::InMillis;
        let mut options = Self { replaces_existing: false, ttl_format, access_stats: None };
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let mut number = || parse_int(words.next().ok_or(SYNTAX)?);
            match &word.to_ascii_uppercase()[..] {
                b"REPLACE" => options.replaces_existing = true,
                b"ABSTTL" => options.ttl_format = ExpiryFormat::AtMillis,
                b"IDLETIME" if !matches!(options.access_stats, Some(Frequency(_))) => {
                    let invalid = |_| static_error("ERR Invalid IDLETIME value, must be >= 0");
                    let seconds = u64::try_from(number()?).map_err(invalid)?;
                    options.access_stats = Some(Idle(seconds.saturating_mul(1_000)));
                }
                b"FREQ" if !matches!(options.access_stats, Some(Idle(_))) => {
                    let invalid =
                        |_| static_error("ERR Invalid FREQ value, must be >= 0 and <= 255");
                    options.access_stats = Some(Frequency(number()?.try_into().map_err(invalid)?));
                }
                _ => return Err(SYNTAX),
            }
        }
        Ok(options)
    }
}
