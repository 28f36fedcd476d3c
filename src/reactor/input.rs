//! What can happen to a core.

use sunstar_base::{
    ClusterVersion, ConnectionId, CoreId, GroupId, Incarnation, NodeId, PeerCore, Time, UserTable,
};
use sunstar_wal::{SegmentId, WriteId};
use sunstar_wire::pubsub::ToBroker;

use crate::effects::CoreMessage;
use crate::messages::admin::GroupOperation;
use crate::messages::master::{MasterRequest, PlacementOperation};

/// What can happen to a core.
#[derive(Debug)]
pub enum Input<'a> {
    /// A whole, checksummed frame from a client whose handshake is done (`wire::frame::Frame`,
    /// header included, eight-byte aligned, padded). Its bytes are copied before `step` returns.
    /// On a local connection (`wire::client::is_local`) the commands are not verified, and reads need no checksums.
    ClientFrame {
        /// Where it came from and the reply goes.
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
        /// Who sent it, as its handshake said.
        from: PeerCore,
        /// The frame with its header, eight-byte aligned.
        frame: &'a [u8],
    },
    /// A message from another core of this node.
    CoreMessage {
        /// The sender.
        from: CoreId,
        /// What it says.
        message: CoreMessage,
    },
    /// A client's frame was not sent to the core it was for: too much waits there.
    NotForwarded {
        /// The connection.
        connection: ConnectionId,
        /// The frame, as it was to be sent.
        frame: &'a [u8],
    },
    /// A log write is durable. Completions may come in any order.
    LogWritten {
        /// As given in `LogWrite`.
        write: WriteId,
    },
    /// A read of the log is done. Reads may be done in any order.
    LogReadDone {
        /// As given in `LogRead`.
        read: u64,
        /// What was read; nothing if it could not be.
        bytes: &'a [u8],
    },
    /// A segment file exists at its full length, every block of it written, or allocated at least if it
    /// was hurried.
    SegmentReady {
        /// As given in `PrepareSegment`.
        segment: SegmentId,
    },
    /// A segment could not be prepared: the disk is full. It will be asked for again later; until
    /// then clients' writes are refused, once no spare is left.
    SegmentFailed {
        /// As given in `PrepareSegment`.
        segment: SegmentId,
    },
    /// A piece of a snapshot was handed to the disk; with the last piece: the file is durable under
    /// its final name and older snapshots of the group are gone.
    SnapshotWritten {
        /// As given in `SnapshotWrite`.
        snapshot: u64,
    },
    /// A piece of a snapshot found no room on the disk; nothing is left of the file.
    SnapshotFailed {
        /// As given in `SnapshotWrite`.
        snapshot: u64,
    },
    /// The snapshot files of a group that left are gone (`Effects::snapshot_removals`).
    SnapshotsRemoved {
        /// The group.
        group: GroupId,
    },
    /// An administrator asks something of a group whose home is this core.
    Administer {
        /// Returned with the answer; none if the group's leader does not answer.
        ticket: u64,
        /// The group.
        group: GroupId,
        /// What is asked.
        operation: GroupOperation,
    },
    /// An administrator asks something of the shard master. On core 0 only.
    Govern {
        /// Returned with the answer; none if group 0's leader does not answer.
        ticket: u64,
        /// What is asked.
        operation: PlacementOperation,
    },
    /// The same, for any request.
    AskMaster {
        /// As in `Govern`.
        ticket: u64,
        /// What is asked.
        request: Box<MasterRequest>,
    },
    /// The users that the node has stored. To be said to every core before it hears another node.
    UsersFound {
        /// As in `Effects::users_write`.
        table: &'a UserTable,
    },
    /// A table of users is durable (`Effects::users_write`). On core 0 only.
    UsersWritten {
        /// Which.
        version: u64,
    },
    /// The shard map of an epoch is durable (`Effects::map_write`). On core 0 only.
    MapWritten {
        /// Which.
        epoch: u64,
    },
    /// Another node told the shard map other than by its messages: it does not let this one in any more, which
    /// was removed. On core 0 only.
    MapTold {
        /// Which.
        epoch: u64,
        /// The map, encoded.
        bytes: &'a [u8],
    },
    /// The failure detector reached another node.
    NodeUp {
        /// The node.
        node: NodeId,
        /// Its incarnation.
        incarnation: Incarnation,
        /// Whether no other incarnation of it is known to have been before. Else its answers count
        /// only in groups whose members name this one.
        first: bool,
        /// How many cores it runs: its group `g` lives on core `g mod smp`.
        smp: u16,
    },
    /// The failure detector lost another node.
    NodeDown {
        /// The node.
        node: NodeId,
    },
    /// A peer link was opened anew; what was sent before on it may be lost.
    PeerLinkReset {
        /// The other end.
        peer: PeerCore,
    },
    /// The node is about to stop: groups led here are handed to other nodes
    /// (`Reactor::has_handed_over`). Everything else goes on meanwhile.
    HandOver,
    /// Clients of this node keep copies of values: from now on what changes is to be told
    /// (`Effects::changes`), or no longer. Said again, the groups are named again.
    TellChanges {
        /// Whether it is.
        wanted: bool,
    },
    /// This node's Redis clients are paused. The groups led here remove no keys, except for what others write.
    KeepData {
        /// When the pause ends. It replaces the end that was told before.
        until: Time,
    },
    /// From this core's Redis gateway.
    PubSub(ToBroker),
    /// The cluster is to go by no later version than this one: its nodes may have to run an older program again. To be
    /// said before anything else, and again to lift it; one that is in force stays.
    HoldVersion {
        /// Which.
        newest: ClusterVersion,
    },
    /// The nodes in the zone that is to lead. Groups whose preferred leader is missing go to one of them.
    LeaderZone {
        /// Empty if any zone may lead.
        nodes: &'a [NodeId],
    },
    /// If this node founds the shard master, the new cluster is to gather its slots. To be said before the first turn.
    GatherAtFirstStart,
    /// Likewise, the new cluster is to replace nodes that stay down.
    SuperviseAtFirstStart {
        /// It also evens out bytes and load.
        balances: bool,
    },
    /// In a larger cluster, nodes that share nothing stop watching each other (`Effects::strangers`). Without this
    /// input there is no limit. The nodes that hold group 0 must have it if any node has.
    LimitMesh {
        /// The most nodes of a full mesh.
        nodes: usize,
    },
    /// The wall clock was set, or does not run as the monotonic one does. What `ReactorConfig::wall_offset` said
    /// holds no longer.
    WallClock {
        /// What to add to `Time` to get the wall clock from now on, µs.
        offset: u64,
    },
    /// The deadline was reached.
    Tick,
}
