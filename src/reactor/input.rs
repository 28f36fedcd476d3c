//! What can happen to a core.

use sunstar_base::{
    ClusterVersion, ConnectionId, CoreId, GroupId, Incarnation, NodeId, PeerCore, Time, UserTable,
};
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
        /// The connection.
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
        /// The sender.
        from: CoreId,
        /// The message.
        message: CoreMessage,
    },
    /// A client's frame was not forwarded to its group's core, because too much waits there.
    NotForwarded {
        /// The connection.
        connection: ConnectionId,
        /// The frame, as it was to be sent.
        frame: &'a [u8],
    },
    /// A log write is durable. Completions may come in any order.
    LogWritten {
        /// The write, as given in `LogWrite`.
        write: WriteId,
    },
    /// A read of the log is done. Reads may be done in any order.
    LogReadDone {
        /// The read, as given in `LogRead`.
        read: u64,
        /// The bytes read; empty if the read failed.
        bytes: &'a [u8],
    },
    /// A segment file exists at its full length, every block of it written, or allocated at least if it
    /// was hurried.
    SegmentReady {
        /// The segment, as given in `PrepareSegment`.
        segment: SegmentId,
    },
    /// A segment could not be prepared, because the disk is full. The reactor asks for it again
    /// later, and refuses clients' writes once no spare is left.
    SegmentFailed {
        /// The segment, as given in `PrepareSegment`.
        segment: SegmentId,
    },
    /// A piece of a snapshot was handed to the disk; with the last piece: the file is durable under
    /// its final name and older snapshots of the group are gone.
    SnapshotWritten {
        /// The snapshot, as given in `SnapshotWrite`.
        snapshot: u64,
    },
    /// A piece of a snapshot found no room on the disk; nothing is left of the file.
    SnapshotFailed {
        /// The snapshot, as given in `SnapshotWrite`.
        snapshot: u64,
    },
    /// The snapshot files of a group that left are gone (`Effects::snapshot_removals`).
    SnapshotsRemoved {
        /// The group.
        group: GroupId,
    },
    /// An administrator asks something of a group whose home is this core.
    Administer {
        /// Identifies the request in its answer. There is none if the group's leader does not
        /// answer.
        ticket: u64,
        /// The group.
        group: GroupId,
        /// The operation on the group.
        operation: GroupOperation,
    },
    /// An administrator asks something of the shard master. On core 0 only.
    Govern {
        /// Identifies the request in its answer. There is none if group 0's leader does not answer.
        ticket: u64,
        /// The operation on the shard map.
        operation: PlacementOperation,
    },
    /// This node sends any kind of request to the shard master. On core 0 only.
    AskMaster {
        /// Identifies the request in its answer, as in `Govern`.
        ticket: u64,
        /// The request.
        request: Box<MasterRequest>,
    },
    /// The table of users that the node has stored. Every core must get it before it hears another
    /// node.
    UsersFound {
        /// The table, as last written for `Effects::users_write`.
        table: &'a UserTable,
    },
    /// A table of users is durable (`Effects::users_write`). On core 0 only.
    UsersWritten {
        /// The table's version.
        version: u64,
    },
    /// The shard map of an epoch is durable (`Effects::map_write`). On core 0 only.
    MapWritten {
        /// The map's epoch.
        epoch: u64,
    },
    /// Another node has sent the shard map in refusing this one, which was removed from the
    /// cluster. On core 0 only.
    MapTold {
        /// The map's epoch.
        epoch: u64,
        /// The map, encoded.
        bytes: &'a [u8],
    },
    /// The failure detector reached another node.
    NodeUp {
        /// The node.
        node: NodeId,
        /// The node's incarnation.
        incarnation: Incarnation,
        /// Whether no earlier incarnation of the node is known. If one is, the node's answers count
        /// only in groups whose members name this one.
        first: bool,
        /// How many cores the node runs: its group `g` lives on core `g mod smp`.
        smp: u16,
    },
    /// The failure detector lost another node.
    NodeDown {
        /// The node.
        node: NodeId,
    },
    /// A peer link was opened anew, so messages sent on it before may be lost.
    PeerLinkReset {
        /// The node and core at the other end of the link.
        peer: PeerCore,
    },
    /// The node is about to stop: groups led here are handed to other nodes
    /// (`Reactor::has_handed_over`). Everything else goes on meanwhile.
    HandOver,
    /// Turns reports of changed keys (`Effects::changes`) on or off, for clients of this node that
    /// cache values. If it is repeated, the groups are reported again.
    TellChanges {
        /// Whether changes are to be reported.
        wanted: bool,
    },
    /// This node's Redis clients are paused. The groups led here remove no keys, except to make
    /// room for other nodes' writes.
    KeepData {
        /// When the pause ends. It replaces the end that was told before.
        until: Time,
    },
    /// A Pub/Sub message from this core's Redis gateway.
    PubSub(ToBroker),
    /// Caps the cluster version, because the nodes may have to run an older program again. To be
    /// given before any other input, and again to lift the cap. A version that is in force stays.
    HoldVersion {
        /// The highest version that the cluster may go by.
        newest: ClusterVersion,
    },
    /// The nodes in the zone that is to lead. Groups whose preferred leader is missing go to one of them.
    LeaderZone {
        /// The zone's nodes; empty if any zone may lead.
        nodes: &'a [NodeId],
    },
    /// If this node founds the shard master, the new cluster is to gather its slots. To be given
    /// before the first turn.
    GatherAtFirstStart,
    /// If this node founds the shard master, the new cluster is to replace nodes that stay down.
    SuperviseAtFirstStart {
        /// Whether the cluster also evens out bytes and load.
        balances: bool,
    },
    /// In a larger cluster, nodes that share nothing stop watching each other (`Effects::strangers`). Without this
    /// input there is no limit. The nodes that hold group 0 must have it if any node has.
    LimitMesh {
        /// The most nodes of a full mesh.
        nodes: usize,
    },
    /// The wall clock was set, or has drifted from the monotonic clock.
    /// `ReactorConfig::wall_offset` holds no longer.
    WallClock {
        /// What to add to `Time` to get the wall clock from now on, µs.
        offset: u64,
    },
    /// The time that `Reactor::deadline` returned was reached.
    Tick,
}
