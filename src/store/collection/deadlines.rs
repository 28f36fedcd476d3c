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

/// In the order of a hash's item, above the bits of the name's hash.
pub(super) const TIMED: u64 = 1 << 48;

pub(super) const DEADLINE_BYTES: usize = 6;

/// The latest deadline, in milliseconds: the year 10,889.
pub(super) const DEADLINE_MAX: u64 = (1 << 48) - 1;

/// So few deadlines are searched one by one. An index would double the memory of a small hash.
pub(super) const UNINDEXED_MAX: usize = 31;

/// Whether the item ends with a deadline.
#[inline]
pub(super) fn is_timed(kind: Kind, order: u64) -> bool {
    kind == Kind::Hash && order >= TIMED
}

/// Whether bytes from outside can be the value of a timed item.
pub(super) fn is_valid(value: &[u8]) -> bool {
    value.last_chunk::<DEADLINE_BYTES>().is_some_and(|deadline| *deadline != [0; DEADLINE_BYTES])
}

/// The value of a timed item.
pub(super) fn join(value: &[u8], deadline: u64) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(value.len() + DEADLINE_BYTES);
    sunstar_meter::extend(&mut bytes, value);
    bytes.extend_from_slice(&deadline.min(DEADLINE_MAX).to_le_bytes()[..DEADLINE_BYTES]);
    bytes
}

/// The field in an item of a hash, and its deadline or 0.
pub(super) fn split(item: Item<'_>) -> (Element<'_>, u64) {
    if item.order < TIMED {
        return (item.into(), 0);
    }
    let (value, stored) = item.value.split_at(item.value.len() - DEADLINE_BYTES);
    let mut deadline = [0; size_of::<u64>()];
    deadline[..DEADLINE_BYTES].copy_from_slice(stored);
    (Element { name: item.name, value }, u64::from_le_bytes(deadline))
}

/// Where a timed item stands in the index. The name of the row goes on with an ordinal from the second item on that has the
/// same hash and deadline.
fn row_of(item: Item<'_>) -> (u64, [u8; 4]) {
    let [_, _, a, b, low @ ..] = item.order.to_be_bytes();
    (split(item).1 << 16 | u64::from(u16::from_be_bytes([a, b])), low)
}

pub(super) fn add_row(index: &mut Tree, item: Item<'_>) {
    let (order, low) = row_of(item);
    for ordinal in 0_u32.. {
        let (name, mut is_taken) = (name_of_row(low, ordinal), false);
        let name = if ordinal == 0 { &low[..] } else { &name[..] };
        index.put(Item { order, name, value: &[] }, &mut |_| is_taken = true);
        if !is_taken {
            return;
        }
    }
}

/// Of rows that differ only in their ordinals it removes the last.
pub(super) fn remove_row(index: &mut Tree, item: Item<'_>) {
    let (order, low) = row_of(item);
    index.remove(index.rank((order, &name_of_row(low, u32::MAX))) - 1, &mut |_| {});
}

fn name_of_row(low: [u8; 4], ordinal: u32) -> [u8; 8] {
    (u64::from(u32::from_be_bytes(low)) << 32 | u64::from(ordinal)).to_be_bytes()
}
