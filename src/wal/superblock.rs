//! The superblock, which identifies the node that owns a data directory.
//!
//! Two slots of one block each, written in turn: an unfinished write damages one at most. Each names
//! its own slot, so that a misdirected write is not taken for the other slot's.
//!
//! An interrupted update leaves one damaged slot, and the other slot is used. Two damaged slots mean a lost node, never
//! a new one.

use sunstar_base::checksum::crc32c;
use sunstar_base::{ClusterId, CoreId, Incarnation, NodeId};

use super::field::{put_at, u16_at, u32_at, u64_at};
use super::{BLOCK, LogConfig, LogOwner};

/// The identity and layout of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Superblock {
    /// Incremented with each write. The slot with the higher sequence is current.
    pub sequence: u64,
    /// The ID of the cluster that the data directory belongs to.
    pub cluster: ClusterId,
    /// The ID of the node that owns the data directory.
    pub node: NodeId,
    /// Changes whenever the node's data directory is formatted.
    pub incarnation: Incarnation,
    /// The number of cores that have a log in this directory.
    pub core_count: u16,
    /// The number of groups at the cluster's first start, or 0 if this node joined later.
    pub initial_group_count: u32,
    /// Bytes of each log segment.
    pub segment_bytes: u64,
    /// The generation of the per-core directories. Incremented when `core_count` or `segment_bytes` changes.
    pub generation: u32,
    /// The random seed for the checksum salts of all cores' log segments. It applies to the logs of this `generation`.
    pub segment_salt_seed: u64,
    /// Whether the directory was made in a closed cluster, so that peers must prove a secret before it has a table of users.
    pub is_born_closed: bool,
}

/// Why a superblock cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SuperblockError {
    /// The superblock was never written, because formatting the directory did not finish.
    #[error("the superblock is blank: the data directory was never formatted to the end")]
    Blank,
    /// Neither of the superblock's two copies (slots) can be read.
    #[error(
        "both slots of the superblock are damaged: this node's data is lost, and it must join the \
         cluster as a new node"
    )]
    Corrupt,
    /// The superblock has an unknown format version.
    #[error("the data directory has format version {found}, this sunstar reads {expected}")]
    UnknownVersion {
        /// The version in the superblock.
        found: u32,
        /// The version that this program reads.
        expected: u32,
    },
    /// The superblock's two copies have different owners, or different contents with the same sequence number.
    #[error("the slots of the superblock contradict each other")]
    CopiesDisagree,
}

/// The state of one of the superblock's two slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SuperblockCopyState {
    /// This copy of the superblock was never written.
    Blank,
    /// This copy of the superblock is corrupt, or is the other of the two copies written to the wrong place.
    Damaged,
    /// The slot has a format that this program cannot read.
    UnsupportedFormat(SuperblockError),
    /// This copy of the superblock is valid, and has the given contents.
    Valid(Superblock),
}

impl Superblock {
    /// The block to write into `slot`, 0 or 1: the one that does not hold the newest sequence.
    ///
    /// # Panics
    /// If there is no such slot.
    pub fn encode(&self, slot: u8) -> Vec<u8> {
        assert!(usize::from(slot) < COPY_COUNT, "no slot {slot}");
        let mut bytes = vec![0; BLOCK];
        put_at(&mut bytes, AT_MAGIC, MAGIC);
        put_at(&mut bytes, AT_VERSION, &VERSION.to_le_bytes());
        put_at(&mut bytes, AT_SEQUENCE, &self.sequence.to_le_bytes());
        put_at(&mut bytes, AT_CLUSTER, &self.cluster.0.to_le_bytes());
        put_at(&mut bytes, AT_NODE, &self.node.0.to_le_bytes());
        put_at(&mut bytes, AT_INCARNATION, &self.incarnation.0.to_le_bytes());
        put_at(&mut bytes, AT_SEGMENT_BYTES, &self.segment_bytes.to_le_bytes());
        put_at(&mut bytes, AT_INITIAL_GROUP_COUNT, &self.initial_group_count.to_le_bytes());
        put_at(&mut bytes, AT_CORE_COUNT, &self.core_count.to_le_bytes());
        put_at(&mut bytes, AT_GENERATION, &self.generation.to_le_bytes());
        put_at(&mut bytes, AT_SALT_SEED, &self.segment_salt_seed.to_le_bytes());
        (bytes[AT_COPY_NUMBER], bytes[AT_CORE_MAPPING]) = (slot, CORE_MAPPING);
        bytes[AT_BORN_CLOSED] = self.is_born_closed.into();
        let crc = crc32c(&bytes[CRC_INPUT_START..]);
        put_at(&mut bytes, AT_CRC, &crc.to_le_bytes());
        assert_eq!(Self::decode_copy(&bytes, slot), Ok(Some(*self)), "does not read back");
        bytes
    }

    /// Returns the log configuration for `core`.
    pub fn log_config(&self, core: CoreId) -> LogConfig {
        let Self { cluster, node, incarnation, segment_bytes, segment_salt_seed, .. } = *self;
        let owner = LogOwner { cluster, node, incarnation, core };
        LogConfig { owner, segment_bytes, salt_seed: segment_salt_seed }
    }

    /// Reads both slots (each as found; short or empty counts as damaged). Returns the newest
    /// superblock and the slot it is in.
    ///
    /// # Errors
    /// If neither slot is readable, one is of an unknown version, or they contradict each other.
    pub fn decode(slots: [&[u8]; COPY_COUNT]) -> Result<(Self, u8), SuperblockError> {
        if slots.iter().all(|slot| slot.iter().all(|&byte| byte == 0)) {
            return Err(SuperblockError::Blank);
        }
        match (Self::decode_copy(slots[0], 0)?, Self::decode_copy(slots[1], 1)?) {
            (Some(first), Some(second)) => first.pick_newer(second),
            (Some(first), None) => Ok((first, 0)),
            (None, Some(second)) => Ok((second, 1)),
            (None, None) => Err(SuperblockError::Corrupt),
        }
    }

    /// Decodes one of the superblock's two copies (slots) without comparing it with the other.
    ///
    /// # Panics
    /// If there is no such slot.
    pub fn inspect_copy(bytes: &[u8], slot: u8) -> SuperblockCopyState {
        assert!(usize::from(slot) < COPY_COUNT, "no slot {slot}");
        if bytes.iter().all(|&byte| byte == 0) {
            return SuperblockCopyState::Blank;
        }
        match Self::decode_copy(bytes, slot) {
            Ok(Some(superblock)) => SuperblockCopyState::Valid(superblock),
            Ok(None) => SuperblockCopyState::Damaged,
            Err(error) => SuperblockCopyState::UnsupportedFormat(error),
        }
    }

    /// Decodes one slot. Returns `None` if it is damaged.
    fn decode_copy(bytes: &[u8], slot: u8) -> Result<Option<Self>, SuperblockError> {
        let whole = bytes.len() == BLOCK
            && bytes.starts_with(MAGIC)
            && crc32c(&bytes[CRC_INPUT_START..]) == u32_at(bytes, AT_CRC);
        if !whole || bytes[AT_COPY_NUMBER] != slot {
            return Ok(None);
        }
        let (found, expected) = (u32_at(bytes, AT_VERSION), VERSION);
        if found != expected {
            return Err(SuperblockError::UnknownVersion { found, expected });
        }
        Ok((bytes[AT_CORE_MAPPING] == CORE_MAPPING).then(|| Self {
            sequence: u64_at(bytes, AT_SEQUENCE),
            cluster: ClusterId(u64_at(bytes, AT_CLUSTER)),
            node: NodeId(u64_at(bytes, AT_NODE)),
            incarnation: Incarnation(u64_at(bytes, AT_INCARNATION)),
            segment_bytes: u64_at(bytes, AT_SEGMENT_BYTES),
            initial_group_count: u32_at(bytes, AT_INITIAL_GROUP_COUNT),
            core_count: u16_at(bytes, AT_CORE_COUNT),
            generation: u32_at(bytes, AT_GENERATION),
            segment_salt_seed: u64_at(bytes, AT_SALT_SEED),
            is_born_closed: bytes[AT_BORN_CLOSED] != 0,
        }))
    }

    /// Returns the newer of the superblock's copies, `self` (slot 0) and `second` (slot 1), with its slot number.
    fn pick_newer(self, second: Self) -> Result<(Self, u8), SuperblockError> {
        let identity = |block: &Self| (block.cluster, block.node, block.incarnation);
        let same_write_differs = self.sequence == second.sequence && self != second;
        if identity(&self) != identity(&second) || same_write_differs {
            return Err(SuperblockError::CopiesDisagree);
        }
        Ok(if self.sequence >= second.sequence { (self, 0) } else { (second, 1) })
    }
}

const COPY_COUNT: usize = 2;
const MAGIC: &[u8; 8] = b"SUNSTSUP";
const VERSION: u32 = 1;
/// The rule that assigns logs to cores. Every release has this one.
const CORE_MAPPING: u8 = 1;

const AT_MAGIC: usize = 0;
const AT_CRC: usize = 8;
/// The checksum covers everything after itself, to the end of the block.
const CRC_INPUT_START: usize = 12;
const AT_VERSION: usize = 12;
const AT_SEQUENCE: usize = 16;
const AT_CLUSTER: usize = 24;
const AT_NODE: usize = 32;
const AT_INCARNATION: usize = 40;
const AT_SEGMENT_BYTES: usize = 48;
const AT_INITIAL_GROUP_COUNT: usize = 56;
const AT_CORE_COUNT: usize = 60;
const AT_COPY_NUMBER: usize = 62;
const AT_CORE_MAPPING: usize = 63;
const AT_GENERATION: usize = 64;
const AT_BORN_CLOSED: usize = 68;
const AT_SALT_SEED: usize = 72;

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_superblock(sequence: u64) -> Superblock {
        Superblock {
            sequence,
            cluster: ClusterId(7),
            node: NodeId(2),
            incarnation: Incarnation(3),
            core_count: 4,
            initial_group_count: 12,
            segment_bytes: 64 << 20,
            generation: 5,
            segment_salt_seed: 0xA1B2_C3D4_E5F6_0718,
            is_born_closed: true,
        }
    }

    #[test]
    fn the_newer_slot_wins() {
        let (old, new) = (sample_superblock(8), sample_superblock(9));
        assert_eq!(Superblock::decode([&old.encode(0), &new.encode(1)]), Ok((new, 1)));
        assert_eq!(Superblock::decode([&new.encode(0), &old.encode(1)]), Ok((new, 0)));
    }

    #[test]
    fn a_damaged_slot_falls_back_to_the_other() {
        let (old, new) = (sample_superblock(8), sample_superblock(9));
        let mut torn = new.encode(1);
        torn[AT_SEQUENCE] ^= 1;
        assert_eq!(Superblock::decode([&old.encode(0), &torn]), Ok((old, 0)));
        assert_eq!(Superblock::decode([&[], &new.encode(1)]), Ok((new, 1)));
        assert_eq!(Superblock::decode([&[], &torn]), Err(SuperblockError::Corrupt));
        assert_eq!(Superblock::decode([&[0; 4096], &[]]), Err(SuperblockError::Blank));
    }

    #[test]
    fn a_flipped_bit_anywhere_loses_the_slot() {
        let good = sample_superblock(1).encode(0);
        for position in 0..good.len() {
            let mut bad = good.clone();
            bad[position] ^= 0x10;
            let decoded = Superblock::decode([&bad, &[]]);
            assert_eq!(decoded, Err(SuperblockError::Corrupt), "{position}");
        }
    }

    #[test]
    fn a_misdirected_slot_counts_as_damaged() {
        let block = sample_superblock(1).encode(0);
        assert_eq!(Superblock::decode([&[], &block]), Err(SuperblockError::Corrupt));
    }

    #[test]
    fn contradicting_superblock_copies_are_refused() {
        let other = Superblock { node: NodeId(9), ..sample_superblock(2) };
        let slots = [&sample_superblock(1).encode(0)[..], &other.encode(1)];
        assert_eq!(Superblock::decode(slots), Err(SuperblockError::CopiesDisagree));
        let other = Superblock { core_count: 5, ..sample_superblock(1) };
        let slots = [&sample_superblock(1).encode(0)[..], &other.encode(1)];
        assert_eq!(Superblock::decode(slots), Err(SuperblockError::CopiesDisagree));
    }

    #[test]
    fn an_unknown_version_is_reported() {
        let mut block = sample_superblock(1).encode(0);
        block[AT_VERSION] = 2;
        let crc = crc32c(&block[CRC_INPUT_START..]);
        put_at(&mut block, AT_CRC, &crc.to_le_bytes());
        let refused = Superblock::decode([&block, &[]]);
        assert_eq!(refused, Err(SuperblockError::UnknownVersion { found: 2, expected: 1 }));
    }
}
