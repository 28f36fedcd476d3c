//! What a node says of itself at `/status`, as far as tests look at it. `docs/admin-http.md` has all fields.

use std::net::SocketAddr;

use serde::Deserialize;

use crate::http;

/// One node.
#[derive(Clone, Debug, Deserialize)]
pub struct NodeStatus {
    /// Its number.
    pub node: u64,
    /// Its cores, in order.
    pub cores: Vec<CoreStatus>,
    /// The other nodes; the first release does not list them.
    #[serde(default)]
    pub peers: Vec<Peer>,
    /// The nodes that it does not let in.
    pub refused: Vec<RefusedNode>,
}

/// Another node.
#[derive(Clone, Debug, Deserialize)]
pub struct Peer {
    /// Its number.
    pub node: u64,
    /// Whether the failure detector takes it to be up.
    pub up: bool,
}

/// A node that is not let in.
#[derive(Clone, Debug, Deserialize)]
pub struct RefusedNode {
    /// Its number.
    pub node: u64,
    /// Which of its data directories it came with.
    pub incarnation: String,
}

/// One core.
#[derive(Clone, Debug, Deserialize)]
pub struct CoreStatus {
    /// Its replicas, that of the shard master included.
    pub groups: Vec<GroupStatus>,
    /// Bytes of state held.
    pub state_bytes: u64,
    /// Its share of `--memory`.
    pub memory_max: u64,
    /// Whether its log has no room.
    pub disk_full: bool,
    /// Replicas that were found to differ from the majority.
    pub divergences: u64,
    /// Times that entries were read back from the disk.
    pub log_reads: u64,
    /// Bytes of log entries in memory.
    pub entries_in_memory_bytes: u64,
    /// Bytes that connections hold.
    pub client_buffers_bytes: u64,
    /// The most that they may hold.
    pub client_buffers_max: u64,
}

/// One replica.
#[derive(Clone, Debug, Deserialize)]
pub struct GroupStatus {
    /// The group's id: 0 for the shard master.
    pub group: u32,
    /// `leader`, `follower` and so on.
    pub role: String,
    /// The term that it is in.
    pub term: u64,
    /// The node that leads, as far as this one knows.
    pub leader: Option<u64>,
    /// What it may have lost.
    pub doubt: Option<String>,
    /// Nodes that it must meet before its first election.
    #[serde(default)]
    pub awaits: Vec<u64>,
    /// Whether it was found to differ, and waits for a snapshot.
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
    /// How many slots it serves.
    pub slots: usize,
    /// The epoch of the map that it has begun.
    pub epoch: u64,
    /// Slots on their way in.
    pub arriving: usize,
    /// Slots not given up yet.
    pub leaving: usize,
    /// Only if hashes were asked for, and never of a lane: its group has the state.
    pub state_hash: Option<String>,
    /// The lanes of a group with several leaders.
    #[serde(default)]
    pub lanes: Vec<serde_json::Value>,
}

impl NodeStatus {
    /// Asks an administration port; nothing if no node serves there yet.
    ///
    /// # Panics
    /// If the answer is no status.
    pub fn at(admin: SocketAddr) -> Option<Self> {
        Self::get(admin, "/status")
    }

    /// The same with the hash of each state.
    pub fn with_hashes_at(admin: SocketAddr) -> Option<Self> {
        Self::get(admin, "/status?hash=1")
    }

    /// Returns all replicas of the node, including that of the shard master.
    pub fn replicas(&self) -> impl Iterator<Item = &GroupStatus> {
        self.cores.iter().flat_map(|core| &core.groups)
    }

    /// Its replicas of groups that own slots, by group.
    pub fn groups(&self) -> Vec<&GroupStatus> {
        let mut groups: Vec<_> = self.replicas().filter(|it| it.group != SHARD_MASTER).collect();
        groups.sort_by_key(|group| group.group);
        groups
    }

    /// Those of them that it leads.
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

    /// Whether it knows who leads, and nothing of it is in doubt.
    pub fn is_settled(&self) -> bool {
        self.leader.is_some() && self.doubt.is_none() && !self.quarantined
    }
}

const fn first_version() -> u8 {
    1
}

/// The group that keeps the shard map.
pub const SHARD_MASTER: u32 = 0;

/// The bits of an id from this one up number the lane.
const FIRST_LANE: u32 = 1 << 20;
