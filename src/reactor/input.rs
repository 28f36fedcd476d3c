//! The reactor's inputs: the events that its driver reports.

use sunstar_base::{
    ClusterVersion, ConnectionId, CoreId, GroupId, Incarnation, NodeId, PeerCore, Time, UserTable,
};
use sunstar_placement::NodeInfo;
use sunstar_pool::{SpoolId, SpoolResult};
use sunstar_wal::{SegmentId, WriteId};
use sunstar_wire::pubsub::ToBroker;

use crate::effects::CoreMessage;
use crate::messages::admin::GroupOperation;
use crate::messages::master::{MasterRequest, PlacementOperation};

/// An event that the driver passes to a core's reactor.
#[derive(Debug)]
pub enum Input<'a> {
    /// A whole, checksummed frame from a client whose handshake is done (`wire::frame::Frame`,
    /// header included, eight-byte aligned, padded). Its bytes are copied before `step` returns.
    /// On a local connection (`wire::client::is_local`) the commands are not verified, and reads need no checksums.
    ClientFrame {
        /// The connection that the frame came from, and that gets the reply.
        connection: ConnectionId,
        /// The frame with its header.
        frame: &'a [u8],
    },
    /// A client connection is gone; replies to it are dropped.
    ClientClosed {
        /// The closed connection.
        connection: ConnectionId,
    },
    /// A whole, checksummed `PeerBatch` frame from another node's core.
    PeerFrame {
        /// The sender, as its handshake named it.
        from: PeerCore,
        /// The frame with its header, eight-byte aligned.
        frame: &'a [u8],
    },
    /// A message from another core of this node.
    CoreMessage {
        /// The core that sent the message.
        from: CoreId,
        /// The message received from the other core.
        message: CoreMessage,
    },
    /// A client's frame was not forwarded to its group's core, because that core's queue is full.
    FrameForwardingFailed {
        /// The client connection that sent the frame.
        connection: ConnectionId,
        /// The client frame that could not be forwarded.
        frame: &'a [u8],
    },
    /// A log write is durable. Completions may come in any order.
    LogWritten {
        /// The write, as given in `LogWrite`.
        write_id: WriteId,
    },
    /// A read of the log is done. Reads may be done in any order.
    LogReadDone {
        /// The ID of the `LogRead` request that has completed.
        id: u64,
        /// The bytes read; empty if the read failed.
        bytes: &'a [u8],
    },
    /// A segment file exists at its full length, with every block zeroed, or only allocated if it was urgent.
    SegmentReady {
        /// The segment, as given in `CreateSegment`.
        segment: SegmentId,
    },
    /// A segment could not be prepared, because the disk is full. The reactor asks for it again
    /// later, and refuses clients' writes once no spare is left.
    SegmentCreationFailed {
        /// The segment, as given in `CreateSegment`.
        segment: SegmentId,
    },
    /// A snapshot chunk was written. After the last chunk, the file is durable under its final name, and the group's
    /// older snapshots are removed.
    SnapshotChunkWritten {
        /// The ID of the snapshot being written, from its `SnapshotWrite` request.
        snapshot_id: u64,
    },
    /// A snapshot chunk could not be written because the disk is full. The partial file was removed.
    SnapshotFailed {
        /// The ID of the snapshot that could not be written, from its `SnapshotWrite` request.
        snapshot_id: u64,
    },
    /// The snapshot files of a group that left are gone (`Effects::snapshot_removals`).
    SnapshotsRemoved {
        /// The group whose files were removed.
        group: GroupId,
    },
    /// An operation on a spool has ended (`Effects::spool_tasks`).
    SpoolDone {
        /// The spool, as given in the task.
        spool: SpoolId,
        /// How the operation ended.
        result: SpoolResult,
    },
    /// An admin request for a group that is assigned to this core.
    AdminGroup {
        /// The ID that the answer will carry. No answer is emitted if the group's leader does not reply.
        ticket: u64,
        /// The target group.
        group: GroupId,
        /// The operation on the group.
        operation: GroupOperation,
    },
    /// An admin request for the shard master. On core 0 only.
    Placement {
        /// The ID that the answer will carry. No answer is emitted if group 0's leader does not reply.
        ticket: u64,
        /// The operation on the shard map.
        operation: PlacementOperation,
    },
    /// A request of any kind from this node to the shard master. On core 0 only.
    AskMaster {
        /// The ID that the answer will carry, as in `Placement`.
        ticket: u64,
        /// The request to send to the shard master.
        request: Box<MasterRequest>,
    },
    /// The user table loaded from disk. Every core must receive it before any message from another node.
    UsersLoaded {
        /// The table of ACL users that was last written to disk for `Effects::user_table_write`.
        table: &'a UserTable,
    },
    /// A user table is durable (`Effects::user_table_write`). On core 0 only.
    UsersWritten {
        /// The version of the user table that is now durable.
        version: u64,
    },
    /// The shard map of an epoch is durable (`Effects::shard_map_write`). On core 0 only.
    ShardMapWritten {
        /// The map's epoch.
        epoch: u64,
    },
    /// A handshake or `--join` brought a newer shard map, which may no longer list this node. On core 0 only.
    MapFromHandshake {
        /// The map's epoch.
        epoch: u64,
        /// The map, encoded.
        bytes: &'a [u8],
    },
    /// The failure detector reached another node.
    NodeUp {
        /// The node that became reachable.
        node: NodeId,
        /// The node's incarnation: the ID of its data directory.
        incarnation: Incarnation,
        /// Whether this is the node's first known data directory (incarnation). If not, it may have lost data, so its
        /// Raft responses count only in groups whose configuration names the new incarnation.
        is_first_incarnation: bool,
        /// How many cores the node runs: its group `g` lives on core `g mod smp`.
        core_count: u16,
    },
    /// The failure detector lost another node.
    NodeDown {
        /// The node that became unreachable.
        node: NodeId,
    },
    /// A peer link was opened anew, so messages sent on it before may be lost.
    PeerLinkReset {
        /// The node and core at the other end of the link.
        peer: PeerCore,
    },
    /// The node is about to stop: groups led here are handed to other nodes
    /// (`Reactor::has_handed_over`). Everything else goes on meanwhile.
    HandOverLeadership,
    /// Turns invalidations (`Effects::invalidations`) on or off, for clients of this node that cache values. Repeating
    /// the input reports each group's tracking status again.
    TrackKeyChanges {
        /// Whether to report changed keys, for client-side caching.
        enabled: bool,
    },
    /// `CLIENT PAUSE` is in effect on this node. The groups that it leads stop expiring and evicting keys, except to
    /// free memory for writes that come through other nodes.
    ClientsPaused {
        /// When the `CLIENT PAUSE` ends. Replaces any earlier end time.
        until: Time,
    },
    /// A Pub/Sub message from this core's Redis gateway.
    PubSub(ToBroker),
    /// Caps the cluster version, so that nodes can still be downgraded. Must precede all other inputs, and is sent
    /// again to lift the cap. A version that is already in force is not lowered.
    CapClusterVersion {
        /// The highest version that the cluster may activate.
        version_max: ClusterVersion,
    },
    /// The addresses at which this node is reached. The shard map is corrected if it has others. On core 0 only.
    Advertise(&'a NodeInfo),
    /// The nodes of the preferred leader zone. A group whose preferred leader is down hands over to one of them.
    LeaderZone {
        /// The zone's nodes; empty if any zone may lead.
        nodes: &'a [NodeId],
    },
    /// If this node bootstraps the shard master, the new cluster concentrates its slots in few groups. Must be sent
    /// before the first event-loop turn.
    GatherSlotsAtBootstrap,
    /// Turns on automatic replacement of nodes that stay down, in case this node initializes a new cluster.
    SuperviseAtBootstrap {
        /// Whether the cluster also rebalances data and load.
        auto_balance: bool,
    },
    /// Above this cluster size, nodes that share no group stop monitoring each other (`Effects::unmonitored_nodes`).
    /// There is no limit by default. If any node sets one, the nodes that host group 0 must too.
    SetFullMeshNodeLimit {
        /// The largest cluster in which every node monitors all others.
        nodes_max: usize,
    },
    /// The wall clock was set, or has drifted from the monotonic clock. `ReactorConfig::wall_clock_offset_us` is now outdated.
    WallClockChanged {
        /// What to add to `Time` to get the wall clock from now on, µs.
        offset_us: u64,
    },
    /// The time that `Reactor::deadline` returned was reached.
    Tick,
}
