//! What the host of a machine keeps in its state: bytes that the machine does not look into.
//!
//! Replicas agree on more than keys: how far the moves of their group's slots are, and in one group who owns
//! what in the whole cluster. Those who apply entries see to that. Encoded, it is kept here, so that it is
//! part of the state by which replicas are compared, and comes with every snapshot.
//!
//! The bytes are replaced whole and never written to: a snapshot holds a reference.

use sunstar_base::Bytes;
use sunstar_base::limits::ANNEX_MAX;
use sunstar_store::encoding::content_hash;

/// Seed of the metadata's hash.
const SEED: u64 = 0x6d1f_0b83_c25e_97a4;

/// The bytes of each record of metadata in a snapshot, except the last.
pub(crate) const PART_BYTES: usize = 64 << 10;

/// The bytes and their hash.
#[derive(Clone, Default)]
pub(crate) struct Metadata {
    /// At most `ANNEX_MAX` bytes.
    bytes: Bytes,
    /// The hash of `bytes`; 0 if there are none.
    hash: u64,
}

impl Metadata {
    /// # Panics
    /// If there are more than `ANNEX_MAX` bytes.
    pub(crate) fn new(bytes: Bytes) -> Self {
        let count = bytes.len();
        assert!(count <= ANNEX_MAX, "an annex of {count} bytes, more than {ANNEX_MAX}");
        let hash = hash_of(&bytes);
        Self { bytes, hash }
    }

    pub(crate) const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub(crate) const fn hash(&self) -> u64 {
        self.hash
    }

    /// The hash, computed anew from the bytes.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        hash_of(&self.bytes)
    }

    /// The bytes of the snapshot's record that begins at `at`; empty at the end.
    pub(crate) fn part(&self, at: usize) -> &[u8] {
        let rest = &self.bytes[at..];
        &rest[..rest.len().min(PART_BYTES)]
    }
}

fn hash_of(bytes: &[u8]) -> u64 {
    if bytes.is_empty() { 0 } else { content_hash::of_bytes(SEED, bytes) }
}
