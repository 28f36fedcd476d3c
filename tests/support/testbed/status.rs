//! The fields of a node's `/status` that tests use. `docs/admin-http.md` lists all fields.

use std::net::SocketAddr;

use serde::Deserialize;

use crate::http;

/// The status of one node.
#[derive(Clone, Debug, Deserialize)]
pub struct NodeStatus {
    /// The node ID.
    pub node: u64,
    /// The status of each core, in order.
    pub cores: Vec<CoreStatus>,
    /// The other nodes; the first release does not list them.
    #[serde(default)]
    pub peers: Vec<Peer>,
    /// The nodes that this node rejects.
    pub refused: Vec<RefusedNode>,
}

/// Another node.
#[derive(Clone, Debug, Deserialize)]
pub struct Peer {
    /// The peer's node ID.
    pub node: u64,
    /// Whether the failure detector considers the peer up.
    pub up: bool,
}

/// A node whose connections are rejected.
#[derive(Clone, Debug, Deserialize)]
pub struct RefusedNode {
    /// The rejected node's ID.
    pub node: u64,
    /// The incarnation, which identifies the rejected node's data directory.
    pub incarnation: String,
}

/// The status of one core.
#[derive(Clone, Debug, Deserialize)]
pub struct CoreStatus {
    /// The core's replicas, including that of the shard master.
    pub groups: Vec<GroupStatus>,
    /// Bytes of state held.
    pub state_bytes: u64,
    /// The core's share of `--memory`, in bytes.
    pub memory_max: u64,
    /// Whether the disk has no space for the core's log.
    pub disk_full: bool,
    /// Replicas that were found to differ from the majority.
    pub divergences: u64,
    /// Times that entries were read back from the disk.
    pub log_reads: u64,
    /// Bytes of log entries in memory.
    pub entries_in_memory_bytes: u64,
    /// Bytes in the core's pool. Earlier releases have none.
    #[serde(default)]
    pub pool_bytes: u64,
    /// The size of that pool, in bytes.
    #[serde(default)]
    pub pool_max: u64,
    /// Bytes that connections hold.
    pub client_buffers_bytes: u64,
    /// The limit on connection buffers, in bytes.
    pub client_buffers_max: u64,
}

/// The status of one replica.
#[derive(Clone, Debug, Deserialize)]
pub struct GroupStatus {
    /// The group's id: 0 for the shard master.
    pub group: u32,
    /// `leader`, `follower` and so on.
    pub role: String,
    /// The replica's current term.
    pub term: u64,
    /// The node that leads, as far as this one knows.
    pub leader: Option<u64>,
    /// The kind of data that the replica may have lost, if any.
    pub doubt: Option<String>,
    /// The nodes that the replica must contact before its first election.
    #[serde(default)]
    pub awaits: Vec<u64>,
    /// Whether the replica has diverged and waits for a snapshot.
    #[serde(default)]
    pub quarantined: bool,
    /// The last entry known to be committed.
    pub commit_index: u64,
    /// The last entry applied.
    pub applied_index: u64,
    /// The last entry in its snapshot.
    pub snapshot_index: u64,
    /// The cluster version of its entries. The first release does not say it.
    #[serde(default = "first_version")]
    pub version: u8,
    /// The number of slots that the group serves.
    pub slots: usize,
    /// The shard map epoch that the group has adopted.
    pub epoch: u64,
    /// The number of slots that are moving to the group.
    pub arriving: usize,
    /// The number of slots that the group has yet to hand over.
    pub leaving: usize,
    /// The state hash, if requested. An additional lane has none, because its group holds the state.
    pub state_hash: Option<String>,
    /// The lanes of a group with several leaders.
    #[serde(default)]
    pub lanes: Vec<serde_json::Value>,
}

impl NodeStatus {
    /// Fetches the status from an admin port. Returns `None` if the node is down or recovering.
    ///
    /// # Panics
    /// If the answer is no status.
    pub fn at(admin: SocketAddr) -> Option<Self> {
        Self::get(admin, "/status")
    }

    /// Fetches the status, including each replica's state hash.
    pub fn with_hashes_at(admin: SocketAddr) -> Option<Self> {
        Self::get(admin, "/status?hash=1")
    }

    /// Returns all replicas of the node, including that of the shard master.
    pub fn replicas(&self) -> impl Iterator<Item = &GroupStatus> {
        self.cores.iter().flat_map(|core| &core.groups)
    }

    /// Returns the node's replicas except the shard master's, sorted by group.
    pub fn groups(&self) -> Vec<&GroupStatus> {
        let mut groups: Vec<_> = self.replicas().filter(|it| it.group != SHARD_MASTER).collect();
        groups.sort_by_key(|group| group.group);
        groups
    }

    /// Returns the groups that the node leads, except the shard master.
    pub fn led(&self) -> Vec<u32> {
        let groups = self.groups().into_iter();
        groups.filter(|group| group.is_leader()).map(|group| group.group).collect()
    }

    fn get(admin: SocketAddr, path: &str) -> Option<Self> {
        let (code, body) = http::get(admin, path).ok()?;
        if code == 503 && body.starts_with("recovering") {
            return None;
        }
        assert_eq!(code, 200, "{body}");
        Some(serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body}")))
    }
}

impl CoreStatus {
    /// The groups that own slots and that this core leads.
    pub fn led(&self) -> Vec<u32> {
        let led = self.groups.iter().filter(|it| it.group != SHARD_MASTER && it.is_leader());
        led.map(|group| group.group).collect()
    }
}

impl GroupStatus {
    /// Whether this replica leads.
    pub fn is_leader(&self) -> bool {
        self.role == "leader"
    }

    /// Whether it is a further lane of a group with several leaders.
    pub fn is_lane(&self) -> bool {
        self.group >= FIRST_LANE
    }

    /// Returns whether the replica knows its leader, has lost no data and is not quarantined.
    pub fn is_settled(&self) -> bool {
        self.leader.is_some() && self.doubt.is_none() && !self.quarantined
    }
}

const fn first_version() -> u8 {
    1
}

/// The group that keeps the shard map.
pub const SHARD_MASTER: u32 = 0;

/// The lowest bit of the lane number within a group ID.
const FIRST_LANE: u32 = 1 << 20;
