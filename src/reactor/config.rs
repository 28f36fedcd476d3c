//! The configuration of one core's reactor, and the errors of its recovery from disk.

use sunstar_base::limits::ENTRY_BYTES_MAX;
use sunstar_base::{
    ClusterId, CoreId, GroupId, Incarnation, Index, Micros, NodeId, Time, WallTime,
};
use sunstar_placement::ShardMap;
use sunstar_raft::Lease;
use sunstar_wal as wal;

/// A replay reads ahead by `entry_cache_bytes_max` divided by this.
const READ_AHEAD_DIVISOR: u64 = 8;

/// The settings of one core's reactor.
#[derive(Clone, Debug)]
pub struct ReactorConfig {
    /// The cluster this node belongs to.
    pub cluster: ClusterId,
    /// The ID of this node.
    pub node: NodeId,
    /// The ID of this node's data directory, which changes when the disk is replaced.
    pub incarnation: Incarnation,
    /// The ID of the core that runs this reactor.
    pub core: CoreId,
    /// The number of cores of this node.
    pub core_count: u16,
    /// The shard map that the core starts with.
    pub shard_map: ShardMap,
    /// The seed of all randomness in the reactor.
    pub seed: u64,
    /// The initial offset from the monotonic `Time` to the wall clock, in µs. `Input::WallClockChanged` updates it.
    pub wall_clock_offset_us: u64,
    /// How long a follower waits for its leader: see `raft::RaftConfig`.
    pub election_timeout: Micros,
    /// How often a leader sends heartbeats: see `raft::RaftConfig`.
    pub heartbeat_interval: Micros,
    /// Whether and how leaders read under a lease: see `raft::RaftConfig`.
    pub lease: Option<Lease>,
    /// The length of leases, if they have their own: see `Raft::with_lease_length`.
    pub lease_length: Option<Micros>,
    /// The bytes of one log segment.
    pub segment_bytes: u64,
    /// The seed of the log's checksum salts: see `wal::LogConfig`.
    pub segment_salt_seed: u64,
    /// The maximum number of log writes in flight. More let a slow disk overlap flushes; fewer let batches grow.
    pub log_writes_in_flight_max: usize,
    /// The number of live segments above which groups with entries in the oldest one must take a snapshot. A core with
    /// a larger state may have more: see [`Reactor::record_free_space`](crate::Reactor::record_free_space).
    pub live_segments_max: usize,
    /// The bytes of applied entries kept in memory for followers a little behind; those further behind have entries
    /// read back from the log.
    pub entry_cache_bytes_max: u64,
    /// The bytes of state that the node may hold, on all its cores together.
    pub memory_max: u64,
    /// The approximate piece size, in bytes, for moving a slot to another group. A slot that fits one piece stops
    /// serving and is sent at once. A larger one is copied while it still serves, followed by the changes made
    /// meanwhile.
    pub slot_piece_bytes: usize,
}

impl ReactorConfig {
    pub(crate) fn clock(&self, now: Time) -> WallTime {
        WallTime(now.0.saturating_add(self.wall_clock_offset_us))
    }

    /// Returns the log size, in bytes, that is always allowed, however small the core's state is.
    pub(crate) const fn always_allowed_log_bytes(&self) -> u64 {
        self.segment_bytes.saturating_mul(self.live_segments_max as u64)
    }

    /// Returns how many bytes of a Raft log's unapplied entries may be loaded from the disk ahead of their use.
    pub(crate) fn read_ahead_bytes(&self) -> usize {
        usize::try_from(self.entry_cache_bytes_max / READ_AHEAD_DIVISOR).unwrap_or(usize::MAX)
    }

    /// Whether this core hosts the node's replica of `group`, if the node has one.
    pub(crate) fn is_home_of(&self, group: GroupId) -> bool {
        ShardMap::core_of_group(group, self.core_count) == self.core
    }

    /// The settings of the core's log.
    pub fn log_config(&self) -> wal::LogConfig {
        let salt_seed = self.segment_salt_seed;
        wal::LogConfig { owner: self.log_owner(), segment_bytes: self.segment_bytes, salt_seed }
    }

    /// Returns the maximum bytes of commands batched into one entry. An entry must fit an empty segment, and simulated
    /// segments are smaller than `ENTRY_BYTES_MAX`.
    #[inline]
    pub(crate) fn entry_bytes_max(&self) -> usize {
        usize::try_from(self.segment_bytes / 2)
            .map_or(ENTRY_BYTES_MAX, |it| it.min(ENTRY_BYTES_MAX))
    }

    /// The identity that the core's log and snapshots carry.
    pub(crate) fn log_owner(&self) -> wal::LogOwner {
        let Self { cluster, node, incarnation, core, .. } = *self;
        wal::LogOwner { cluster, node, incarnation, core }
    }

    /// Returns how large the node's state machines may grow by applying log entries for which no memory was reserved in
    /// advance: the memory limit plus some slack.
    pub(crate) const fn overcommitted_memory_max(&self) -> u64 {
        self.memory_max
            .saturating_add(self.memory_max / MEMORY_OVERCOMMIT_DIVISOR + MEMORY_OVERCOMMIT_BYTES)
    }

    /// The most bytes of commands, reads and unapplied entries that may be in flight on the core.
    pub(crate) fn in_flight_bytes_max(&self) -> u64 {
        (self.memory_max / u64::from(self.core_count) / 2)
            .clamp(IN_FLIGHT_BYTES_RANGE.0, IN_FLIGHT_BYTES_RANGE.1)
    }

    /// The bytes that the windows of one kind of bulk transfer share on this core.
    pub(crate) fn window_bytes_max(&self) -> u64 {
        window_bytes_within(self.in_flight_bytes_max())
    }

    /// The bytes of state that the node holds twice for snapshots in transit, before it spools them to its disk.
    pub(crate) const fn transfer_copy_bytes_max(&self) -> u64 {
        self.memory_max / 32
    }
}

/// Why a reactor cannot start from what is on its disk.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// A snapshot file is damaged.
    #[error("a snapshot cannot be read: {0}")]
    DamagedSnapshot(#[from] wal::SnapshotError),
    /// A snapshot's contents are not what this version writes.
    #[error("the snapshot of {group} cannot be restored: {reason}")]
    BadSnapshotContents {
        /// The group that the snapshot belongs to.
        group: GroupId,
        /// What is wrong with the contents.
        reason: String,
    },
    /// A newer program wrote the log.
    #[error(
        "the log of {group} has an entry for a version of the cluster that this program does not know: \
         install the version of sunstar that ran here last, or a newer one"
    )]
    UnknownClusterVersion {
        /// The group whose log has the entry.
        group: GroupId,
    },
    /// The node's shard map file is missing or outdated: its log holds a group that only a later map lists.
    #[error(
        "the log holds {group}, which only a later shard map names: the file `map` is missing from the data \
         directory, or is an older copy. Nothing was deleted. Put it back, or save another node's answer to \
         `GET /map` there"
    )]
    MapLost {
        /// The group that is missing from the map.
        group: GroupId,
    },
    /// The snapshot that a replica rests on is missing, or an older one is in its place.
    #[error(
        "the snapshot of {group} is missing: no file holds all its entries up to {index}. Nothing was deleted. Put \
         the group's newest snapshot back. If that is lost, create an empty file `{}-{}.snap` in its place: the \
         node then discards its replica, and fetches it from the group's other members",
        group.0,
        index.0
    )]
    SnapshotMissing {
        /// The group whose snapshot is missing.
        group: GroupId,
        /// The last entry that the snapshot is known to have covered.
        index: Index,
    },
}

/// Log entries for which no memory was reserved may exceed a node's memory limit by `limit / MEMORY_OVERCOMMIT_DIVISOR`
/// plus `MEMORY_OVERCOMMIT_BYTES`. This slack is needed because replicas catch up at different speeds.
const MEMORY_OVERCOMMIT_DIVISOR: u64 = 4;

const MEMORY_OVERCOMMIT_BYTES: u64 = 8 << 20;

/// The lower and upper bound on a core's limit of bytes in flight. The lower one fits a few of the
/// largest frames.
pub(crate) const IN_FLIGHT_BYTES_RANGE: (u64, u64) = (16 << 20, 128 << 20);

/// The widest window of a bulk transfer: a quarter of a second at 1 Gbit/s, and half of what `io` queues for one link.
pub(crate) const WINDOW_BYTES_MAX: u64 = 32 << 20;

/// Returns the part of a core's limit of bytes in flight that one kind of bulk transfer gets. Clients keep most of it.
pub(crate) fn window_bytes_within(in_flight_bytes_max: u64) -> u64 {
    (in_flight_bytes_max / 4).min(WINDOW_BYTES_MAX)
}
