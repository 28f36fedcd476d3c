//! A segment's header: its owner, its sequence number, and the salt of its batches.
//!
//! The header fits one 512-byte sector, so a torn write leaves either the old header or the new one.

use sunstar_base::checksum::crc32c;
use sunstar_base::{ClusterId, CoreId, Incarnation, NodeId};

use super::field::{put_at, u16_at, u32_at, u64_at};
use super::{BLOCK, BatchNumber, LogError, LogOwner, SegmentId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) owner: LogOwner,
    /// The segment's sequence number in the log. Never reused.
    pub(super) sequence: u64,
    /// The salt that every batch in the segment must carry.
    pub(super) salt: u64,
    /// The number of the segment's first batch (its preamble).
    pub(super) first_batch: BatchNumber,
    /// Which run of the server process started the segment. The number rises with each restart.
    pub(super) restart_count: u32,
    /// All batches up to this number were durable when the segment was started.
    pub(super) durable_upto: BatchNumber,
}

impl SegmentHeader {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let mut bytes = [0; SECTOR_BYTES];
        put_at(&mut bytes, AT_MAGIC, MAGIC);
        put_at(&mut bytes, AT_VERSION, &VERSION.to_le_bytes());
        put_at(&mut bytes, AT_CLUSTER, &self.owner.cluster.0.to_le_bytes());
        put_at(&mut bytes, AT_NODE, &self.owner.node.0.to_le_bytes());
        put_at(&mut bytes, AT_INCARNATION, &self.owner.incarnation.0.to_le_bytes());
        put_at(&mut bytes, AT_CORE, &self.owner.core.0.to_le_bytes());
        put_at(&mut bytes, AT_RESTART_COUNT, &self.restart_count.to_le_bytes());
        put_at(&mut bytes, AT_SEQUENCE, &self.sequence.to_le_bytes());
        put_at(&mut bytes, AT_SALT, &self.salt.to_le_bytes());
        put_at(&mut bytes, AT_FIRST_BATCH, &self.first_batch.0.to_le_bytes());
        put_at(&mut bytes, AT_DURABLE_UPTO, &self.durable_upto.0.to_le_bytes());
        let crc = crc32c(&bytes[CRC_INPUT_START..]);
        put_at(&mut bytes, AT_CRC, &crc.to_le_bytes());
        assert_eq!(Self::read(&bytes), *self, "a segment's header does not read back");
        out.extend_from_slice(&bytes);
        out.resize(out.len() + BLOCK - SECTOR_BYTES, 0);
    }

    /// Decodes the header in a segment's first block, whatever its owner. Returns `None` if the block is blank.
    ///
    /// # Errors
    /// If it is damaged or of an unknown version.
    pub(super) fn decode_any_owner(
        segment: SegmentId,
        block: &[u8],
    ) -> Result<Option<Self>, LogError> {
        let bytes = block.get(..SECTOR_BYTES).ok_or(LogError::DamagedHeader { segment })?;
        if bytes.iter().all(|&byte| byte == 0) {
            return Ok(None);
        }
        let version = u32_at(bytes, AT_VERSION);
        let whole = crc32c(&bytes[CRC_INPUT_START..]) == u32_at(bytes, AT_CRC);
        if !bytes.starts_with(MAGIC) || (version == VERSION && !whole) {
            return Err(LogError::DamagedHeader { segment });
        }
        if version != VERSION {
            return Err(LogError::UnknownVersion { segment, found: version, expected: VERSION });
        }
        Ok(Some(Self::read(bytes)))
    }

    fn read(bytes: &[u8]) -> Self {
        Self {
            owner: LogOwner {
                cluster: ClusterId(u64_at(bytes, AT_CLUSTER)),
                node: NodeId(u64_at(bytes, AT_NODE)),
                incarnation: Incarnation(u64_at(bytes, AT_INCARNATION)),
                core: CoreId(u16_at(bytes, AT_CORE)),
            },
            sequence: u64_at(bytes, AT_SEQUENCE),
            salt: u64_at(bytes, AT_SALT),
            first_batch: BatchNumber(u64_at(bytes, AT_FIRST_BATCH)),
            restart_count: u32_at(bytes, AT_RESTART_COUNT),
            durable_upto: BatchNumber(u64_at(bytes, AT_DURABLE_UPTO)),
        }
    }

    /// Fails if the segment belongs to a log other than `expected`'s.
    pub(super) fn check_owner(
        &self,
        segment: SegmentId,
        expected: &LogOwner,
    ) -> Result<(), LogError> {
        let found = &self.owner;
        let parts = [
            ("cluster", found.cluster.0, expected.cluster.0),
            ("node", found.node.0, expected.node.0),
            ("incarnation", found.incarnation.0, expected.incarnation.0),
            ("core", u64::from(found.core.0), u64::from(expected.core.0)),
        ];
        match parts.into_iter().find(|(_, found, expected)| found != expected) {
            Some((what, found, expected)) => {
                Err(LogError::ForeignSegment { segment, what, found, expected })
            }
            None => Ok(()),
        }
    }
}

/// Returns the salt of the segment with sequence number `order`, started in process run `run`.
///
/// Salts differ within a log because no run reuses a sequence number. The seed makes them differ between logs, so that
/// one log never accepts another's batch.
pub(super) fn segment_salt(seed: u64, order: u64, run: u32) -> u64 {
    mix_bits(mix_bits(seed ^ mix_bits(order)) ^ u64::from(run))
}

/// Inverts `segment_salt`: returns the segment's sequence number, or `None` for an invalid salt. Without the seed, one
/// guess in 2^32 yields a valid salt.
pub(super) fn segment_sequence_from_salt(seed: u64, salt: u64, run: u32) -> Option<u64> {
    let without_run = unmix_bits(unmix_bits(salt) ^ u64::from(run));
    let order = unmix_bits(without_run ^ seed);
    (order < SEQUENCE_MAX).then_some(order)
}

/// An upper bound on segment sequence numbers, which no log reaches.
const SEQUENCE_MAX: u64 = 1 << 32;

/// The finalizer of splitmix64: a bijection that spreads each bit over the whole word.
pub(super) fn mix_bits(value: u64) -> u64 {
    let value = value.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    value ^ (value >> 31)
}

/// Inverts `mix_bits` by reversing its steps. The factors are the inverses modulo 2^64.
fn unmix_bits(value: u64) -> u64 {
    let value = (value ^ (value >> 31) ^ (value >> 62)).wrapping_mul(0x3196_42B2_D24D_8EC3);
    let value = (value ^ (value >> 27) ^ (value >> 54)).wrapping_mul(0x96DE_1B17_3F11_9089);
    let value = value ^ (value >> 30) ^ (value >> 60);
    value.wrapping_sub(0x9E37_79B9_7F4A_7C15)
}

/// The number of bytes that a disk writes atomically.
pub(super) const SECTOR_BYTES: usize = 512;

const MAGIC: &[u8; 8] = b"SUNSTLOG";
const VERSION: u32 = 1;

const AT_MAGIC: usize = 0;
const AT_VERSION: usize = 8;
const AT_CRC: usize = 12;
/// The offset of the first checksummed byte. The checksum covers the rest of the sector.
const CRC_INPUT_START: usize = 16;
const AT_CLUSTER: usize = 16;
const AT_NODE: usize = 24;
const AT_INCARNATION: usize = 32;
const AT_CORE: usize = 40;
const AT_RESTART_COUNT: usize = 44;
const AT_SEQUENCE: usize = 48;
const AT_SALT: usize = 56;
const AT_FIRST_BATCH: usize = 64;
const AT_DURABLE_UPTO: usize = 72;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segments_sequence_number_can_be_derived_from_its_salt() {
        for order in [0, 1, 77, SEQUENCE_MAX - 1] {
            let salt = segment_salt(0x5EED, order, 3);
            assert_eq!(segment_sequence_from_salt(0x5EED, salt, 3), Some(order));
            assert_eq!(segment_sequence_from_salt(0x5EED, salt, 4), None);
            assert_eq!(segment_sequence_from_salt(0x5EEE, salt, 3), None);
        }
    }
}
