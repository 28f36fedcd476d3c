//! A log's settings, and the salts that follow from them.

use super::planted::{PlantedBug, is_planted};
use super::{Identity, segment};

/// The settings of a log.
#[derive(Clone, Copy, Debug)]
pub struct LogConfig {
    /// Whose log.
    pub identity: Identity,
    /// Bytes of each segment file: whole blocks, at least 8; [`super::SEGMENT_BYTES_MIN`] in service.
    pub segment_bytes: u64,
    /// Where the salts of a node's logs come from: always the same for one log, and known to nobody
    /// else, so that no payload is taken for a batch.
    pub seed: u64,
}

impl LogConfig {
    /// The salt of the segment of this order, begun in this life of the process.
    pub(super) fn salt(&self, order: u64, run: u32) -> u64 {
        let (order, run) = if is_planted(PlantedBug::SaltReused) { (0, 0) } else { (order, run) };
        segment::salt(self.seed_of_core(), order, run)
    }

    /// The order of the segment that has this salt; nothing if none of this log has.
    pub(super) fn order_of(&self, salt: u64, run: u32) -> Option<u64> {
        segment::order_of(self.seed_of_core(), salt, run)
    }

    /// The seed of this log, which differs from those of the node's other cores.
    pub(super) fn seed_of_core(&self) -> u64 {
        self.seed ^ u64::from(self.identity.core.0) << 48
    }
}
