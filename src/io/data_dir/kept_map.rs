//! The newest shard map, kept in `<data>/map` (`schema/map-file.md`).

use std::fs;
use std::io;
use std::path::Path;

use serde_json::{Value, json};
use sunstar_base::{ClusterId, GroupId};
use sunstar_placement::ShardMap;
use sunstar_reactor::MapWrite;
use sunstar_reactor::map_bytes::{decode_map, encode_map};
use sunstar_wal::MapFile;

use super::error::{DataDirError, KeptMapError, at};
use super::files::replace_file;

const FILE: &str = "map";

/// A shard map and the cluster that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptMap {
    /// The cluster.
    pub cluster: ClusterId,
    /// The map.
    pub map: ShardMap,
}

impl KeptMap {
    /// Encodes the map as it is stored, and as it is sent to nodes that join.
    pub fn encode(&self) -> Vec<u8> {
        let bytes = encode_map(&self.map);
        MapFile { cluster: self.cluster, epoch: self.map.epoch, map: bytes }.encode()
    }

    /// Reads what `encode` wrote.
    ///
    /// # Errors
    /// If the bytes are no whole map file.
    pub fn decode(bytes: &[u8]) -> Result<Self, KeptMapError> {
        let MapFile { cluster, epoch, map } = MapFile::decode(bytes)?;
        let map = decode_map(&map)?;
        if map.epoch != epoch {
            return Err(KeptMapError::Epoch { said: epoch, found: map.epoch });
        }
        Ok(Self { cluster, map })
    }

    /// The map as JSON, for people and for programs that are no nodes.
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
    /// If the file cannot be read or is not whole.
    pub fn read(data_dir: &Path) -> Result<Option<Self>, DataDirError> {
        let path = data_dir.join(FILE);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(at("read", &path))?,
        };
        Self::decode(&bytes).map(Some).map_err(|source| DataDirError::Map { path, source })
    }

    /// Stores the map in `data_dir`, durably.
    ///
    /// # Errors
    /// If the file system fails.
    pub(crate) fn write(&self, data_dir: &Path) -> Result<(), DataDirError> {
        replace_file(data_dir, FILE, &self.encode())
    }

    /// Returns the map after checking that it belongs to `cluster`, whose data is in `data_dir`.
    ///
    /// # Errors
    /// If the map belongs to another cluster.
    fn of(self, cluster: ClusterId, data_dir: &Path) -> Result<ShardMap, DataDirError> {
        if self.cluster == cluster {
            return Ok(self.map);
        }
        let source = KeptMapError::Cluster { found: self.cluster, expected: cluster };
        Err(DataDirError::Map { path: data_dir.join(FILE), source })
    }
}

/// The map that is stored in `data_dir`, if there is one.
///
/// # Errors
/// If the map cannot be read, or does not belong to `cluster`, whose data the directory holds.
pub(crate) fn kept_map(
    data_dir: &Path,
    cluster: ClusterId,
) -> Result<Option<ShardMap>, DataDirError> {
    KeptMap::read(data_dir)?.map(|kept| kept.of(cluster, data_dir)).transpose()
}

/// The map to start with: the stored one, unless `given` is newer.
pub(crate) fn newer(kept: Option<ShardMap>, given: &ShardMap) -> ShardMap {
    kept.filter(|kept| kept.epoch >= given.epoch).unwrap_or_else(|| given.clone())
}

/// Stores an encoded map, durably.
pub(crate) fn write_map(
    data_dir: &Path,
    cluster: ClusterId,
    write: &MapWrite,
) -> Result<(), DataDirError> {
    let file = MapFile { cluster, epoch: write.epoch, map: write.bytes.clone() };
    replace_file(data_dir, FILE, &file.encode())
}

#[cfg(test)]
mod tests {
    use super::*;
    use sunstar_base::NodeId;
    use sunstar_placement::NodeInfo;

    const OURS: ClusterId = ClusterId(7);

    fn map(epoch: u64) -> ShardMap {
        let (client_address, peer_address) = ("a:1".to_owned(), "a:2".to_owned());
        let node = NodeInfo { id: NodeId(1), client_address, peer_address };
        let mut map = ShardMap::initial(vec![node], 2).expect("one node");
        map.epoch = epoch;
        map
    }

    #[test]
    fn what_is_kept_is_found_and_the_newer_map_counts() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let found = || kept_map(directory.path(), OURS).expect("whole");
        assert_eq!((found(), newer(None, &map(1))), (None, map(1)));
        for epoch in [4, 9] {
            KeptMap { cluster: OURS, map: map(epoch) }.write(directory.path()).expect("room");
            assert_eq!(found(), Some(map(epoch)));
        }
        assert_eq!(newer(found(), &map(8)), map(9));
        assert_eq!(newer(found(), &map(10)), map(10));
    }

    #[test]
    fn what_is_damaged_or_another_clusters_is_refused_with_a_remedy() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        KeptMap { cluster: ClusterId(8), map: map(2) }.write(directory.path()).expect("room");
        let refused = || kept_map(directory.path(), OURS).expect_err("not ours").to_string();
        assert!(refused().contains("0000000000000008"), "{}", refused());
        for bytes in [&b""[..], b"SUNSTMAP", &[7; 4096]] {
            fs::write(directory.path().join(FILE), bytes).expect("room");
            assert!(refused().contains("aside"), "{}", refused());
        }
        let second = map(2);
        let lies = MapFile { cluster: OURS, epoch: 3, map: encode_map(&second) };
        let error = KeptMap::decode(&lies.encode()).expect_err("two epochs");
        assert_eq!(error, KeptMapError::Epoch { said: 3, found: 2 });
    }
}
