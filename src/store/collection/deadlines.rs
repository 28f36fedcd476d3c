//! How a large hash keeps the deadlines of its fields. Format: `schema/collections.md`.
//!
//! ```text
//! items   order:  hash of the name …            TIMED + hash of the name …
//!         value:  value                         value, deadline
//! index   key:    deadline, hash of the name …  one row for each timed item
//! ```
//!
//! A timed item is an item like any other, so whatever hashes, undoes, shares or moves a collection does so with deadlines
//! too, and the first deadline of a hash rewrites no other field. The index follows from the items.

use super::element::{Element, Kind};
use crate::tree::{Item, Tree};

/// The bit in a hash field's sort key that marks it as having a deadline. It is above the name's 48-bit hash.
pub(super) const TTL_BIT: u64 = 1 << 48;

pub(super) const DEADLINE_BYTES: usize = 6;

/// The latest deadline, in milliseconds: the year 10,889.
pub(super) const DEADLINE_MAX: u64 = (1 << 48) - 1;

/// The most field deadlines that are searched linearly. An index would double the memory of a small hash.
pub(super) const UNINDEXED_DEADLINES_MAX: usize = 31;

/// Returns whether a hash field's stored value ends with an expiry time.
#[inline]
pub(super) fn has_deadline(kind: Kind, order: u64) -> bool {
    kind == Kind::Hash && order >= TTL_BIT
}

/// Checks that a hash field's encoded value, from untrusted input, ends with a non-zero expiry time.
pub(super) fn ends_with_deadline(value: &[u8]) -> bool {
    value.last_chunk::<DEADLINE_BYTES>().is_some_and(|deadline| *deadline != [0; DEADLINE_BYTES])
}

pub(super) fn append_deadline(value: &[u8], deadline: u64) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(value.len() + DEADLINE_BYTES);
    sunstar_meter::append_with_yields(&mut bytes, value);
    bytes.extend_from_slice(&deadline.min(DEADLINE_MAX).to_le_bytes()[..DEADLINE_BYTES]);
    bytes
}

/// Splits a hash's item into its field and its deadline, which is 0 if the field does not expire.
pub(super) fn split_deadline(item: Item<'_>) -> (Element<'_>, u64) {
    if item.order < TTL_BIT {
        return (item.into(), 0);
    }
    let (value, stored) = item.value.split_at(item.value.len() - DEADLINE_BYTES);
    let mut deadline = [0; size_of::<u64>()];
    deadline[..DEADLINE_BYTES].copy_from_slice(stored);
    (Element { name: item.name, value }, u64::from_le_bytes(deadline))
}

/// Returns a field's key in the expiry index: its deadline and name hash. The caller adds a counter on collisions.
fn deadline_index_key(item: Item<'_>) -> (u64, [u8; 4]) {
    let [_, _, a, b, low @ ..] = item.order.to_be_bytes();
    (split_deadline(item).1 << 16 | u64::from(u16::from_be_bytes([a, b])), low)
}

pub(super) fn add_to_deadline_index(index: &mut Tree, item: Item<'_>) {
    let (order, low) = deadline_index_key(item);
    for ordinal in 0_u32.. {
        let (name, mut is_taken) = (deadline_index_row_name(low, ordinal), false);
        let name = if ordinal == 0 { &low[..] } else { &name[..] };
        index.put(Item { order, name, value: &[] }, &mut |_| is_taken = true);
        if !is_taken {
            return;
        }
    }
}

/// Removes a hash field from the index of expiry times. Fields with equal index keys have interchangeable, numbered
/// rows, so the highest-numbered one is removed.
pub(super) fn remove_from_deadline_index(index: &mut Tree, item: Item<'_>) {
    let (order, low) = deadline_index_key(item);
    index.remove(index.rank((order, &deadline_index_row_name(low, u32::MAX))) - 1, &mut |_| {});
}

fn deadline_index_row_name(low: [u8; 4], ordinal: u32) -> [u8; 8] {
    (u64::from(u32::from_be_bytes(low)) << 32 | u64::from(ordinal)).to_be_bytes()
}
