//! What the replicas of one core share: the log, the links to peers, the replies and the snapshots.

use std::rc::Rc;

use sunstar_base::{ClusterVersion, CoreId, GroupId, Micros, NodeId, Time, WallTime};
use sunstar_kv::Remains;
use sunstar_placement::{META, ShardMap};
use sunstar_wire::peer::PeerBody;

use crate::config::ReactorConfig;
use crate::effects::{CoreMessage, CoreSend};
use crate::messages::whereabouts::Whereabouts;
use crate::peers::Peers;
use crate::pubsub::broker::Broker;
use crate::pubsub::routes::Nodes;
use crate::state::agreement::Divergences;
use crate::state::clients::Outbox;
use crate::state::clients::beat::Beat;
use crate::state::clients::read_copies::ReadCopies;
use crate::state::clients::suspension::LongCalls;
use crate::state::directory::Directory;
use crate::state::memory::{Holdings, Memory};
use crate::state::snapshots::Snapshots;
use crate::state::storage::Retention;
use crate::state::storage::persistence::Persistence;
use crate::state::storage::stall::DiskStall;

/// Keys of discarded states that one turn frees, about: some tenths of a millisecond.
const TURN_KEYS: usize = 4_096;

/// How soon to try again to free states that a snapshot still holds.
const HELD_FOR: Micros = Micros::from_secs(1);

/// Everything of a core but its replicas.
pub(crate) struct Core {
    pub config: ReactorConfig,
    /// The disk was formatted for a cluster that was running already.
    pub has_joined: bool,
    /// The newest shard map known here. Its epoch never falls.
    pub map: Rc<ShardMap>,
    /// A newer map that is overdue at the disk. It is used for moving slots, and for nothing else.
    pub overdue_map: Option<Rc<ShardMap>>,
    /// This turn's messages for other cores of this node.
    pub forwards: Vec<CoreSend>,
    /// Bytes of messages about slots that wait for the end of the turn.
    pub inbox_bytes: usize,
    /// The bytes that all replicas hold together: the sum of their `counted`.
    pub held: Holdings,
    /// Discarded states whose memory is not freed yet.
    pub remains: Remains,
    /// When to free more of `remains`.
    reclaim_at: Option<Time>,
    /// Numbers snapshots, transfers, questions to lanes and the lives of replicas.
    numbered: u64,

    // The topics' own state.
    pub outbox: Outbox,
    pub beat: Beat,
    pub memory: Memory,
    pub long_calls: LongCalls,
    pub read_copies: ReadCopies,
    pub peers: Peers,
    pub persistence: Persistence,
    /// Whether the log's disk answers.
    pub stall: DiskStall,
    pub retention: Retention,
    pub snapshots: Snapshots,
    pub broker: Broker,
    pub directory: Directory,
    pub divergences: Divergences,
}

impl Core {
    pub(crate) fn new(config: ReactorConfig, persistence: Persistence) -> Self {
        let map = Rc::new(config.shard_map.clone());
        let directory = Directory::new(&map);
        Self {
            has_joined: false,
            broker: Broker::new(
                config.core,
                config.smp,
                config.seed.rotate_left(32) ^ config.wall_offset,
            ),
            memory: Memory::new(&config),
            config,
            map,
            overdue_map: None,
            forwards: Vec::new(),
            inbox_bytes: 0,
            directory,
            persistence,
            stall: DiskStall::default(),
            peers: Peers::default(),
            outbox: Outbox::default(),
            beat: Beat::default(),
            long_calls: LongCalls::default(),
            read_copies: ReadCopies::default(),
            held: Holdings::default(),
            retention: Retention::default(),
            remains: Remains::default(),
            reclaim_at: None,
            numbered: 0,
            snapshots: Snapshots::default(),
            divergences: Divergences::default(),
        }
    }

    /// The wall clock of `node`, which may be this one, if it is known.
    pub(crate) fn wall_of(&self, node: NodeId, now: Time) -> Option<WallTime> {
        let own = node == self.config.node;
        if own { Some(self.config.wall(now)) } else { self.peers.wall_of(node, now) }
    }

    /// Who leads `group`, as far as this core was told.
    pub(crate) fn known_leader(&self, group: GroupId) -> Option<NodeId> {
        self.directory.find(group).map(|known| known.leader)
    }

    /// A number that this core has not used since the process started.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.numbered += 1;
        self.numbered
    }

    /// When waiting requests, the log, the snapshots or the freeing of memory want a turn.
    pub(crate) fn deadline(&self) -> Option<Time> {
        [
            self.beat.due(),
            self.persistence.deadline(),
            self.stall.deadline(),
            self.snapshots.deadline(),
            self.reclaim_at,
            self.read_copies.sweep_at,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Frees the memory of discarded states, as much as one turn may.
    pub(crate) fn reclaim(&mut self, now: Time) {
        self.snapshots.discard_ended(&mut self.remains);
        if !self.remains.is_empty() && self.reclaim_at.is_none_or(|at| at <= now) {
            let more = self.remains.free(TURN_KEYS);
            let held = !self.remains.is_empty();
            self.reclaim_at = held.then_some(if more { Time(0) } else { now + HELD_FOR });
        }
    }

    /// The map that slots move by.
    pub(crate) fn map_for_slots(&self) -> &Rc<ShardMap> {
        self.overdue_map.as_ref().unwrap_or(&self.map)
    }

    /// The cluster version that this core knows to be in force.
    pub(crate) fn cluster_version(&self) -> ClusterVersion {
        self.peers.versions.in_force
    }

    /// The cluster version that the groups led here are to go by.
    pub(crate) fn version_wanted(&self) -> ClusterVersion {
        self.cluster_version().min(self.peers.versions.knows)
    }

    /// Sends a message to every other core of this node.
    pub(crate) fn tell_other_cores(&mut self, message: impl Fn() -> CoreMessage) {
        let others = (0..self.config.smp).map(CoreId).filter(|to| *to != self.config.core);
        self.forwards.extend(others.map(|to| CoreSend { to, message: message() }));
    }

    /// Asks all nodes but strangers for a group's members and leader, by sending what is known
    /// here. A node that knows better answers.
    pub(crate) fn inquire(&mut self, group: GroupId) {
        let Some(known) = self.directory.find(group).cloned() else { return };
        for node in self.peers.audience() {
            self.send_whereabouts(node, group, &known);
        }
    }

    pub(crate) fn send_whereabouts(&mut self, node: NodeId, group: GroupId, told: &Whereabouts) {
        let configuration = &told.configuration.encode();
        let (committed, leader) = (told.committed, told.leader);
        let body = PeerBody::Whereabouts { committed, leader, configuration };
        self.peers.send_body(node, group, told.term, &body);
    }

    /// The nodes that hold group 0, or that the map wants to. Some are listed twice.
    pub(crate) fn hubs(&self) -> impl Iterator<Item = NodeId> {
        let known = self.directory.find(META).into_iter();
        let placed = self.map.meta.members.iter().copied();
        placed.chain(known.flat_map(|known| known.configuration.members()))
    }

    /// The broker, and the nodes that it may send to.
    pub(crate) fn pubsub(&mut self) -> (&mut Broker, Nodes<'_>) {
        (&mut self.broker, Nodes { own: self.config.node, map: &self.map, peers: &self.peers })
    }

    /// Bytes of all states of the node; those of other cores as of the last round.
    pub(crate) const fn node_state(&self) -> u64 {
        self.held.state + self.memory.share.others().state
    }

    /// Bytes of snapshots on their way in on other cores.
    pub(crate) const fn received_elsewhere(&self) -> u64 {
        self.memory.share.others().received
    }

    /// The bytes that the node's states, received snapshots and images may take together. Images
    /// get a minimum even beyond it.
    pub(crate) const fn footprint_max(&self) -> u64 {
        self.config.memory_max.saturating_add(self.config.memory_max / 5 * EXTRA_FIFTHS)
    }
}

/// The fifths of the node's memory by which states, received snapshots and images may exceed it.
/// The rest of twice the memory is for entries, buffers, journals and the allocator.
const EXTRA_FIFTHS: u64 = 2;
