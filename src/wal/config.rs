//! The write-ahead log's settings, and the per-segment checksum salts that are derived from them.

use super::{LogOwner, segment};

/// The settings of a log.
#[derive(Clone, Copy, Debug)]
pub struct LogConfig {
    /// The owner of the log.
    pub owner: LogOwner,
    /// The size of each segment file: at least 8 whole blocks, and [`super::SEGMENT_BYTES_MIN`] in production.
    pub segment_bytes: u64,
    /// The seed of the segment salts. Constant for a log, and secret, so that no payload can imitate a batch.
    pub salt_seed: u64,
}

impl LogConfig {
    /// Returns the salt of the segment with sequence number `order`, started in process run `run`.
    pub(super) fn salt(&self, order: u64, run: u32) -> u64 {
        segment::segment_salt(self.per_core_salt_seed(), order, run)
    }

    /// Returns the sequence number of the segment with this salt, or `None` if the salt is not from this log.
    pub(super) fn segment_sequence_from_salt(&self, salt: u64, run: u32) -> Option<u64> {
        segment::segment_sequence_from_salt(self.per_core_salt_seed(), salt, run)
    }

    /// Returns the seed for this log's segment salts, which differs from those of the node's other cores.
    pub(super) fn per_core_salt_seed(&self) -> u64 {
        self.salt_seed ^ u64::from(self.owner.core.0) << 48
    }
}
