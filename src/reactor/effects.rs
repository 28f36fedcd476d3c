//! The reactor's outputs: the I/O that its driver must perform after each event-loop turn.

use std::collections::BTreeSet;
use std::rc::Rc;

use sunstar_base::{
    AlignedBuf, Change, ClusterVersion, ConnectionId, CoreId, Freshness, GroupId, Index, NodeId,
    PeerCore, UserTable,
};
use sunstar_placement::ShardMap;
use sunstar_pool::SpoolTask;
use sunstar_wal::{SegmentId, WriteId};
use sunstar_wire::client::LocalReply;
use sunstar_wire::pubsub::{Packet, ToGateway};

use crate::messages::admin::GroupAnswer;
use crate::messages::lanes::LaneMessage;
use crate::messages::location::GroupLocation;
use crate::messages::master::PlacementAnswer;
use crate::messages::memory::MemoryMessage;
use crate::messages::users::UsersUpdate;

/// The I/O requested by one event-loop turn. The order between fields does not matter: a reply or message that depends
/// on a write is only emitted after that write has completed.
#[derive(Debug, Default)]
pub struct Effects {
    /// The log writes: usually one batch, preceded by the segment header if the batch starts a new segment.
    pub log_writes: Vec<LogWrite>,
    /// The ranges of log segments to read back.
    pub log_read_requests: Vec<LogRead>,
    /// Set if unapplied entries that were verified at startup can no longer be read. The process must exit: the next
    /// startup detects the damage and repairs it from peers.
    pub log_unreadable: Option<sunstar_wal::LogError>,
    /// Segment files to create.
    pub segments_to_create: Vec<CreateSegment>,
    /// A new segment file that the log is already waiting for. To finish sooner, the driver may stop filling it with
    /// zeros once all its blocks are allocated. The first writes to the unzeroed blocks are then slower.
    pub segment_awaited_by_log: Option<SegmentId>,
    /// Surplus segment files to remove when there is time. Nothing waits for their removal, and one
    /// that is still there after a crash does no harm.
    pub segment_removals: Vec<SegmentId>,
    /// Frames for other nodes: at most one per peer core, unless it would exceed the frame limit.
    pub peer_sends: Vec<PeerSend>,
    /// Messages to other cores of this node, in order per core.
    pub core_sends: Vec<CoreSend>,
    /// Replies to clients: one buffer per connection, with any number of whole frames.
    pub replies: Vec<Reply>,
    /// Replies to the connections of this core's Redis gateway, one entry per connection.
    pub gateway_replies: Vec<RepliesForGateway>,
    /// Connections to close, after their reply if any.
    pub connections_to_close: Vec<CloseConnection>,
    /// Chunks of snapshots to write.
    pub snapshot_writes: Vec<SnapshotWrite>,
    /// Operations on spools, to be performed in order.
    pub spool_tasks: Vec<SpoolTask>,
    /// Answers to administrators.
    pub admin_answers: Vec<AdminAnswer>,
    /// The tickets of admin changes that get no answer because the leader was lost. The changes may have begun.
    pub unanswered_admin_tickets: Vec<u64>,
    /// The shard map to persist in place of the last one. Only the newest pending write matters. Core 0 only.
    pub shard_map_write: Option<ShardMapWrite>,
    /// The newly adopted shard map. Nodes may have been added or removed, or have changed their addresses.
    pub map_adopted: Option<Rc<ShardMap>>,
    /// The users by which clients are authenticated from now on, and how current that table is.
    pub user_table: Option<(UserTable, Freshness)>,
    /// The user table to persist, like `shard_map_write`. `Input::UsersWritten` reports completion.
    pub user_table_write: Option<UserTable>,
    /// If changed: the nodes whose liveness is checked only while this core has messages for them (`Input::SetFullMeshNodeLimit`).
    pub unmonitored_nodes: Option<BTreeSet<NodeId>>,
    /// The groups that left this node, whose complete and partial snapshot files must be removed durably.
    /// `Input::SnapshotsRemoved` reports completion.
    pub snapshot_removals: Vec<GroupId>,
    /// Client cache invalidations, to be delivered in order after the replies (`Input::TrackKeyChanges`).
    pub invalidations: Vec<Change>,
    /// Pub/Sub messages for this core's Redis gateway, in order. A core without one answers with
    /// `ToGateway::empty_response`.
    pub pubsub: Vec<ToGateway>,
}

impl Effects {
    /// Whether there is nothing to perform.
    pub fn is_empty(&self) -> bool {
        self.log_writes.is_empty()
            && self.log_read_requests.is_empty()
            && self.log_unreadable.is_none()
            && self.segments_to_create.is_empty()
            && self.segment_awaited_by_log.is_none()
            && self.segment_removals.is_empty()
            && self.peer_sends.is_empty()
            && self.core_sends.is_empty()
            && self.replies.is_empty()
            && self.gateway_replies.is_empty()
            && self.connections_to_close.is_empty()
            && self.snapshot_writes.is_empty()
            && self.spool_tasks.is_empty()
            && self.admin_answers.is_empty()
            && self.unanswered_admin_tickets.is_empty()
            && self.shard_map_write.is_none()
            && self.map_adopted.is_none()
            && self.user_table.is_none()
            && self.user_table_write.is_none()
            && self.unmonitored_nodes.is_none()
            && self.snapshot_removals.is_empty()
            && self.invalidations.is_empty()
            && self.pubsub.is_empty()
    }
}

/// A durable write into a segment of this core's log. Offset and length are multiples of 4096.
#[derive(Debug)]
pub struct LogWrite {
    /// The ID of this write, returned in `Input::LogWritten`.
    pub write_id: WriteId,
    /// The segment file to write to.
    pub segment: SegmentId,
    /// The byte offset in the segment.
    pub offset: u64,
    /// The bytes to write.
    pub bytes: Vec<u8>,
}

/// A request to read durable bytes from a log segment. No write touches the range until the read completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRead {
    /// The ID of this read, returned in `Input::LogReadDone`.
    pub read_id: u64,
    /// The segment file to read from.
    pub segment: SegmentId,
    /// The byte offset in the segment; a multiple of 4096.
    pub offset: u64,
    /// How many bytes to read; a multiple of 4096.
    pub length: usize,
}

/// A shard map to store. `Input::ShardMapWritten` follows once it is durable and has replaced the one
/// before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardMapWrite {
    /// The map's epoch, which is returned in `Input::ShardMapWritten`.
    pub epoch: u64,
    /// The encoded map.
    pub bytes: Vec<u8>,
}

/// Create a segment file at its full length with every block written (zeros), durably, directory entry included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreateSegment {
    /// The segment to create.
    pub segment: SegmentId,
}

/// Bytes for another node's core.
#[derive(Debug)]
pub struct PeerSend {
    /// The node and core that get the bytes.
    pub to: PeerCore,
    /// One or more complete encoded frames.
    pub bytes: Vec<u8>,
}

/// A message for another core of this node.
#[derive(Debug)]
pub struct CoreSend {
    /// The core that gets the message.
    pub to: CoreId,
    /// The message to deliver to the core `to`.
    pub message: CoreMessage,
}

/// A message between the cores of one node. It owns its bytes.
#[derive(Debug)]
pub enum CoreMessage {
    /// A client's frame for a group that lives on the receiving core.
    Request {
        /// The connection on the sending core that awaits the reply.
        connection: ConnectionId,
        /// The frame with its header.
        frame: AlignedBuf,
    },
    /// The reply to a forwarded `Request`.
    Reply {
        /// The client connection from which the forwarded request came.
        connection: ConnectionId,
        /// One or more complete reply frames.
        bytes: Vec<u8>,
    },
    /// A client connection has closed, and the sending core had forwarded writes from it.
    ClientClosed {
        /// The closed client connection, on the sending core.
        connection: ConnectionId,
    },
    /// The replies to forwarded requests of a gateway's connection.
    RepliesForGateway(RepliesForGateway),
    /// An announcement of a group's members and leader.
    GroupLocation {
        /// The group that the announcement describes.
        group: GroupId,
        /// The group's members and leader, as the sender has learnt them.
        location: GroupLocation,
    },
    /// A new shard map to adopt.
    NewShardMap {
        /// The map, encoded.
        bytes: Vec<u8>,
    },
    /// From core 0: a newer shard map whose write to disk is overdue.
    ShardMapWriteOverdue {
        /// The map, encoded as in `schema/map.fbs`.
        bytes: Vec<u8>,
    },
    /// A message about the node's memory.
    MemoryControl(Box<MemoryMessage>),
    /// A message about the user table.
    UsersUpdate(Box<UsersUpdate>),
    /// A packet from one Pub/Sub broker to another.
    PubSub(Box<Packet>),
    /// A newer cluster version is in force.
    VersionInForce {
        /// The cluster version that is now active.
        cluster_version: ClusterVersion,
    },
    /// The sending core has confirmed that this cluster version is active, rather than just finding it in a snapshot.
    VersionConfirmed {
        /// The cluster version that is now active.
        cluster_version: ClusterVersion,
    },
    /// A message between one of a multi-leader group's Raft logs (`lane`) and the core that applies all of those logs.
    LaneTraffic {
        /// The ID of the multi-leader group's Raft log (lane) that sends or receives the message.
        lane: GroupId,
        /// The message from or to the lane.
        body: Box<LaneMessage>,
    },
    /// A message from the leader of one group to that of another.
    SlotMigration {
        /// The group whose leader gets the message.
        group: GroupId,
        /// The slot migration message, encoded as a frame of kind `Movement`.
        bytes: AlignedBuf,
    },
}

/// Encoded replies to send to one client.
#[derive(Debug)]
pub struct Reply {
    /// The client's connection.
    pub connection: ConnectionId,
    /// One or more complete reply frames.
    pub bytes: Vec<u8>,
}

/// Replies for a local connection (`wire::client::is_local`).
#[derive(Debug)]
pub struct RepliesForGateway {
    /// The gateway's connection.
    pub connection: ConnectionId,
    /// The replies, in order.
    pub replies: Vec<LocalReply>,
}

/// A connection to close because of what its client sent.
#[derive(Debug)]
pub struct CloseConnection {
    /// The connection to close.
    pub connection: ConnectionId,
    /// Why the connection is closed, for the log.
    pub reason: String,
}

/// A chunk of a snapshot file: `<group>-<index>.snap`, built under a temporary name.
#[derive(Debug)]
pub struct SnapshotWrite {
    /// Identifies the snapshot on this core. Returned in `Input::SnapshotChunkWritten` or
    /// `Input::SnapshotFailed`.
    pub snapshot: u64,
    /// The group that the snapshot belongs to.
    pub group: GroupId,
    /// The last entry that the snapshot covers.
    pub index: Index,
    /// The file offset of this chunk: the total length of the earlier chunks.
    pub offset: u64,
    /// The chunk's data, of any length.
    pub bytes: Vec<u8>,
    /// Whether this is the last chunk. If so, the driver syncs and renames the file, syncs the directory, and removes
    /// the group's other snapshots. A newer one can only be a damaged one, which the next start would try to load
    /// instead.
    pub last: bool,
}

/// The answer to `Input::AdminGroup` or `Input::Placement`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminAnswer {
    /// The ID that the caller gave the admin request.
    pub ticket: u64,
    /// The result of the request.
    pub answer: AdminOutcome,
}

/// The result of an administrator's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminOutcome {
    /// The result of a request to a group.
    Group(GroupAnswer),
    /// The result of a request to the shard master.
    ShardMaster(PlacementAnswer),
}
