//! The newest shard map, kept in `<data>/map` (`schema/map-file.md`).

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use sunstar_base::{ClusterId, GroupId};
use sunstar_placement::ShardMap;
use sunstar_reactor::ShardMapWrite;
use sunstar_reactor::map_bytes::{decode_map, encode_map};
use sunstar_wal::ShardMapFile;

use super::error::{DataDirError, StoredMapError};
use super::files::{read_if_exists, replace_file};

const FILE_NAME: &str = "map";

/// A shard map and the cluster that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredMap {
    /// The ID of the cluster that the map belongs to.
    pub cluster: ClusterId,
    /// The shard map.
    pub map: ShardMap,
}

impl StoredMap {
    /// Encodes the map as it is stored, and as it is sent to nodes that join.
    pub fn encode(&self) -> Vec<u8> {
        let bytes = encode_map(&self.map);
        ShardMapFile { cluster: self.cluster, epoch: self.map.epoch, map: bytes }.encode()
    }

    /// Decodes a map file written by `encode`.
    ///
    /// # Errors
    /// If the bytes are truncated or corrupt.
    pub fn decode(bytes: &[u8]) -> Result<Self, StoredMapError> {
        let ShardMapFile { cluster, epoch, map } = ShardMapFile::decode(bytes)?;
        let map = decode_map(&map)?;
        if map.epoch != epoch {
            return Err(StoredMapError::EpochMismatch { said: epoch, found: map.epoch });
        }
        Ok(Self { cluster, map })
    }

    /// Returns the map as JSON, for operators and external tools.
    pub fn to_json(&self) -> Value {
        let ShardMap { epoch, nodes, meta, groups, draining, leaving, .. } = &self.map;
        let run = |(first, last, group): (u16, u16, GroupId)| json!([first, last, group]);
        let slots: Vec<Value> = self.map.ranges().into_iter().map(run).collect();
        let cluster = format!("{:016x}", self.cluster.0);
        json!({
            "cluster": cluster, "epoch": epoch, "nodes": nodes, "draining": draining, "meta": meta,
            "groups": groups, "leaving": leaving, "slots": slots,
        })
    }

    /// Reads the map that is stored in `data_dir`, if there is one.
    ///
    /// # Errors
    /// If the file cannot be read or is corrupt.
    pub fn read(data_dir: &Path) -> Result<Option<Self>, DataDirError> {
        let path = data_dir.join(FILE_NAME);
        let Some(bytes) = read_if_exists(&path, fs::read)? else { return Ok(None) };
        Self::decode(&bytes).map(Some).map_err(|source| DataDirError::BadMap { path, source })
    }

    /// Stores the map in `data_dir`, durably.
    ///
    /// # Errors
    /// If the file system fails.
    pub(crate) fn write(&self, data_dir: &Path) -> Result<(), DataDirError> {
        replace_file(data_dir, FILE_NAME, &self.encode())
    }
}

/// The map that is stored in `data_dir`, if there is one.
///
/// # Errors
/// If the map cannot be read, or does not belong to `cluster`, whose data the directory holds.
pub(crate) fn load_map(
    data_dir: &Path,
    cluster: ClusterId,
) -> Result<Option<ShardMap>, DataDirError> {
    let Some(stored) = StoredMap::read(data_dir)? else { return Ok(None) };
    if stored.cluster != cluster {
        let source = StoredMapError::WrongCluster { found: stored.cluster, expected: cluster };
        return Err(DataDirError::BadMap { path: data_dir.join(FILE_NAME), source });
    }
    Ok(Some(stored.map))
}

/// The map to start with: the stored one, unless `given` is newer.
pub(crate) fn newer_map(stored: Option<ShardMap>, given: &ShardMap) -> ShardMap {
    stored.filter(|stored| stored.epoch >= given.epoch).unwrap_or_else(|| given.clone())
}

/// Stores an encoded map, durably.
pub(crate) fn write_map(
    data_dir: &Path,
    cluster: ClusterId,
    write: &ShardMapWrite,
) -> Result<(), DataDirError> {
    let file = ShardMapFile { cluster, epoch: write.epoch, map: write.bytes.clone() };
    replace_file(data_dir, FILE_NAME, &file.encode())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::node_info;

    const OWN_CLUSTER: ClusterId = ClusterId(7);

    fn test_map(epoch: u64) -> ShardMap {
        let mut map = ShardMap::initial(vec![node_info(1, "a:1", "a:2")], 2).expect("one node");
        map.epoch = epoch;
        map
    }

    #[test]
    fn stored_map_is_read_back_and_the_newer_map_wins() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let found = || load_map(directory.path(), OWN_CLUSTER).expect("whole");
        assert_eq!((found(), newer_map(None, &test_map(1))), (None, test_map(1)));
        for epoch in [4, 9] {
            let stored = StoredMap { cluster: OWN_CLUSTER, map: test_map(epoch) };
            stored.write(directory.path()).expect("room");
            assert_eq!(found(), Some(test_map(epoch)));
        }
        assert_eq!(newer_map(found(), &test_map(8)), test_map(9));
        assert_eq!(newer_map(found(), &test_map(10)), test_map(10));
    }

    #[test]
    fn corrupt_or_foreign_map_is_rejected_with_a_remedy() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let stored = StoredMap { cluster: ClusterId(8), map: test_map(2) };
        stored.write(directory.path()).expect("room");
        let refused = || load_map(directory.path(), OWN_CLUSTER).expect_err("not ours").to_string();
        assert!(refused().contains("0000000000000008"), "{}", refused());
        for bytes in [&b""[..], b"SUNSTMAP", &[7; 4096]] {
            fs::write(directory.path().join(FILE_NAME), bytes).expect("room");
            assert!(refused().contains("aside"), "{}", refused());
        }
        let second = test_map(2);
        let wrong_epoch = ShardMapFile { cluster: OWN_CLUSTER, epoch: 3, map: encode_map(&second) };
        let error = StoredMap::decode(&wrong_epoch.encode()).expect_err("two epochs");
        assert_eq!(error, StoredMapError::EpochMismatch { said: 3, found: 2 });
    }
}
