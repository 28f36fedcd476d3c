//! What the replicas of one core share: the log, the links to peers, the replies and the snapshots.

use std::rc::Rc;

use sunstar_base::{ClusterVersion, CoreId, GroupId, Incarnation, Micros, NodeId, Time, WallTime};
use sunstar_kv::GarbageQueue;
use sunstar_placement::{META, ShardMap};
use sunstar_raft::hosting::DiskStall;
use sunstar_wire::peer::PeerBody;

use crate::config::{IN_FLIGHT_BYTES_RANGE, ReactorConfig};
use crate::effects::{CoreMessage, CoreSend};
use crate::messages::location::GroupLocation;
use crate::peers::Peers;
use crate::pubsub::broker::Broker;
use crate::pubsub::routes::ClusterNodes;
use crate::state::clients::ClientReplyOutbox;
use crate::state::clients::batch_timer::BatchTimer;
use crate::state::clients::read_copies::ReadBufferTracker;
use crate::state::clients::suspension::LongCommandScheduler;
use crate::state::directory::GroupDirectory;
use crate::state::memory::{CoreMemory, MemoryUsage};
use crate::state::snapshots::Snapshots;
use crate::state::storage::LogRetention;
use crate::state::storage::persistence::Persistence;

/// Roughly how many keys of discarded states or slots one event-loop turn frees: a few tenths of a millisecond of work.
pub(crate) const KEYS_FREED_PER_TURN: usize = 4_096;

/// The delay before retrying to free discarded states or slots that a snapshot still references.
pub(crate) const RECLAIM_RETRY_DELAY: Micros = Micros::from_secs(1);

/// The state that all replicas of one core share.
pub(crate) struct CoreState {
    pub config: ReactorConfig,
    /// Whether the data directory was created to join a cluster that was already running.
    pub joined_existing_cluster: bool,
    /// The newest shard map known here. Its epoch never falls.
    pub map: Rc<ShardMap>,
    /// A newer shard map that is taking too long to reach the disk. Until it does, only slot migration uses it.
    pub overdue_shard_map: Option<Rc<ShardMap>>,
    /// The messages to send to other cores of this node at the end of the event-loop turn.
    pub cross_core_sends: Vec<CoreSend>,
    /// The bytes of slot migration messages that are queued until the end of the event-loop turn.
    pub migration_inbox_bytes: usize,
    /// The memory used by all replicas: the sum of their `last_usage`.
    pub usage: MemoryUsage,
    /// What the core's pool leaves for the entries in flight and the recent ones. The driver sets it.
    pub pool_room_bytes: u64,
    /// Discarded state machines whose memory is not freed yet.
    pub states_to_free: GarbageQueue,
    /// When to free the next batch of discarded state machines in `states_to_free`.
    free_states_at: Option<Time>,
    /// The last value of the counter that gives unique IDs to snapshots, transfers, requests to lanes, and replicas.
    last_unique_id: u64,

    // The remaining fields hold the state of the reactor's subsystems.
    pub outbox: ClientReplyOutbox,
    pub batch_timer: BatchTimer,
    pub memory: CoreMemory,
    pub long_commands: LongCommandScheduler,
    pub read_buffers: ReadBufferTracker,
    pub peers: Peers,
    pub persistence: Persistence,
    /// Detects stalls of the log's disk.
    pub disk_stall: DiskStall,
    pub log_retention: LogRetention,
    pub snapshots: Snapshots,
    pub broker: Broker,
    pub group_directory: GroupDirectory,
    /// How often the core has found that replicas differ.
    pub replica_divergence_count: u64,
}

impl CoreState {
    pub(crate) fn new(config: ReactorConfig, persistence: Persistence) -> Self {
        let map = Rc::new(config.shard_map.clone());
        let group_directory = GroupDirectory::new(&map);
        let run_id = config.seed.rotate_left(32) ^ config.wall_clock_offset_us;
        Self {
            joined_existing_cluster: false,
            broker: Broker::new(config.core, config.core_count, run_id),
            memory: CoreMemory::new(&config),
            config,
            map,
            overdue_shard_map: None,
            cross_core_sends: Vec::new(),
            migration_inbox_bytes: 0,
            group_directory,
            persistence,
            disk_stall: DiskStall::default(),
            peers: Peers::default(),
            outbox: ClientReplyOutbox::default(),
            batch_timer: BatchTimer::default(),
            long_commands: LongCommandScheduler::default(),
            read_buffers: ReadBufferTracker::default(),
            usage: MemoryUsage::default(),
            pool_room_bytes: u64::MAX,
            log_retention: LogRetention::default(),
            states_to_free: GarbageQueue::default(),
            free_states_at: None,
            last_unique_id: 0,
            snapshots: Snapshots::default(),
            replica_divergence_count: 0,
        }
    }

    pub(crate) fn wall_clock_of(&self, node: NodeId, now: Time) -> Option<WallTime> {
        let own = node == self.config.node;
        if own { Some(self.config.clock(now)) } else { self.peers.wall_clock_of(node, now) }
    }

    pub(crate) fn known_leader(&self, group: GroupId) -> Option<NodeId> {
        self.group_directory.find(group).map(|known| known.leader)
    }

    /// Returns a node's incarnation (data directory ID) at the last contact, or this node's own.
    pub(crate) fn incarnation_of(&self, node: NodeId) -> Option<Incarnation> {
        let reached = self.peers.last_incarnation(node).map(|identity| identity.0);
        if node == self.config.node { Some(self.config.incarnation) } else { reached }
    }

    /// Whether `node` is this node, or a peer that is up.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        node == self.config.node || self.peers.is_up(node)
    }

    /// Returns an ID that this core has not used since the process started.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_unique_id += 1;
        self.last_unique_id
    }

    /// Returns the earliest timer of batched requests, the log and memory reclamation.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let deadlines = [
            self.batch_timer.hold_requests_until(),
            self.persistence.deadline(),
            self.disk_stall.deadline(),
            self.free_states_at,
            self.read_buffers.next_expiry_check_at,
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Frees the memory of discarded state machines, up to the limit for one event-loop turn.
    pub(crate) fn reclaim_memory(&mut self, now: Time) {
        self.snapshots.free_ended_transfers(&mut self.states_to_free);
        if !self.states_to_free.is_empty() && self.free_states_at.is_none_or(|at| at <= now) {
            let more = self.states_to_free.free_some_keys(KEYS_FREED_PER_TURN);
            let held = !self.states_to_free.is_empty();
            self.free_states_at =
                held.then_some(if more { Time(0) } else { now + RECLAIM_RETRY_DELAY });
        }
    }

    /// Frees a further share of the discarded states, for work that waits for their memory. Returns whether more remain.
    pub(crate) fn free_discarded_states(&mut self) -> bool {
        // `reclaim_memory` sets the timer again later in this turn.
        self.free_states_at = None;
        self.states_to_free.free_some_keys(KEYS_FREED_PER_TURN)
    }

    /// Returns the shard map that drives slot migration.
    pub(crate) fn shard_map_for_migration(&self) -> &Rc<ShardMap> {
        self.overdue_shard_map.as_ref().unwrap_or(&self.map)
    }

    /// The cluster version that this core knows to be in force.
    pub(crate) fn cluster_version(&self) -> ClusterVersion {
        self.peers.cluster_versions.in_force
    }

    /// Returns the cluster version to which the groups led by this core should be upgraded.
    pub(crate) fn target_cluster_version(&self) -> ClusterVersion {
        self.cluster_version().min(self.peers.cluster_versions.newest_supported)
    }

    pub(crate) fn send_to_core(&mut self, to: CoreId, message: CoreMessage) {
        self.cross_core_sends.push(CoreSend { to, message });
    }

    pub(crate) fn broadcast_to_cores(&mut self, message: impl Fn() -> CoreMessage) {
        let others = (0..self.config.core_count).map(CoreId).filter(|to| *to != self.config.core);
        self.cross_core_sends.extend(others.map(|to| CoreSend { to, message: message() }));
    }

    /// Finds a group's current members and leader: sends what this core knows to all nodes that it monitors, and any
    /// node with newer information replies.
    pub(crate) fn query_location(&mut self, group: GroupId) {
        let Some(known) = self.group_directory.find(group).cloned() else { return };
        for node in self.peers.broadcast_targets() {
            self.send_location(node, group, &known);
        }
    }

    pub(crate) fn send_location(&mut self, node: NodeId, group: GroupId, location: &GroupLocation) {
        let configuration = &location.configuration.encode();
        let (committed, leader) = (location.committed, location.leader);
        let body = PeerBody::Whereabouts { committed, leader, configuration };
        self.peers.send_body(node, group, location.term, &body);
    }

    /// Returns the nodes that host group 0 or are assigned to it by the map, possibly with duplicates.
    pub(crate) fn shard_master_nodes(&self) -> impl Iterator<Item = NodeId> {
        let known = self.group_directory.find(META).into_iter();
        let placed = self.map.meta.members.iter().copied();
        placed.chain(known.flat_map(|known| known.configuration.members()))
    }

    pub(crate) fn pubsub_broker_and_nodes(&mut self) -> (&mut Broker, ClusterNodes<'_>) {
        let Self { broker, config, map, .. } = self;
        (broker, ClusterNodes { local_node: config.node, shard_map: map })
    }

    /// Returns the total size of the node's state machines, using the last reported values for other cores.
    pub(crate) const fn node_bytes(&self) -> u64 {
        self.usage.state_bytes + self.memory.share.other_cores_usage().state_bytes
    }

    /// The part of `--memory` that the node's data and working memory do not use.
    pub(crate) const fn unused_memory_bytes(&self) -> u64 {
        self.config.memory_max.saturating_sub(self.node_bytes())
    }

    /// This core's share of the unused memory, as far as RAM is free. Its long replies take that before they take the pool.
    pub(crate) fn unused_memory_share(&self) -> u64 {
        self.unused_memory_bytes().min(self.free_ram_bytes()) / u64::from(self.config.core_count)
    }

    fn free_ram_bytes(&self) -> u64 {
        self.memory.ram.reading.map_or(u64::MAX, |it| it.usage.free_bytes)
    }

    /// The memory of the snapshots that all cores of this node are receiving.
    pub(crate) const fn node_incoming_snapshot_bytes(&self) -> u64 {
        self.usage.incoming_snapshot_bytes
            + self.memory.share.other_cores_usage().incoming_snapshot_bytes
    }

    /// Returns the limit on the combined memory of the node's state machines, received snapshots and copy-on-write
    /// snapshots. The last kind always gets a minimum budget, even if that exceeds the limit.
    pub(crate) fn memory_footprint_max(&self) -> u64 {
        let memory = self.config.memory_max;
        let ram = self.memory.ram.reading.map_or(u64::MAX, |it| it.footprint_max);
        memory.saturating_add(memory / MEMORY_OVERSHOOT_DIVISOR).min(ram)
    }

    /// What a read may use beyond `--memory`, so that reads work on a full node. Beyond the pool it needs free RAM.
    pub(crate) fn borrowable_read_bytes(&self) -> u64 {
        (self.config.memory_max / 4).min(self.free_ram_bytes().max(self.pool_room_bytes))
    }

    /// The most bytes of commands, reads and unapplied entries that may be in flight on the core at present.
    pub(crate) fn in_flight_bytes_max(&self) -> u64 {
        if self.memory.ram.is_short() {
            IN_FLIGHT_BYTES_RANGE.0
        } else {
            self.config.in_flight_bytes_max().min(self.pool_room_bytes.max(IN_FLIGHT_BYTES_RANGE.0))
        }
    }
}

/// The replicas' data, received snapshots and copy-on-write copies may exceed `--memory` by 1/N. The rest of the RAM
/// that the manual asks for is for log entries, buffers, undo journals, the allocator and the margin of free RAM.
const MEMORY_OVERSHOOT_DIVISOR: u64 = 5;
