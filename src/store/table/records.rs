//! The names of records: entries that the server keeps among a slot's keys, and that no client sees.
//!
//! A record is hashed, counted, undone, expired and moved like a key. The first byte of its name says what it is, and
//! names that begin with a digit belong to `ONCE`. The store indexes some kinds by their names.

use sunstar_base::Slot;
use sunstar_base::locked_key::{LockedKey, bytes_of};

pub(crate) const WATCH_PREFIX: u8 = b'?';

/// The name prefix of a call, reply or value that is stored temporarily for a piecewise transfer.
pub const PIECEWISE_TRANSFER_PREFIX: u8 = b'&';

/// The name of the record by which a restore keeps clients out of a slot. Its prefix makes it transient.
pub const CLOSED_RECORD_NAME: &[u8] = b"&closed";

/// The name prefix of a blocked client's record.
pub const WAITER_PREFIX: u8 = b'!';

/// The name prefix of a key's queue of blocked clients.
pub const WAITER_QUEUE_PREFIX: u8 = b'>';

/// The name of the hidden entry that stores a slot's prepared (two-phase commit) transaction. For a range of slots, it
/// is stored in the first, with the last slot's number appended to the name.
pub const HOLD_RECORD_NAME: u8 = b'#';

/// The name prefix of a transaction's commit decision. The transaction's nonce follows.
pub const TXN_DECISION_PREFIX: u8 = b'^';

/// The name of a slot's fence: the counter that keeps aborted transactions from committing later.
pub const TXN_FENCE_RECORD_NAME: u8 = b'|';

/// The name prefix of a slot lock. The lock's nonce and keys follow.
pub(crate) const SLOT_LOCK_PREFIX: u8 = b'~';

/// The name prefix of a key lock. The lock's kind, owner, rank and keys follow.
pub const KEY_LOCK_PREFIX: u8 = b'@';

/// The name of the record that stores the Redis function libraries, preceded by a tag that changes whenever they do.
pub const LIBRARIES_RECORD_NAME: &[u8] = b"$libraries";

/// The name prefix of a feed's definition. The feed's database and key prefix follow.
pub(crate) const FEED_DEFINITION_PREFIX: u8 = b'*';

/// The name prefix of a feed's history. The feed's database and key prefix follow.
pub(crate) const FEED_HISTORY_PREFIX: u8 = b'%';

/// Returns whether a restore drops an internal record: that of a `WATCH`, blocked client, transfer, transaction or lock,
/// or a feed's history.
pub(crate) fn is_transient_record(name: &[u8]) -> bool {
    matches!(
        name,
        [
            WATCH_PREFIX
                | PIECEWISE_TRANSFER_PREFIX
                | WAITER_PREFIX
                | WAITER_QUEUE_PREFIX
                | HOLD_RECORD_NAME
                | TXN_DECISION_PREFIX
                | TXN_FENCE_RECORD_NAME
                | SLOT_LOCK_PREFIX
                | KEY_LOCK_PREFIX
                | FEED_HISTORY_PREFIX,
            ..
        ]
    )
}

/// Returns the record name of the commit decision of the transaction with this nonce.
pub fn txn_decision_record_name(nonce: u64) -> [u8; 9] {
    let mut name = [TXN_DECISION_PREFIX; 9];
    name[1..].copy_from_slice(&nonce.to_le_bytes());
    name
}

/// Returns the name of the record that temporarily holds large value `number` of the transaction with ID `nonce`.
pub fn temp_txn_value_record_name(nonce: u64, number: u32) -> Vec<u8> {
    [&[PIECEWISE_TRANSFER_PREFIX][..], &nonce.to_le_bytes(), &number.to_le_bytes()].concat()
}

/// Returns the name under which a prepared transaction is stored, for one slot or a slot range that ends at `last`.
pub fn hold_record_name(last: Option<Slot>) -> Vec<u8> {
    let last_slot = last.into_iter().flat_map(|it| it.number().to_le_bytes());
    [HOLD_RECORD_NAME].into_iter().chain(last_slot).collect()
}

/// Returns the name of the internal record that stores a lock on `keys`, a sorted list of keys and whole slots.
pub fn slot_lock_record_name(nonce: u64, keys: &[LockedKey]) -> Vec<u8> {
    [&[SLOT_LOCK_PREFIX][..], &nonce.to_le_bytes(), &bytes_of(keys)].concat()
}
