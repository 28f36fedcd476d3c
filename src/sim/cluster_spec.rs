//! The configuration of a simulated cluster.

use sunstar_base::{Micros, NodeId};
use sunstar_kv::Limits;
use sunstar_placement::{GroupInfo, NodeInfo, ShardMap};
use sunstar_raft::Lease;

use super::hardware::Hardware;
use super::limit_trials::FILLER_VALUE_BYTES;
use super::network_conditions::LinkQuality;
use super::packet::Port;

/// A memory limit that no run reaches.
const AMPLE_MEMORY: u64 = 1 << 30;

/// The configuration of a simulated cluster. All other settings are as in production.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct ClusterSpec {
    /// The core count of each node, in order of node ID from 1.
    pub core_counts: Vec<u16>,
    /// The number of data groups.
    pub groups: u32,
    /// Whether a new cluster puts its slots in few groups (`reactor::Input::GatherSlotsAtBootstrap`).
    pub concentrates_slots: bool,
    /// Whether the cluster repairs itself (`reactor::Input::SuperviseAtBootstrap`). The nodes must then send reports.
    pub has_auto_repair: bool,
    /// The number of lanes (leaders) of every second group, starting with the first. The other groups have one.
    pub lanes: u16,
    /// The Raft election timeout; see `raft::RaftConfig`.
    pub election_timeout: Micros,
    /// The time between a leader's heartbeats; see `raft::RaftConfig`.
    pub heartbeat_interval: Micros,
    /// The settings of lease reads, if enabled. Injected clock faults then stay within the allowed drift.
    pub read_lease: Option<Lease>,
    /// The length of those leases, if they have their own.
    pub lease_length: Option<Micros>,
    /// Bytes of one log segment.
    pub segment_bytes: u64,
    /// The number of live log segments above which groups must take snapshots; see `reactor::ReactorConfig`.
    pub live_segments_max: usize,
    /// The bytes of applied log entries kept in memory for lagging followers; see `reactor::ReactorConfig`.
    pub entry_cache_bytes_max: u64,
    /// The bytes of state that one node may hold; see `reactor::ReactorConfig`.
    pub memory_max: u64,
    /// Whether the cores' pools are so small that a few Redis clients are a crowd, and wait for each other.
    pub has_tiny_pools: bool,
    /// The resource limits of a single request, on every core.
    pub limits: Limits,
    /// The piece size of slot migrations. With small pieces, even small slots take many rounds to move.
    pub migration_piece_bytes: usize,
    /// The largest cluster in which all nodes monitor each other; see `reactor::Input::SetFullMeshNodeLimit`.
    pub full_mesh_nodes_max: usize,
    /// The OS scheduling delay reported per event-loop turn; see `reactor::Reactor::record_cpu_wait`.
    pub cpu_wait: Micros,
    /// Whether single batches of peer messages can be lost, duplicated and reordered. With real sockets, that happens
    /// only to whole connections.
    pub lossy_links: bool,
    /// The network's latency and loss in the absence of faults.
    pub link_quality: LinkQuality,
    /// The free disk space reported to the reactors, unless the disk is full.
    pub free_disk_bytes: u64,
    /// The hardware speeds of each node. `None` means unlimited bandwidth.
    pub hardware: Option<Hardware>,
}

impl ClusterSpec {
    /// Returns a cluster of single-core nodes, with limits so low that logs are recycled and snapshots are taken.
    pub fn small(nodes: usize, groups: u32) -> Self {
        Self {
            core_counts: vec![1; nodes],
            groups,
            concentrates_slots: false,
            has_auto_repair: false,
            lanes: 1,
            election_timeout: Micros::from_millis(1_000),
            heartbeat_interval: Micros::from_millis(100),
            read_lease: None,
            lease_length: None,
            segment_bytes: 128 << 10,
            live_segments_max: 3,
            entry_cache_bytes_max: 64 << 10,
            memory_max: AMPLE_MEMORY,
            has_tiny_pools: false,
            limits: Limits::STANDARD,
            migration_piece_bytes: 256 << 10,
            full_mesh_nodes_max: usize::MAX,
            cpu_wait: Micros(0),
            lossy_links: false,
            link_quality: LinkQuality::healthy(),
            free_disk_bytes: 0,
            hardware: None,
        }
    }

    /// Returns how many filler values exhaust a node's memory, or 0 if the run does not fill it.
    pub(super) fn values_to_fill_memory(&self) -> usize {
        let bytes = Some(self.memory_max).filter(|&bytes| bytes < AMPLE_MEMORY).unwrap_or(0);
        usize::try_from(bytes).expect("less than ample") / FILLER_VALUE_BYTES
    }

    /// Returns the nodes' client addresses.
    pub fn client_addresses(&self) -> Vec<String> {
        self.initial_map().nodes.into_iter().map(|node| node.client_address).collect()
    }

    /// Returns the cluster's initial shard map.
    ///
    /// # Panics
    /// If there are no nodes or groups.
    pub fn initial_map(&self) -> ShardMap {
        let nodes = (1..=self.core_counts.len() as u64).map(NodeId).map(node_info).collect();
        let mut parts = ShardMap::initial(nodes, self.groups).expect("nodes and groups").to_parts();
        let merged: Vec<GroupInfo> = parts.groups.iter().step_by(2).cloned().collect();
        parts.groups.extend(merged.iter().flat_map(|group| self.additional_lanes(group)));
        ShardMap::from_parts(parts).expect("as many nodes as lanes")
    }

    /// Returns the extra lanes of a multi-leader group, placed as the shard master would place them.
    fn additional_lanes(&self, group: &GroupInfo) -> impl Iterator<Item = GroupInfo> {
        let leader = group.members.iter().position(|member| *member == group.preferred_leader);
        let leader = leader.expect("who leads is a member");
        (1..self.lanes).map(move |lane| GroupInfo {
            id: group.id.with_lane(lane),
            preferred_leader: group.members[(leader + usize::from(lane)) % group.members.len()],
            ..group.clone()
        })
    }
}

/// Returns the addresses of node `id`, which depend only on its ID.
pub(super) fn node_info(id: NodeId) -> NodeInfo {
    NodeInfo { id, client_address: Port::Client.address(id), peer_address: Port::Peer.address(id) }
}
