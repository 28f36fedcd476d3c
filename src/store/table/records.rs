//! The names of records: entries that the server keeps among a slot's keys, and that no client sees.
//!
//! A record is hashed, counted, undone, expired and moved like a key. The first byte of its name says what it is, and
//! names that begin with a digit belong to `ONCE`. The store indexes some kinds by their names.

use sunstar_base::Slot;
use sunstar_base::locked_key::{LockedKey, bytes_of};

pub(crate) const WATCH_PREFIX: u8 = b'?';

/// The name prefix of a call, reply or value that is stored temporarily for a chunked transfer.
pub const STAGED_DATA_PREFIX: u8 = b'&';

/// The name prefix of a blocked client's record.
pub const WAITER_PREFIX: u8 = b'!';

/// The name prefix of a key's queue of blocked clients.
pub const WAIT_QUEUE_PREFIX: u8 = b'>';

/// The name of a slot's prepare record. For a range, it is stored in the first slot, with the last slot appended.
pub const PREPARE: u8 = b'#';

/// The name prefix of a transaction's commit decision. The transaction's nonce follows.
pub const DECISION_PREFIX: u8 = b'^';

/// The name of a slot's fence: the counter that keeps aborted transactions from committing later.
pub const FENCE_RECORD: u8 = b'|';

/// The name prefix of a slot lock. The lock's nonce and keys follow.
pub(crate) const SLOT_LOCK_PREFIX: u8 = b'~';

/// The name prefix of a key lock. The lock's kind, owner, rank and keys follow.
pub const KEY_LOCK_PREFIX: u8 = b'@';

/// The name of the cluster's function libraries. It holds a tag that changes with the content, then the libraries.
pub const LIBRARIES_RECORD: &[u8] = b"$libraries";

/// Returns whether an internal record is temporary: for a `WATCH`, blocked client, transfer, transaction or lock.
pub(crate) fn is_transient_record(name: &[u8]) -> bool {
    matches!(
        name,
        [
            WATCH_PREFIX
                | STAGED_DATA_PREFIX
                | WAITER_PREFIX
                | WAIT_QUEUE_PREFIX
                | PREPARE
                | DECISION_PREFIX
                | FENCE_RECORD
                | SLOT_LOCK_PREFIX
                | KEY_LOCK_PREFIX,
            ..
        ]
    )
}

/// Returns the record name of the commit decision of the transaction with this nonce.
pub fn decision_name(nonce: u64) -> [u8; 9] {
    let mut name = [DECISION_PREFIX; 9];
    name[1..].copy_from_slice(&nonce.to_le_bytes());
    name
}

/// Returns the name of the record that temporarily holds large value `number` of the transaction with ID `nonce`.
pub fn staged_value_name(nonce: u64, number: u32) -> Vec<u8> {
    [&[STAGED_DATA_PREFIX][..], &nonce.to_le_bytes(), &number.to_le_bytes()].concat()
}

/// Returns the name of the prepare record of one slot, or of a range that ends at `last`.
pub fn prepare_name(last: Option<Slot>) -> Vec<u8> {
    [PREPARE].into_iter().chain(last.into_iter().flat_map(|it| it.number().to_le_bytes())).collect()
}

/// The name of a slot lock on these keys and slots, which are sorted.
pub fn slot_lock_name(nonce: u64, keys: &[LockedKey]) -> Vec<u8> {
    [&[SLOT_LOCK_PREFIX][..], &nonce.to_le_bytes(), &bytes_of(keys)].concat()
}
