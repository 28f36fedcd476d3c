//! The calls that write a collection to the target.

use std::iter;

use sunstar_base::call::{call_of, push_argument};
use sunstar_rdb::{Collection, Type, payload};

use super::streams;

/// A call ends after so many bytes, so that no log entry holds the target's core up.
const CALL_BYTES: usize = 256 << 10;

pub(super) type Calls<'a> = Box<dyn Iterator<Item = Vec<u8>> + 'a>;

/// The calls that replace a key, to be made one after another. A small collection takes one.
pub(super) fn calls<'a>(key: &'a [u8], value: &'a Collection, expiry_ms: Option<i64>) -> Calls<'a> {
    // A date of 0 would mean none.
    let date = expiry_ms.map_or(0, |date| date.max(1)).to_string();
    if (1..=CALL_BYTES).contains(&value.size()) {
        let payload = payload::of_collection(value);
        return Box::new(iter::once(call_of([
            &b"RESTORE"[..],
            key,
            date.as_bytes(),
            &payload,
            b"REPLACE",
            b"ABSTTL",
        ])));
    }
    // The expiry comes last: were the key to expire halfway, the rest would stay for ever.
    let expire = expiry_ms.map(|_| call_of([b"PEXPIREAT", key, date.as_bytes()]));
    Box::new(iter::once(call_of([b"DEL", key])).chain(additions(key, value)).chain(expire))
}

fn additions<'a>(key: &'a [u8], collection: &'a Collection) -> Calls<'a> {
    let command = match collection.kind() {
        Type::List => "RPUSH",
        Type::Set => "SADD",
        Type::Hash if collection.has_deadlines() => {
            return Box::new(transactions(fields(key, collection)));
        }
        Type::Hash => "HSET",
        Type::SortedSet => "ZADD",
        Type::Stream => return Box::new(stream_additions(key, collection)),
    };
    let mut elements = collection.elements().peekable();
    Box::new(iter::from_fn(move || {
        elements.peek()?;
        let mut call = call_of([command.as_bytes(), key]);
        while call.len() < CALL_BYTES
            && let Some([name, value]) = elements.next()
        {
            if collection.kind() == Type::SortedSet {
                push_argument(&mut call, format!("{:e}", Collection::score(value)).as_bytes());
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

/// A command for each field, because each has its own deadline. One that has passed stores nothing.
fn fields<'a>(key: &'a [u8], hash: &'a Collection) -> impl Iterator<Item = Vec<u8>> {
    hash.elements().zip(hash.deadlines()).map(move |([name, value], deadline)| {
        // `HSETEX` takes no later date.
        let date = deadline.min((1 << 46) - 1).to_string();
        match deadline {
            0 => call_of([b"HSET", key, name, value]),
            _ => call_of([b"HSETEX", key, b"PXAT", date.as_bytes(), b"FIELDS", b"1", name, value]),
        }
    })
}

fn transactions(commands: impl Iterator<Item = Vec<u8>>) -> impl Iterator<Item = Vec<u8>> {
    let mut commands = commands.peekable();
    iter::from_fn(move || {
        commands.peek()?;
        let mut call = call_of(["EXEC", "0"]);
        while call.len() < CALL_BYTES
            && let Some(command) = commands.next()
        {
            push_argument(&mut call, &command);
        }
        Some(call)
    })
}

/// `XADD` takes one entry, so many of them go into a transaction.
fn stream_additions<'a>(key: &'a [u8], stream: &'a Collection) -> impl Iterator<Item = Vec<u8>> {
    iter::once(streams::outline(key, stream.stream_state()))
        .chain(transactions(streams::commands(key, stream)))
}
