//! The file that stores a node's current shard map. Format: `schema/map-file.md`.
//!
//! `wire` decodes the map. Here it is opaque bytes, with an epoch and a cluster id. A joining node receives the same
//! bytes from another node.

use sunstar_base::ClusterId;
use sunstar_base::checksum::crc32c;

use super::field::{put_at, u32_at, u64_at};

/// A shard map as stored on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardMapFile {
    /// The cluster that the shard map belongs to.
    pub cluster: ClusterId,
    /// The shard map's epoch (its version number).
    pub epoch: u64,
    /// The encoded shard map.
    pub map: Vec<u8>,
}

/// Why the file of a shard map cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MapFileError {
    /// The file is shorter than a header, or has the wrong magic.
    #[error("it is no shard map: {0} bytes that do not begin like one")]
    NotAMap(usize),
    /// The file has an unknown format version.
    #[error("it has format version {found}, this sunstar reads {VERSION}")]
    UnknownVersion {
        /// The version in the file header.
        found: u32,
    },
    /// The encoded shard map's length differs from the length in the file's header.
    #[error("it has {found} bytes and says {said}")]
    WrongLength {
        /// The actual length of the encoded shard map, in bytes.
        found: usize,
        /// The length stated in the header, in bytes.
        said: u64,
    },
    /// The contents do not match the checksum.
    #[error("its checksum is {found:08x}, and that of its bytes is {computed:08x}")]
    BadChecksum {
        /// The checksum stored in the header.
        found: u32,
        /// The checksum computed from the contents.
        computed: u32,
    },
}

impl ShardMapFile {
    /// Encodes the whole file.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![0; HEADER_BYTES];
        bytes.extend_from_slice(&self.map);
        put_at(&mut bytes, AT_MAGIC, MAGIC);
        put_at(&mut bytes, AT_VERSION, &VERSION.to_le_bytes());
        put_at(&mut bytes, AT_CLUSTER, &self.cluster.0.to_le_bytes());
        put_at(&mut bytes, AT_EPOCH, &self.epoch.to_le_bytes());
        put_at(&mut bytes, AT_MAP_LENGTH, &(self.map.len() as u64).to_le_bytes());
        let crc = crc32c(&bytes[CRC_INPUT_START..]);
        put_at(&mut bytes, AT_CRC, &crc.to_le_bytes());
        debug_assert_eq!(Self::decode(&bytes).as_ref(), Ok(self), "does not read back");
        bytes
    }

    /// Reads a whole file.
    ///
    /// # Errors
    /// If the magic, version, length or checksum is wrong.
    pub fn decode(bytes: &[u8]) -> Result<Self, MapFileError> {
        if bytes.len() < HEADER_BYTES || !bytes.starts_with(MAGIC) {
            return Err(MapFileError::NotAMap(bytes.len()));
        }
        let found = u32_at(bytes, AT_VERSION);
        if found != VERSION {
            return Err(MapFileError::UnknownVersion { found });
        }
        let (found, said) = (bytes.len() - HEADER_BYTES, u64_at(bytes, AT_MAP_LENGTH));
        if found as u64 != said {
            return Err(MapFileError::WrongLength { found, said });
        }
        let (found, computed) = (u32_at(bytes, AT_CRC), crc32c(&bytes[CRC_INPUT_START..]));
        if found != computed {
            return Err(MapFileError::BadChecksum { found, computed });
        }
        let (cluster, epoch) = (ClusterId(u64_at(bytes, AT_CLUSTER)), u64_at(bytes, AT_EPOCH));
        Ok(Self { cluster, epoch, map: bytes[HEADER_BYTES..].to_vec() })
    }

    /// Returns the checksum stored in a map file, or `None` if the file is too short.
    pub fn stored_checksum(bytes: &[u8]) -> Option<u32> {
        (bytes.len() >= HEADER_BYTES).then(|| u32_at(bytes, AT_CRC))
    }
}

const MAGIC: &[u8; 8] = b"SUNSTMAP";
const VERSION: u32 = 1;

const AT_MAGIC: usize = 0;
const AT_CRC: usize = 8;
/// The offset of the first checksummed byte, just after the checksum field.
const CRC_INPUT_START: usize = 12;
const AT_VERSION: usize = 12;
const AT_CLUSTER: usize = 16;
const AT_EPOCH: usize = 24;
const AT_MAP_LENGTH: usize = 32;
const HEADER_BYTES: usize = 40;

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_file() -> ShardMapFile {
        ShardMapFile { cluster: ClusterId(7), epoch: 9, map: (1..=24).collect() }
    }

    #[test]
    fn map_file_round_trips() {
        for map in [sample_file().map, Vec::new()] {
            let file = ShardMapFile { map, ..sample_file() };
            assert_eq!(ShardMapFile::decode(&file.encode()), Ok(file));
        }
    }

    #[test]
    fn detects_bit_flips_and_truncation() {
        let good = sample_file().encode();
        for position in 0..good.len() {
            let mut bad = good.clone();
            bad[position] ^= 0x10;
            assert!(ShardMapFile::decode(&bad).is_err(), "{position}");
            assert!(ShardMapFile::decode(&good[..position]).is_err(), "{position}");
        }
        let longer = [&good[..], &[0]].concat();
        assert!(matches!(ShardMapFile::decode(&longer), Err(MapFileError::WrongLength { .. })));
    }
}
