//! What the replicas of one core share: the log, the links to peers, the replies and the snapshots.

use std::rc::Rc;

use sunstar_base::{ClusterVersion, CoreId, GroupId, Incarnation, Micros, NodeId, Time, WallTime};
use sunstar_kv::GarbageQueue;
use sunstar_placement::{META, ShardMap};
use sunstar_wire::peer::PeerBody;

use crate::config::ReactorConfig;
use crate::effects::{CoreMessage, CoreSend};
use crate::messages::location::GroupLocation;
use crate::peers::Peers;
use crate::pubsub::broker::Broker;
use crate::pubsub::routes::ClusterNodes;
use crate::state::clients::Outbox;
use crate::state::clients::batch_timer::BatchTimer;
use crate::state::clients::read_copies::ReadCopies;
use crate::state::clients::suspension::LongCommands;
use crate::state::directory::GroupDirectory;
use crate::state::memory::{CoreMemory, MemoryUsage};
use crate::state::snapshots::Snapshots;
use crate::state::storage::LogRetention;
use crate::state::storage::persistence::Persistence;
use crate::state::storage::stall::DiskStall;

/// Roughly how many keys of discarded states one event-loop turn frees: a few tenths of a millisecond of work.
const KEYS_FREED_PER_TURN: usize = 4_096;

/// The delay before retrying to free discarded state machines that a snapshot still references.
const RECLAIM_RETRY_DELAY: Micros = Micros::from_secs(1);

/// The state that all replicas of one core share.
pub(crate) struct Core {
    pub config: ReactorConfig,
    /// Whether the data directory was created to join a cluster that was already running.
    pub joined_existing_cluster: bool,
    /// The newest shard map known here. Its epoch never falls.
    pub map: Rc<ShardMap>,
    /// A newer shard map whose write to disk is overdue. It is used only for moving slots.
    pub overdue_map: Option<Rc<ShardMap>>,
    /// The messages to send to other cores of this node at the end of the event-loop turn.
    pub mesh_sends: Vec<CoreSend>,
    /// The bytes of slot migration messages that are queued until the end of the event-loop turn.
    pub inbox_bytes: usize,
    /// The memory used by all replicas: the sum of their `last_usage`.
    pub usage: MemoryUsage,
    /// Discarded state machines whose memory is not freed yet.
    pub garbage: GarbageQueue,
    /// When to free the next batch of discarded state machines in `garbage`.
    reclaim_at: Option<Time>,
    /// The last ID assigned to a snapshot, a transfer, a lane request or a replica instance.
    last_unique_id: u64,

    // The remaining fields hold the state of the reactor's subsystems.
    pub outbox: Outbox,
    pub batcher: BatchTimer,
    pub memory: CoreMemory,
    pub long_commands: LongCommands,
    pub read_copies: ReadCopies,
    pub peers: Peers,
    pub persistence: Persistence,
    /// Detects stalls of the log's disk.
    pub disk_stall: DiskStall,
    pub retention: LogRetention,
    pub snapshots: Snapshots,
    pub broker: Broker,
    pub directory: GroupDirectory,
    /// How often the core has found that replicas differ.
    pub divergences: u64,
}

impl Core {
    pub(crate) fn new(config: ReactorConfig, persistence: Persistence) -> Self {
        let map = Rc::new(config.shard_map.clone());
        let directory = GroupDirectory::new(&map);
        let run_id = config.seed.rotate_left(32) ^ config.wall_offset;
        Self {
            joined_existing_cluster: false,
            broker: Broker::new(config.core, config.smp, run_id),
            memory: CoreMemory::new(&config),
            config,
            map,
            overdue_map: None,
            mesh_sends: Vec::new(),
            inbox_bytes: 0,
            directory,
            persistence,
            disk_stall: DiskStall::default(),
            peers: Peers::default(),
            outbox: Outbox::default(),
            batcher: BatchTimer::default(),
            long_commands: LongCommands::default(),
            read_copies: ReadCopies::default(),
            usage: MemoryUsage::default(),
            retention: LogRetention::default(),
            garbage: GarbageQueue::default(),
            reclaim_at: None,
            last_unique_id: 0,
            snapshots: Snapshots::default(),
            divergences: 0,
        }
    }

    pub(crate) fn wall_clock_of(&self, node: NodeId, now: Time) -> Option<WallTime> {
        let own = node == self.config.node;
        if own { Some(self.config.clock(now)) } else { self.peers.wall_clock_of(node, now) }
    }

    pub(crate) fn known_leader(&self, group: GroupId) -> Option<NodeId> {
        self.directory.find(group).map(|known| known.leader)
    }

    /// Returns a node's incarnation (data directory ID) at the last contact, or this node's own.
    pub(crate) fn incarnation_of(&self, node: NodeId) -> Option<Incarnation> {
        let reached = self.peers.identity(node).map(|identity| identity.0);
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

    /// Returns the earliest timer of batched requests, the log, snapshots and memory reclamation.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let deadlines = [
            self.batcher.release_at(),
            self.persistence.deadline(),
            self.disk_stall.deadline(),
            self.snapshots.deadline(),
            self.reclaim_at,
            self.read_copies.sweep_at,
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Frees the memory of discarded state machines, up to the limit for one event-loop turn.
    pub(crate) fn reclaim_memory(&mut self, now: Time) {
        self.snapshots.free_ended_transfers(&mut self.garbage);
        if !self.garbage.is_empty() && self.reclaim_at.is_none_or(|at| at <= now) {
            let more = self.garbage.free(KEYS_FREED_PER_TURN);
            let held = !self.garbage.is_empty();
            self.reclaim_at =
                held.then_some(if more { Time(0) } else { now + RECLAIM_RETRY_DELAY });
        }
    }

    /// Returns the shard map that drives slot migration.
    pub(crate) fn migration_map(&self) -> &Rc<ShardMap> {
        self.overdue_map.as_ref().unwrap_or(&self.map)
    }

    /// The cluster version that this core knows to be in force.
    pub(crate) fn cluster_version(&self) -> ClusterVersion {
        self.peers.versions.in_force
    }

    /// Returns the cluster version to which the groups led by this core should be upgraded.
    pub(crate) fn target_cluster_version(&self) -> ClusterVersion {
        self.cluster_version().min(self.peers.versions.newest)
    }

    pub(crate) fn broadcast_to_cores(&mut self, message: impl Fn() -> CoreMessage) {
        let others = (0..self.config.smp).map(CoreId).filter(|to| *to != self.config.core);
        self.mesh_sends.extend(others.map(|to| CoreSend { to, message: message() }));
    }

    /// Asks all monitored nodes for a group's members and leader, by sending them this core's view. A node with a newer
    /// view replies.
    pub(crate) fn query_location(&mut self, group: GroupId) {
        let Some(known) = self.directory.find(group).cloned() else { return };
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
    pub(crate) fn meta_nodes(&self) -> impl Iterator<Item = NodeId> {
        let known = self.directory.find(META).into_iter();
        let placed = self.map.meta.members.iter().copied();
        placed.chain(known.flat_map(|known| known.configuration.members()))
    }

    pub(crate) fn broker_and_nodes(&mut self) -> (&mut Broker, ClusterNodes<'_>) {
        let Self { broker, config, map, peers, .. } = self;
        (broker, ClusterNodes { local_node: config.node, map, peers })
    }

    /// Returns the total size of the node's state machines, using the last reported values for other cores.
    pub(crate) const fn node_usage(&self) -> u64 {
        self.usage.state + self.memory.share.other_cores_usage().state_bytes
    }

    pub(crate) const fn other_cores_received_bytes(&self) -> u64 {
        self.memory.share.other_cores_usage().incoming_snapshots
    }

    /// Returns the limit on the total bytes of the node's states, received snapshots and copy-on-write images. Images
    /// get a minimum budget even beyond the limit.
    pub(crate) const fn memory_footprint_max(&self) -> u64 {
        self.config.memory_max.saturating_add(self.config.memory_max / 5 * MEMORY_OVERSHOOT_FIFTHS)
    }
}

/// By how many fifths states, received snapshots and copy-on-write images may exceed the node's memory limit. The
/// remainder, up to twice the limit, is for entries, buffers, journals and the allocator.
const MEMORY_OVERSHOOT_FIFTHS: u64 = 2;
