//! What one run of the closure has read and queued.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, call_of};
use sunstar_commands::Command as Row;

use super::exchange::Call;
use super::result::TransactionError;

/// Keys with the signs that they had before they were first read.
pub(super) type Signs = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Debug, Default)]
pub(crate) struct Attempt {
    pub(super) watched: BTreeMap<Slot, Signs>,
    /// How many reads were sent.
    pub(super) reads: usize,
    /// The queued calls, and the slots of their keys.
    pub(super) queued: Vec<Vec<u8>>,
    pub(super) slots: BTreeSet<Slot>,
    /// For each key, the position of the last queued call that may change it.
    pub(super) written: BTreeMap<Vec<u8>, usize>,
    /// The first failure that is not the answer of a key. It ends the transaction, also if the closure ignores it.
    pub(super) failure: Option<TransactionError>,
}

impl Attempt {
    pub(crate) fn queue(&mut self, call: Vec<u8>) {
        match keys_of(&call) {
            Ok((row, keys)) => {
                self.slots.extend(keys.iter().map(|key| Slot::of_key(key)));
                let changed = keys.into_iter().filter(|_| !row.reads());
                self.written.extend(changed.map(|key| (key.to_vec(), self.queued.len())));
                self.queued.push(call);
            }
            Err(error) => _ = self.fail(error),
        }
    }

    /// The value of a key whose last queued write is a put or a delete.
    #[expect(clippy::option_option, reason = "it may be known that the key is absent")]
    pub(crate) fn own_value(&self, key: &[u8]) -> Option<Option<Vec<u8>>> {
        match arguments_of(&self.queued[*self.written.get(key)?])?[..] {
            [b"SET", _, value] => Some(Some(value.to_vec())),
            [b"DEL", ..] => Some(None),
            _ => None,
        }
    }

    pub(super) fn fail(&mut self, error: TransactionError) -> TransactionError {
        self.failure.get_or_insert_with(|| error.clone());
        error
    }

    /// The calls that release the marks of the absent keys that it has read, one for each slot.
    pub(crate) fn releases(&self) -> impl Iterator<Item = Call> {
        self.watched.iter().filter(|(_, signs)| has_marks(signs)).map(|(&slot, signs)| {
            let pairs = pairs_of(signs).flatten();
            Call { slot, bytes: call_of([&b"UNWATCH"[..]].into_iter().chain(pairs)), reads: false }
        })
    }
}

/// Whether one of the keys was absent: only the sign of a mark has a position.
pub(super) fn has_marks(signs: &Signs) -> bool {
    signs.values().any(|sign| sign.contains(&b'.'))
}

/// Each key with its sign.
pub(super) fn pairs_of(signs: &Signs) -> impl Iterator<Item = [&[u8]; 2]> + Clone {
    signs.iter().map(|(key, sign)| [&key[..], sign])
}

/// The command of a call and its keys, of which there is at least one.
pub(super) fn keys_of(call: &[u8]) -> Result<(&'static Row, Vec<&[u8]>), TransactionError> {
    let refuse = TransactionError::Unsupported;
    let args = arguments_of(call).ok_or(refuse("an empty command"))?;
    let row = Row::executed_for(&args).filter(|row| row.id.is_keyed());
    let row = row.ok_or(refuse("no command on keys, or its name is not in upper case"))?;
    if !row.accepts(args.len()) {
        return Err(refuse("a command with the wrong number of arguments"));
    }
    if row.keys.iter().any(|keys| keys.pattern(&args).is_some()) {
        return Err(refuse("patterns that read unnamed keys"));
    }
    let positions = row.keys.iter().flat_map(|keys| keys.find(args.len(), |at| args[at]));
    let keys: Vec<_> = positions.map(|at| args[at]).collect();
    if keys.is_empty() { Err(refuse("a command without keys")) } else { Ok((row, keys)) }
}

/// Defines the writes as methods of a transaction with the field `attempt`. The names that they use must be in scope.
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

        /// Queues a Redis command on keys of any slots. `arguments` starts with its name in upper case. Any other command
        /// ends the transaction with [`TransactionError::Unsupported`].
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
