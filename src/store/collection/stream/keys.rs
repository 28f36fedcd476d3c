//! The keys of entries in the tree.
//!
//! An entry's order is the milliseconds of its ID. A plain entry's name is the whole ID, and a packed one's only the
//! sequence number. Such a short name sorts behind the plain ones of its millisecond, and before the records.
//!
//! **Invariant:** no plain entry follows a packed one of the same millisecond, so the tree is in the order of IDs.

use sunstar_rdb::StreamId;

use crate::tree::{Item, Key};

/// A short name is this byte plus a count, and then so many bytes.
const SHORT: u8 = 0xF0;

/// From this millisecond on, whole IDs would sort behind short names. Such entries are plain.
pub(super) const PACKED_END_MS: u64 = (SHORT as u64) << 56;

/// The key of a packed entry.
pub(super) struct ShortKey {
    ms: u64,
    bytes: [u8; 9],
    /// Where the name begins in `bytes`.
    start: usize,
}

impl ShortKey {
    /// `None` if no packed entry can have this ID.
    #[inline]
    pub(super) fn of(id: StreamId) -> Option<Self> {
        let [ms, sequence] = id.parts();
        let mut bytes = [0; 9];
        bytes[1..].copy_from_slice(&sequence.to_be_bytes());
        let zeros = u8::try_from(sequence.leading_zeros() / 8).expect("at most eight");
        bytes[usize::from(zeros)] = SHORT + 8 - zeros;
        (ms < PACKED_END_MS && id != StreamId::ZERO).then_some(Self {
            ms,
            bytes,
            start: zeros.into(),
        })
    }

    #[inline]
    pub(super) fn key(&self) -> Key<'_> {
        (self.ms, &self.bytes[self.start..])
    }
}

/// Whether an element of a stream is named like a packed entry.
#[inline]
pub(crate) const fn is_packed(name: &[u8]) -> bool {
    matches!(name, [first, ..] if *first >= SHORT && name.len() <= 9)
}

/// The ID of an entry.
#[inline]
pub(super) fn id_of(Item { order, name, .. }: Item<'_>) -> StreamId {
    if !is_packed(name) {
        return StreamId::from_bytes(name);
    }
    StreamId::new(order, name[1..].iter().fold(0, |sum, &byte| sum << 8 | u64::from(byte)))
}
