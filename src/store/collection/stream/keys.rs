//! The B-tree keys of stream entries.
//!
//! A key is the ID's milliseconds plus a name: the whole ID for a plain entry, or only the sequence number for a packed
//! (compactly encoded) one. Within a millisecond, plain entries sort first, then packed ones, then metadata records.
//!
//! **Invariant:** no plain entry follows a packed one of the same millisecond, so the tree is in the order of IDs.

use sunstar_rdb::StreamId;

use crate::tree::{Item, Key};

/// The first name byte of a packed stream entry is this tag plus the byte length of its ID's sequence number.
const PACKED_NAME_TAG: u8 = 0xF0;

/// Only stream IDs whose millisecond part is below this get the compact tree key. A higher ID keeps its full-length
/// key, which sorts after the compact ones.
pub(super) const FIRST_UNPACKABLE_ID_MS: u64 = (PACKED_NAME_TAG as u64) << 56;

pub(super) struct PackedEntryId {
    ms: u64,
    bytes: [u8; 9],
    name_offset: usize,
}

impl PackedEntryId {
    /// Returns the packed tree key for a stream ID, or `None` if the ID cannot be packed.
    #[inline]
    pub(super) fn from_id(id: StreamId) -> Option<Self> {
        let [ms, sequence] = id.parts();
        let mut bytes = [0; 9];
        bytes[1..].copy_from_slice(&sequence.to_be_bytes());
        let zeros = u8::try_from(sequence.leading_zeros() / 8).expect("at most eight");
        bytes[usize::from(zeros)] = PACKED_NAME_TAG + 8 - zeros;
        let is_packable = ms < FIRST_UNPACKABLE_ID_MS && id != StreamId::ZERO;
        is_packable.then_some(Self { ms, bytes, name_offset: zeros.into() })
    }

    #[inline]
    pub(super) fn key(&self) -> Key<'_> {
        (self.ms, &self.bytes[self.name_offset..])
    }
}

/// Returns whether `name`, a stream entry's key in the tree, is in the compact form instead of a full 16-byte ID.
#[inline]
pub(crate) const fn is_packed(name: &[u8]) -> bool {
    matches!(name, [first, ..] if *first >= PACKED_NAME_TAG && name.len() <= 9)
}

/// Decodes a stream entry's ID from its tree key.
#[inline]
pub(super) fn entry_id_of(Item { order, name, .. }: Item<'_>) -> StreamId {
    if !is_packed(name) {
        return StreamId::from_bytes(name);
    }
    StreamId::new(order, name[1..].iter().fold(0, |sum, &byte| sum << 8 | u64::from(byte)))
}
