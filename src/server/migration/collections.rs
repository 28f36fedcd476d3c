//! Builds the commands that write a collection to the target cluster.

use std::iter;

use sunstar_base::call::{call_of, push_argument};
use sunstar_base::collections::Set;
use sunstar_base::decimal::Decimal;
use sunstar_base::float;
use sunstar_rdb::{Collection, Type, payload};

use super::streams;

/// The size at which a command is split, so that no single log entry stalls the target's core.
const COMMAND_SPLIT_BYTES: usize = 256 << 10;

/// The largest collection that is sent as one command. That takes a second or less, so even a slow target answers in time.
const WHOLE_BYTES_MAX: usize = 32 << 20;

pub(super) type EncodedCommandIter<'a> = Box<dyn Iterator<Item = Vec<u8>> + 'a>;

/// Returns the commands that replace a key, to be executed in order. A small collection needs only one.
pub(super) fn to_commands<'a>(
    key: &'a [u8],
    value: &'a Collection,
    expiry_ms: Option<i64>,
) -> EncodedCommandIter<'a> {
    if (1..=COMMAND_SPLIT_BYTES).contains(&value.memory_bytes()) {
        let payload = payload::dump_collection(value);
        return Box::new(iter::once(restore_command(key, &payload, expiry_ms)));
    }
    // Set the expiry last. If the key expired midway, the remaining elements would never expire.
    let set_expiry =
        expiry_ms.map(|it| call_of([b"PEXPIREAT", key, Decimal::new(it.max(1)).as_slice()]));
    Box::new(
        iter::once(call_of([b"DEL", key])).chain(insert_commands(key, value)).chain(set_expiry),
    )
}

/// Returns a `RESTORE` for a collection that [`to_commands`] would split. The target builds it several times faster that way,
/// but needs more memory meanwhile, and its group does nothing else.
pub(super) fn whole_command(
    key: &[u8],
    value: &Collection,
    expiry_ms: Option<i64>,
) -> Option<Vec<u8>> {
    let fits = (COMMAND_SPLIT_BYTES + 1..=WHOLE_BYTES_MAX).contains(&value.memory_bytes());
    fits.then(|| restore_command(key, &payload::dump_collection(value), expiry_ms))
}

/// Whether a field or member of `value` is repeated, as only in a damaged file.
pub(super) fn repeats_a_name(value: &Collection) -> bool {
    if matches!(value.kind(), Type::List | Type::Stream) {
        return false;
    }
    let mut names = Set::with_capacity_and_hasher(value.elements().len(), <_>::default());
    !value.elements().all(|[name, _]| names.insert(name))
}

pub(super) fn restore_command(key: &[u8], payload: &[u8], expiry_ms: Option<i64>) -> Vec<u8> {
    // Raise the expiry time to at least 1 ms, because `RESTORE` treats 0 as no expiry.
    let expiry = Decimal::new(expiry_ms.map_or(0, |expiry| expiry.max(1)));
    call_of([&b"RESTORE"[..], key, expiry.as_slice(), payload, b"REPLACE", b"ABSTTL"])
}

fn insert_commands<'a>(key: &'a [u8], collection: &'a Collection) -> EncodedCommandIter<'a> {
    let command = match collection.kind() {
        Type::List => "RPUSH",
        Type::Set => "SADD",
        Type::Hash if collection.has_field_ttls() => {
            return Box::new(into_transactions(hash_field_commands(key, collection)));
        }
        Type::Hash => "HSET",
        Type::SortedSet => "ZADD",
        Type::Stream => return Box::new(stream_commands(key, collection)),
    };
    let mut elements = collection.elements().peekable();
    Box::new(iter::from_fn(move || {
        elements.peek()?;
        let mut call = call_of([command.as_bytes(), key]);
        while call.len() < COMMAND_SPLIT_BYTES
            && let Some([name, value]) = elements.next()
        {
            if collection.kind() == Type::SortedSet {
                push_score(&mut call, Collection::score(value));
            }
            if collection.kind() != Type::List {
                push_argument(&mut call, name);
            }
            if matches!(collection.kind(), Type::List | Type::Hash) {
                push_argument(&mut call, value);
            }
        }
        Some(call)
    }))
}

fn push_score(call: &mut Vec<u8>, score: f64) {
    match float::as_whole(score) {
        Some(whole) => push_argument(call, Decimal::new(whole).as_slice()),
        None => push_argument(call, format!("{score:e}").as_bytes()),
    }
}

/// Returns one command per hash field, because each has its own expiry. An expired field stores nothing.
fn hash_field_commands<'a>(key: &'a [u8], hash: &'a Collection) -> impl Iterator<Item = Vec<u8>> {
    hash.elements().zip(hash.field_expiries()).map(move |([name, value], deadline)| {
        // Cap the field's expiry at the latest time that `HSETEX` accepts.
        let expiry = deadline.min((1 << 46) - 1).to_string();
        match deadline {
            0 => call_of([b"HSET", key, name, value]),
            _ => {
                call_of([b"HSETEX", key, b"PXAT", expiry.as_bytes(), b"FIELDS", b"1", name, value])
            }
        }
    })
}

fn into_transactions(commands: impl Iterator<Item = Vec<u8>>) -> impl Iterator<Item = Vec<u8>> {
    let mut commands = commands.peekable();
    iter::from_fn(move || {
        commands.peek()?;
        let mut call = call_of(["EXEC", "0"]);
        while call.len() < COMMAND_SPLIT_BYTES
            && let Some(command) = commands.next()
        {
            push_argument(&mut call, &command);
        }
        Some(call)
    })
}

/// Returns the commands that build a stream, batched into transactions because each `XADD` adds only one entry.
fn stream_commands<'a>(key: &'a [u8], stream: &'a Collection) -> impl Iterator<Item = Vec<u8>> {
    iter::once(streams::empty_stream_command(key, stream.stream_state()))
        .chain(into_transactions(streams::stream_fill_commands(key, stream)))
}
