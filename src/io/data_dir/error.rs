//! Why a data directory cannot be used, with cause and remedy.

use std::io;
use std::path::{Path, PathBuf};

use sunstar_base::{ClusterId, CoreId, NodeId};
use sunstar_reactor::RecoverError;
use sunstar_reactor::map_bytes::MapBytesError;
use sunstar_wal::{LogError, MapFileError, SuperblockError};

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// An operation of the file system has failed.
    #[error("cannot {action} `{}`: {source}", path.display())]
    Io {
        /// The operation that was attempted.
        action: &'static str,
        /// The file or directory of the operation.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Another process has locked the directory.
    #[error(
        "the data directory `{}` is in use by another process: stop that one, or give this node a \
         directory of its own with --data-dir", path.display()
    )]
    Locked {
        /// The data directory.
        path: PathBuf,
    },
    /// The directory holds no node's data.
    #[error("`{}` holds no node's data: check --data-dir", path.display())]
    Unformatted {
        /// The data directory.
        path: PathBuf,
    },
    /// A formatted directory without its superblock.
    #[error(
        "`{}` holds a log but no superblock: its identity is lost. Restore the file `superblock` \
         from a copy (not older than the last change of --smp), or keep the directory aside, start the \
         node without it, and let it in anew with `sunstar ctl member replace`",
        path.display()
    )]
    SuperblockMissing {
        /// The data directory.
        path: PathBuf,
    },
    /// Neither of the superblock's two copies can be read.
    #[error(
        "the superblock of `{}` cannot be used: {source}. If both copies are damaged, this \
         node's data is lost: keep the directory aside, start the node without it, and let it in anew \
         with `sunstar ctl member replace`",
        path.display()
    )]
    Superblock {
        /// The data directory.
        path: PathBuf,
        /// What is wrong with the superblock.
        source: SuperblockError,
    },
    /// The directory holds another cluster's data.
    #[error(
        "the data directory `{}` belongs to cluster {found:016x}, not to {expected:016x}: check \
         --data-dir, --cluster-name, --groups and --initial-nodes (they name the cluster and must \
         stay as they were at the first start; --join-as gives a node new addresses)",
        path.display()
    )]
    BelongsToOtherCluster {
        /// The data directory.
        path: PathBuf,
        /// The cluster that the data belongs to.
        found: u64,
        /// The cluster of this node.
        expected: u64,
    },
    /// The directory holds another node's data.
    #[error(
        "the data directory `{}` belongs to node {found}, not to {expected}: check --data-dir and \
         --node-id", path.display()
    )]
    BelongsToOtherNode {
        /// The data directory.
        path: PathBuf,
        /// The node that the data belongs to.
        found: NodeId,
        /// The configured ID of this node.
        expected: NodeId,
    },
    /// The directory belongs to a node that joined its cluster later, but the node is configured as an initial node.
    #[error(
        "the data directory `{}` belongs to a node that joined its cluster: start it with --join \
         HOST:PORT, the administration address of any other node, and without --initial-nodes and \
         --groups; or check --data-dir", path.display()
    )]
    NotInitialNode {
        /// The data directory.
        path: PathBuf,
    },
    /// The directory belongs to an initial node, but the node was started with `--join`.
    #[error(
        "the data directory `{}` belongs to one of its cluster's first nodes: start it as at its first \
         start, with the same --initial-nodes and without --join; or check --data-dir", path.display()
    )]
    JoinOnInitialNode {
        /// The data directory.
        path: PathBuf,
    },
    /// Another cluster with the same bootstrap settings claims this node as a member.
    #[error(
        "this node serves nothing: its cluster was founded on an empty data directory, but {rival}, has the same \
         name and first nodes, and has had this node as a member. To return to that cluster, move the data directory \
         aside and start again; writes that were acknowledged here stay behind. To keep this one, delete `{}` \
         and start with --initial-cluster-state existing", path.display()
    )]
    RivalCluster {
        /// The file that records the other cluster.
        path: PathBuf,
        /// A description of the other cluster and of its node that connected to this one.
        rival: String,
    },
    /// The node was removed from the cluster.
    #[error(
        "{node} was removed from the cluster, says the shard map of epoch {epoch} in `{}`. To add it \
         again keep the directory aside, start it without and with --join HOST:PORT, the administration \
         address of another node, and let it in with `sunstar ctl member replace {node}`", path.display()
    )]
    NodeRemoved {
        /// The data directory.
        path: PathBuf,
        /// The ID of the removed node.
        node: NodeId,
        /// The epoch of the map that no longer lists the node.
        epoch: u64,
    },
    /// The shard map cannot be used.
    #[error(
        "the shard map `{}` cannot be used: {source}. Move the file aside, save another node's answer to \
         `GET /map` in its place, and start again", path.display()
    )]
    BadMap {
        /// The path of the shard map file.
        path: PathBuf,
        /// What is wrong with the map.
        source: StoredMapError,
    },
    /// The table of users cannot be used.
    #[error(
        "the users in `{}` cannot be used: {cause}. Move the file aside and start again, with --password-file if the \
         cluster has a password: the node then fetches them from another node", path.display()
    )]
    InvalidUserTable {
        /// The path of the user table file.
        path: PathBuf,
        /// What is wrong with the table.
        cause: String,
    },
    /// A core's directory is missing.
    #[error(
        "`{}` is missing, with a part of this node's log: restore it from a copy, or keep the whole data \
         directory aside, start the node without it, and let it in anew with `sunstar ctl member \
         replace`", path.display()
    )]
    CoreMissing {
        /// The core's directory.
        path: PathBuf,
    },
    /// The disk lacks the space to rewrite the logs next to the old ones.
    #[error(
        "the data directory `{}` holds logs for --smp {smp} and --log-segment-bytes {segment_bytes}. To \
         write them anew for other values takes {needed} bytes more on its disk, and {available} are \
         free: make room, or start with the values above", path.display()
    )]
    InsufficientSpace {
        /// The data directory.
        path: PathBuf,
        /// The size of the new logs in bytes.
        needed: u64,
        /// The free disk space in bytes.
        available: u64,
        /// The number of cores that the existing logs were written for.
        smp: u16,
        /// The segment size of the existing logs, in bytes.
        segment_bytes: u64,
    },
    /// A setting that is fixed at the first start has changed.
    #[error(
        "the data directory `{}` was formatted with {setting} {found}, but {expected} is asked \
         for: start with {setting} {found}, which is fixed at the first start",
        path.display()
    )]
    SettingChanged {
        /// The data directory.
        path: PathBuf,
        /// The name of the setting's command-line flag.
        setting: &'static str,
        /// The setting's value at the first start.
        found: u64,
        /// The setting's value in the current configuration.
        expected: u64,
    },
}

/// Why the stored shard map cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoredMapError {
    /// The map file is truncated or corrupt.
    #[error(transparent)]
    CorruptFile(#[from] MapFileError),
    /// The file's payload is not a valid shard map.
    #[error(transparent)]
    InvalidMap(#[from] MapBytesError),
    /// The map belongs to another cluster.
    #[error("it belongs to cluster {:016x}, not to {:016x}", found.0, expected.0)]
    WrongCluster {
        /// The cluster that the map belongs to.
        found: ClusterId,
        /// The cluster of this node.
        expected: ClusterId,
    },
    /// The epoch in the file's header differs from the map's epoch.
    #[error("it is of epoch {said}, and the map in it of {found}")]
    EpochMismatch {
        /// The epoch in the file's header.
        said: u64,
        /// The epoch of the map.
        found: u64,
    },
}

/// Why a core cannot read its own data.
#[derive(Debug, thiserror::Error)]
pub enum RecoverFilesError {
    /// An operation of the file system has failed.
    #[error("cannot read `{}`: {source}", path.display())]
    Io {
        /// The file or directory that was read.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The log is damaged, or belongs to another core or node.
    #[error(
        "the log in `{}` cannot be used: {source}. From a damaged log the node could forget its votes. \
         If other nodes have its replicas, keep the whole data directory aside, start the node without it, and let \
         it in anew with `sunstar ctl member replace`. Otherwise restore a backup",
        directory.display()
    )]
    Log {
        /// The core's directory.
        directory: PathBuf,
        /// What is wrong with the log.
        source: LogError,
    },
}

/// Why the cores' data cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("core {core}: {source}")]
    RecoverFiles { core: CoreId, source: RecoverFilesError },
    #[error("core {core}: {source}")]
    RecoverCore { core: CoreId, directory: PathBuf, source: RecoverError },
}

/// Wraps an I/O error with the `action` and `path` that were attempted.
pub(super) fn io_error(action: &'static str, path: &Path) -> impl Fn(io::Error) -> DataDirError {
    let path = path.to_path_buf();
    move |source| DataDirError::Io { action, path: path.clone(), source }
}
