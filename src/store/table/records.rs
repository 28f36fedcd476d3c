//! The names of records: entries that the server keeps among a slot's keys, and that no client sees.
//!
//! A record is hashed, counted, undone, expired and moved like a key. The first byte of its name says what it is, and
//! names that begin with a digit belong to `ONCE`. The store indexes some kinds by their names.

use sunstar_base::Slot;
use sunstar_base::locked_key::{LockedKey, bytes_of};

/// What the name of a mark begins with.
pub(crate) const MARK: u8 = b'?';

/// What the name of a staged call, reply or value begins with.
pub const STAGED: u8 = b'&';

/// What the name of a waiting client's record begins with.
pub const WAITER: u8 = b'!';

/// What the name of a key's line of waiting clients begins with.
pub const LINE: u8 = b'>';

/// The name of a slot's hold. That of a range is in its first slot, and the last slot follows in its name.
pub const HOLD: u8 = b'#';

/// What the name of a decision begins with. Its transaction's nonce follows.
pub const DECISION: u8 = b'^';

/// The name of a slot's fence.
pub const FENCE: u8 = b'|';

/// What the name of a slot lock begins with. Its nonce and its keys follow.
pub(crate) const SLOT_LOCK: u8 = b'~';

/// What the name of a lock begins with. Its kind, owner, rank and keys follow.
pub const LOCK: u8 = b'@';

/// The name of the cluster's function libraries. It holds a tag that changes with the content, then the libraries.
pub const LIBRARIES: &[u8] = b"$libraries";

/// Whether a record of this name is a mark. Those of waiters, pieces, transactions and locks are counted with them.
pub(crate) fn is_mark(name: &[u8]) -> bool {
    matches!(name, [MARK | STAGED | WAITER | LINE | HOLD | DECISION | FENCE | SLOT_LOCK | LOCK, ..])
}

/// The name of the decision of the transaction with this nonce.
pub fn decision_name(nonce: u64) -> [u8; 9] {
    let mut name = [DECISION; 9];
    name[1..].copy_from_slice(&nonce.to_le_bytes());
    name
}

/// The name of the value with this number that the transaction with this nonce has staged in a slot.
pub fn staged_value_name(nonce: u64, number: u32) -> Vec<u8> {
    [&[STAGED][..], &nonce.to_le_bytes(), &number.to_le_bytes()].concat()
}

/// The name of the hold of a slot, or of a range that ends at `last`.
pub fn hold_name(last: Option<Slot>) -> Vec<u8> {
    [HOLD].into_iter().chain(last.into_iter().flat_map(|it| it.number().to_le_bytes())).collect()
}

/// The name of a slot lock on these keys and slots, which are sorted.
pub fn slot_lock_name(nonce: u64, keys: &[LockedKey]) -> Vec<u8> {
    [&[SLOT_LOCK][..], &nonce.to_le_bytes(), &bytes_of(keys)].concat()
}
