//! The read set and queued writes of one run of a transaction's closure.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, call_of};
use sunstar_commands::Command as Row;

use super::exchange::Call;
use super::result::TransactionError;

/// The sign of each key, taken before the key was first read.
pub(super) type Signs = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Debug, Default)]
pub(crate) struct Attempt {
    pub(super) watched: BTreeMap<Slot, Signs>,
    /// The number of reads sent.
    pub(super) read_count: usize,
    /// The queued calls, and the slots of their keys.
    pub(super) queued_calls: Vec<Vec<u8>>,
    pub(super) queued_command_slots: BTreeSet<Slot>,
    /// For each key, the position of the last queued call that may change it.
    pub(super) last_write_by_key: BTreeMap<Vec<u8>, usize>,
    /// The first failure not caused by a key's value. It ends the transaction even if the closure ignores it.
    pub(super) failure: Option<TransactionError>,
}

impl Attempt {
    pub(crate) fn queue(&mut self, call: Vec<u8>) {
        match row_and_keys(&call) {
            Ok((row, keys)) => {
                self.queued_command_slots.extend(keys.iter().map(|key| Slot::of_key(key)));
                let changed = keys.into_iter().filter(|_| !row.is_read());
                self.last_write_by_key
                    .extend(changed.map(|key| (key.to_vec(), self.queued_calls.len())));
                self.queued_calls.push(call);
            }
            Err(error) => _ = self.record_failure(error),
        }
    }

    /// The value of a key whose last queued write is a put or a delete.
    #[expect(clippy::option_option, reason = "it may be known that the key is absent")]
    pub(crate) fn queued_value(&self, key: &[u8]) -> Option<Option<Vec<u8>>> {
        match arguments_of(&self.queued_calls[*self.last_write_by_key.get(key)?])?[..] {
            [b"SET", _, value] => Some(Some(value.to_vec())),
            [b"DEL", ..] => Some(None),
            _ => None,
        }
    }

    pub(super) fn record_failure(&mut self, error: TransactionError) -> TransactionError {
        self.failure.get_or_insert_with(|| error.clone());
        error
    }

    /// Returns one `UNWATCH` per slot, to release the server-side records of the absent keys that this attempt watched.
    pub(crate) fn unwatch_calls(&self) -> impl Iterator<Item = Call> {
        self.watched.iter().filter(|(_, signs)| watches_absent_key(signs)).map(|(&slot, signs)| {
            let pairs = sign_pairs(signs).flatten();
            let bytes = call_of([&b"UNWATCH"[..]].into_iter().chain(pairs));
            Call { slot, bytes, read_only: false }
        })
    }
}

/// Returns whether any watched key did not exist. The server stores a placeholder for such a key, and reports its
/// sign with a `.position` suffix.
pub(super) fn watches_absent_key(signs: &Signs) -> bool {
    signs.values().any(|sign| sign.contains(&b'.'))
}

pub(super) fn sign_pairs(signs: &Signs) -> impl Iterator<Item = [&[u8]; 2]> + Clone {
    signs.iter().map(|(key, sign)| [&key[..], sign])
}

/// Returns the command-table row and the keys of an encoded command. Fails if it has no key.
pub(super) fn row_and_keys(call: &[u8]) -> Result<(&'static Row, Vec<&[u8]>), TransactionError> {
    let refuse = TransactionError::Unsupported;
    let args = arguments_of(call).ok_or(refuse("an empty command"))?;
    let row = Row::from_call(&args).filter(|row| row.id.is_keyed());
    let row = row.ok_or(refuse("no command on keys, or its name is not in upper case"))?;
    if !row.arity_ok(args.len()) {
        return Err(refuse("a command with the wrong number of arguments"));
    }
    if row.keys.iter().any(|keys| keys.sort_pattern(&args).is_some()) {
        return Err(refuse("patterns that read unnamed keys"));
    }
    let positions = row.keys.iter().flat_map(|keys| keys.positions(args.len(), |at| args[at]));
    let keys: Vec<_> = positions.map(|at| args[at]).collect();
    if keys.is_empty() { Err(refuse("a command without keys")) } else { Ok((row, keys)) }
}

/// Defines `put`, `append` and the other write methods for a transaction type that has an `attempt` field. The caller
/// must import the names that these methods use.
macro_rules! writes {
    () => {
        /// Queues setting a value (`SET`).
        pub fn put(&mut self, key: &[u8], value: &[u8]) {
            self.call(&[b"SET", key, value]);
        }

        /// Queues appending to a value (`APPEND`).
        pub fn append(&mut self, key: &[u8], value: &[u8]) {
            self.call(&[b"APPEND", key, value]);
        }

        /// Queues removing a key (`DEL`).
        pub fn delete(&mut self, key: &[u8]) {
            self.call(&[b"DEL", key]);
        }

        /// Queues adding to a decimal integer value (`INCRBY`).
        pub fn increment(&mut self, key: &[u8], delta: i64) {
            self.call(&[b"INCRBY", key, delta.to_string().as_bytes()]);
        }

        /// Queues a Redis command, whose keys may be in any slots. `arguments` starts with its name in upper case. An
        /// unknown or keyless command ends the transaction with [`TransactionError::Unsupported`].
        pub fn call(&mut self, arguments: &[&[u8]]) {
            self.attempt.queue(call_of(arguments));
        }

        /// Queues a typed command on a collection. A pop does not wait.
        pub fn write<T>(&mut self, request: Request<'_, T>) {
            self.attempt.queue(request.into_call());
        }
    };
}

pub(crate) use writes;
