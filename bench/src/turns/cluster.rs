//! Three reactors in one thread: what one of them asks for arrives in the next turn.
//!
//! Disks do at once what they are asked, and keep nothing: nobody ever starts again here. Frames are
//! checked as `io` checks them.

use sunstar::base::{
    AlignedBuf, ClusterId, ClusterVersion, ConnectionId, CoreId, GroupId, Incarnation, Micros,
    NodeId, PeerCore, Slot, Time,
};
use sunstar::placement::{NodeInfo, ShardMap};
use sunstar::reactor::{
    Effects, Input, Reactor, ReactorConfig, Recovered, RepliesForGateway, Reply,
};
use sunstar::wal::{SegmentId, WriteId};
use sunstar::wire::frame::{Frame, FrameScan, scan_frame};

use crate::error::BenchError;

/// How many nodes there are.
pub(super) const NODES: u32 = 3;

/// What a turn takes: about as long as a write to a disk.
const TURN: Micros = Micros(100);

/// Turns in which all groups must have found their leaders.
const ELECTION_TURNS: usize = 100_000;

/// Three nodes, each group led by the one that the first map prefers.
pub(super) struct Cluster {
    now: Time,
    map: ShardMap,
    nodes: Vec<Node>,
    /// Answers to clients that these have not taken yet.
    replies: Vec<Reply>,
    local_replies: Vec<RepliesForGateway>,
}

struct Node {
    id: NodeId,
    reactor: Reactor,
    /// Kept for its storage; empty between turns.
    effects: Effects,
    /// What arrives with the next turn.
    inbox: Vec<Arrival>,
    /// What has arrived; empty between turns.
    arrived: Vec<Arrival>,
}

/// What a node is given.
enum Arrival {
    /// Frames of a client.
    Client(ConnectionId, AlignedBuf),
    /// Frames of another node.
    Peer(PeerCore, AlignedBuf),
    Written(WriteId),
    Segment(SegmentId),
    Snapshot(u64),
    Map(u64),
}

impl Cluster {
    /// A cluster of so many groups, all of them led.
    ///
    /// # Errors
    /// If some are not.
    pub(super) fn new(groups: u32, entries_memory_max: u64) -> Result<Self, BenchError> {
        let ids = (1..=u64::from(NODES)).map(NodeId);
        let info = |id: NodeId| NodeInfo {
            id,
            client_address: format!("127.0.0.1:{}", 7000 + id.0),
            peer_address: format!("127.0.0.1:{}", 8000 + id.0),
        };
        let map = ShardMap::initial(ids.clone().map(info).collect(), groups)
            .map_err(|error| BenchError::Failed(error.to_string()))?;
        let now = Time(1_000_000);
        let nodes = ids.clone().map(|id| Node::new(now, id, &map, entries_memory_max)).collect();
        let mut cluster = Self { now, map, nodes, replies: Vec::new(), local_replies: Vec::new() };
        for node in &mut cluster.nodes {
            for other in ids.clone().filter(|&other| other != node.id) {
                let incarnation = Incarnation(other.0);
                let up = Input::NodeUp {
                    node: other,
                    incarnation,
                    is_first_incarnation: true,
                    core_count: 1,
                };
                node.reactor.step(now, up);
            }
        }
        for _ in 0..ELECTION_TURNS {
            if cluster.is_led() {
                return Ok(cluster);
            }
            cluster.turn(|| {});
        }
        Err(BenchError::Failed(format!("not all of {groups} groups have the leader they should")))
    }

    /// Takes turns until every group goes by the newest cluster version. The first one has no collections.
    ///
    /// # Errors
    /// If some do not.
    pub(super) fn await_newest_version(&mut self) -> Result<(), BenchError> {
        for _ in 0..ELECTION_TURNS / 100 {
            let mut groups = self.nodes.iter().flat_map(|node| node.reactor.status(false).groups);
            if groups.all(|group| group.version == ClusterVersion::NEWEST.0) {
                return Ok(());
            }
            (0..100).for_each(|_| self.turn(|| {}));
        }
        Err(BenchError::Failed("not all groups have the newest cluster version".to_owned()))
    }

    /// One turn of every node; `between` is called before each.
    pub(super) fn turn(&mut self, mut between: impl FnMut()) {
        self.now = self.now + TURN;
        for node in &mut self.nodes {
            std::mem::swap(&mut node.inbox, &mut node.arrived);
        }
        for at in 0..self.nodes.len() {
            between();
            self.nodes[at].turn(self.now);
            self.perform(at);
        }
    }

    pub(super) const fn now(&self) -> Time {
        self.now
    }

    pub(super) const fn map(&self) -> &ShardMap {
        &self.map
    }

    /// Entries that leaders have applied, of all groups.
    pub(super) fn entries(&self) -> u64 {
        let replicas = self.nodes.iter().flat_map(|node| node.reactor.replicas());
        replicas.filter(|replica| replica.is_leader).map(|replica| replica.applied_index.0).sum()
    }

    /// The groups that serve slots, each with its leader.
    pub(super) fn groups(&self) -> Vec<(GroupId, NodeId)> {
        self.map.groups.iter().map(|group| (group.id, group.preferred_leader)).collect()
    }

    /// Who serves `key`.
    pub(super) fn group_of(&self, key: &[u8]) -> GroupId {
        self.map.group_of(Slot::of_key(key))
    }

    /// Gives a node frames of a client.
    pub(super) fn send(&mut self, to: NodeId, connection: ConnectionId, bytes: &[u8]) {
        let node = self.nodes.iter_mut().find(|node| node.id == to).expect("one of the map's");
        node.inbox.push(Arrival::Client(connection, AlignedBuf::copy_of(bytes)));
    }

    /// Gives the first node a frame of its own gateway.
    pub(super) fn send_locally(&mut self, connection: ConnectionId, frame: &[u8]) {
        self.nodes[0].reactor.step(self.now, Input::ClientFrame { connection, frame });
    }

    /// What that gateway was answered.
    pub(super) fn take_local_replies(&mut self) -> Vec<RepliesForGateway> {
        std::mem::take(&mut self.local_replies)
    }

    /// What clients were answered.
    pub(super) fn take_replies(&mut self) -> Vec<Reply> {
        std::mem::take(&mut self.replies)
    }

    fn is_led(&self) -> bool {
        let leads = |(group, leader)| {
            let node = self.nodes.iter().find(|node| node.id == leader);
            let mut replicas = node.expect("one of the map's").reactor.replicas();
            replicas.any(|replica| replica.group == group && replica.is_leader)
        };
        self.groups().into_iter().all(leads)
    }

    fn perform(&mut self, at: usize) {
        let mut effects = std::mem::take(&mut self.nodes[at].effects);
        let from = PeerCore { node: self.nodes[at].id, core: CoreId(0) };
        for send in effects.peer_sends.drain(..) {
            let to = self.nodes.iter_mut().find(|node| node.id == send.to.node);
            let bytes = AlignedBuf::copy_of(&send.bytes);
            to.expect("one of the map's").inbox.push(Arrival::Peer(from, bytes));
        }
        let inbox = &mut self.nodes[at].inbox;
        let written = effects.log_writes.drain(..).map(|write| Arrival::Written(write.write_id));
        inbox.extend(written);
        let segments = effects.segments_to_create.drain(..);
        inbox.extend(segments.map(|prepare| Arrival::Segment(prepare.segment)));
        let snapshots = effects.snapshot_writes.drain(..);
        inbox.extend(snapshots.map(|write| Arrival::Snapshot(write.snapshot)));
        inbox.extend(effects.shard_map_write.take().map(|write| Arrival::Map(write.epoch)));
        effects.segment_awaited_by_log = None;
        effects.segment_removals.clear();
        effects.map_adopted = None;
        effects.user_table = None;
        self.replies.append(&mut effects.replies);
        self.local_replies.append(&mut effects.gateway_replies);
        assert!(effects.is_empty(), "nothing else is asked for here: {effects:?}");
        self.nodes[at].effects = effects;
    }
}

impl Node {
    fn new(now: Time, id: NodeId, map: &ShardMap, entry_cache_bytes_max: u64) -> Self {
        let config = ReactorConfig {
            cluster: ClusterId(7),
            node: id,
            incarnation: Incarnation(id.0),
            core: CoreId(0),
            core_count: 1,
            shard_map: map.clone(),
            seed: id.0,
            wall_clock_offset_us: 1_700_000_000_000_000,
            election_timeout: Micros::from_millis(1_000),
            heartbeat_interval: Micros::from_millis(100),
            lease: None,
            lease_length: None,
            segment_bytes: 64 << 20,
            segment_salt_seed: id.0,
            log_writes_in_flight_max: 4,
            // Disks keep nothing here: nothing is to be read back to free them.
            live_segments_max: usize::MAX,
            entry_cache_bytes_max,
            memory_max: 1 << 30,
            slot_piece_bytes: 256 << 10,
        };
        let reactor = Reactor::new(now, config, Recovered::default());
        let reactor = reactor.expect("there is nothing to recover");
        Self { id, reactor, effects: Effects::default(), inbox: Vec::new(), arrived: Vec::new() }
    }

    fn turn(&mut self, now: Time) {
        let Self { reactor, arrived, .. } = self;
        for arrival in arrived.drain(..) {
            match arrival {
                Arrival::Client(connection, bytes) => for_each_frame(&bytes, |frame| {
                    reactor.step(now, Input::ClientFrame { connection, frame: frame.bytes });
                }),
                Arrival::Peer(from, bytes) => for_each_frame(&bytes, |frame| {
                    reactor.step(now, Input::PeerFrame { from, frame: frame.bytes });
                }),
                Arrival::Written(write_id) => reactor.step(now, Input::LogWritten { write_id }),
                Arrival::Segment(segment) => reactor.step(now, Input::SegmentReady { segment }),
                Arrival::Snapshot(snapshot_id) => {
                    reactor.step(now, Input::SnapshotChunkWritten { snapshot_id });
                }
                Arrival::Map(epoch) => reactor.step(now, Input::ShardMapWritten { epoch }),
            }
        }
        reactor.finish_turn(now, &mut self.effects);
    }
}

/// Calls `handle` with each frame of `bytes`, which holds whole ones.
pub(super) fn for_each_frame(bytes: &[u8], mut handle: impl FnMut(&Frame<'_>)) {
    let mut rest = bytes;
    while !rest.is_empty() {
        let Ok(FrameScan::Frame(frame)) = scan_frame(rest, usize::MAX) else {
            unreachable!("what reactors and clients send is whole frames")
        };
        handle(&frame);
        rest = &rest[frame.bytes.len()..];
    }
}
