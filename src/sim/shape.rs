//! What a simulated cluster consists of.

use sunstar_base::{Micros, NodeId};
use sunstar_kv::Limits;
use sunstar_placement::{GroupInfo, NodeInfo, ShardMap};
use sunstar_raft::Lease;

use super::hardware::Hardware;
use super::packet::Port;
use super::trials::BALLAST_BYTES;
use super::weather::Weather;

/// Memory that no run fills.
const AMPLE_MEMORY: u64 = 1 << 30;

/// What a simulated cluster consists of; what is not said here is as in production.
#[derive(Clone, Debug)]
pub struct Shape {
    /// Cores of each node, in the order of their ids from 1.
    pub cores: Vec<u16>,
    /// Groups.
    pub groups: u32,
    /// See `reactor::Input::GatherAtFirstStart`.
    pub gathers: bool,
    /// See `reactor::Input::SuperviseAtFirstStart`. The nodes must then report.
    pub is_supervised: bool,
    /// Lanes of every second group, the first included; the others have one.
    pub lanes: u16,
    /// See `raft::RaftConfig`.
    pub election_timeout: Micros,
    /// See `raft::RaftConfig`.
    pub heartbeat_interval: Micros,
    /// See `raft::RaftConfig`. With leases, no clock is made to run beyond the drift.
    pub lease: Option<Lease>,
    /// Bytes of one log segment.
    pub segment_bytes: u64,
    /// See `reactor::ReactorConfig`.
    pub live_segments_max: usize,
    /// See `reactor::ReactorConfig`.
    pub entries_memory_max: u64,
    /// See `reactor::ReactorConfig`.
    pub memory_max: u64,
    /// What one call may take, on every core.
    pub limits: Limits,
    /// See `reactor::ReactorConfig`. Small ones have slots that hold little moved in many rounds.
    pub piece_bytes: usize,
    /// See `reactor::Input::LimitMesh`.
    pub mesh_max: usize,
    /// See `reactor::Reactor::note_cpu_wait`.
    pub cpu_wait: Micros,
    /// Whether single batches between nodes may be lost, doubled and overtaken by later ones, which no
    /// link of `io` does: there whole connections are.
    pub harsh_links: bool,
    /// How packets fare when nothing goes wrong.
    pub weather: Weather,
    /// See `reactor::Reactor::note_free_space`. A disk that is full has none.
    pub free_bytes: u64,
    /// The speeds of each node. Without them, bytes and messages never wait for each other.
    pub hardware: Option<Hardware>,
}

impl Shape {
    /// `nodes` nodes of one core each with `groups` groups; small enough that logs are recycled and
    /// snapshots made.
    pub fn small(nodes: usize, groups: u32) -> Self {
        Self {
            cores: vec![1; nodes],
            groups,
            gathers: false,
            is_supervised: false,
            lanes: 1,
            election_timeout: Micros::from_millis(1_000),
            heartbeat_interval: Micros::from_millis(100),
            lease: None,
            segment_bytes: 128 << 10,
            live_segments_max: 3,
            entries_memory_max: 64 << 10,
            memory_max: AMPLE_MEMORY,
            limits: Limits::STANDARD,
            piece_bytes: 256 << 10,
            mesh_max: usize::MAX,
            cpu_wait: Micros(0),
            harsh_links: false,
            weather: Weather::fair(),
            free_bytes: 0,
            hardware: None,
        }
    }

    /// How many values of ballast fill a node's memory; none if it is not to be filled.
    pub(super) fn ballast_values(&self) -> usize {
        let bytes = Some(self.memory_max).filter(|&bytes| bytes < AMPLE_MEMORY).unwrap_or(0);
        usize::try_from(bytes).expect("less than ample") / BALLAST_BYTES
    }

    /// Where clients reach the nodes.
    pub fn addresses(&self) -> Vec<String> {
        self.map().nodes.into_iter().map(|node| node.client_address).collect()
    }

    /// Its first shard map.
    ///
    /// # Panics
    /// If there are no nodes or groups.
    pub fn map(&self) -> ShardMap {
        let nodes = (1..=self.cores.len() as u64).map(NodeId).map(node_info).collect();
        let mut parts = ShardMap::initial(nodes, self.groups).expect("nodes and groups").parts();
        let merged: Vec<GroupInfo> = parts.groups.iter().step_by(2).cloned().collect();
        parts.groups.extend(merged.iter().flat_map(|group| self.other_lanes(group)));
        ShardMap::from_parts(parts).expect("as many nodes as lanes")
    }

    /// As the shard master places them when such a group joins.
    fn other_lanes(&self, group: &GroupInfo) -> impl Iterator<Item = GroupInfo> {
        let leader = group.members.iter().position(|member| *member == group.preferred_leader);
        let leader = leader.expect("who leads is a member");
        (1..self.lanes).map(move |lane| GroupInfo {
            id: group.id.with_lane(lane),
            preferred_leader: group.members[(leader + usize::from(lane)) % group.members.len()],
            ..group.clone()
        })
    }
}

/// Where a node listens, whenever it comes.
pub(super) fn node_info(id: NodeId) -> NodeInfo {
    NodeInfo { id, client_address: Port::Client.of(id), peer_address: Port::Peer.of(id) }
}
