//! Opaque bytes that the host stores in the replicated state.
//!
//! Besides keys, replicas agree on the progress of their group's slot migrations and, in one group, on the whole
//! cluster's slot ownership. The host maintains that data and stores it here, so that the state hash and every snapshot
//! include it.
//!
//! The bytes are only ever replaced as a whole, so a snapshot can share them.

use sunstar_base::Bytes;
use sunstar_base::limits::ANNEX_MAX;
use sunstar_store::encoding::content_hash;

const HASH_SEED: u64 = 0x6d1f_0b83_c25e_97a4;

/// The bytes of each record of metadata in a snapshot, except the last.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// The host's opaque metadata and its hash.
#[derive(Clone, Default)]
pub(crate) struct HostMetadata {
    /// The encoded metadata, whose size `new` checks.
    bytes: Bytes,
    /// The hash of `bytes`; 0 if there are none.
    hash: u64,
}

impl HostMetadata {
    /// Wraps and hashes the host's metadata.
    ///
    /// # Panics
    /// If `bytes` exceeds the size limit for metadata.
    pub(crate) fn new(bytes: Bytes) -> Self {
        let count = bytes.len();
        assert!(count <= ANNEX_MAX, "an annex of {count} bytes, more than {ANNEX_MAX}");
        let hash = hash_metadata(&bytes);
        Self { bytes, hash }
    }

    pub(crate) const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub(crate) const fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn recomputed_hash(&self) -> u64 {
        hash_metadata(&self.bytes)
    }

    /// Returns the bytes of the snapshot's record that begins at `at`; empty at the end.
    pub(crate) fn snapshot_chunk_at(&self, at: usize) -> &[u8] {
        let rest = &self.bytes[at..];
        &rest[..rest.len().min(CHUNK_BYTES)]
    }
}

fn hash_metadata(bytes: &[u8]) -> u64 {
    if bytes.is_empty() { 0 } else { content_hash::of_bytes(HASH_SEED, bytes) }
}
