//! What a turn asks of the outside.

use std::collections::BTreeSet;
use std::rc::Rc;

use sunstar_base::{
    AlignedBuf, Change, ClusterVersion, ConnectionId, CoreId, Freshness, GroupId, Index, NodeId,
    PeerCore, UserTable,
};
use sunstar_placement::ShardMap;
use sunstar_wal::{SegmentId, WriteId};
use sunstar_wire::client::LocalReply;
use sunstar_wire::pubsub::{Packet, ToGateway};

use crate::messages::admin::GroupAnswer;
use crate::messages::lanes::LaneMessage;
use crate::messages::master::PlacementAnswer;
use crate::messages::memory::MemoryMessage;
use crate::messages::users::UsersUpdate;
use crate::messages::whereabouts::Whereabouts;

/// All that one turn asks of the outside. The order between kinds does not matter: a reply or
/// message that depends on a write is only handed out once that write's completion came in.
#[derive(Debug, Default)]
pub struct Effects {
    /// Writes to the log: one batch, unless the turn was huge. The head of a new segment comes
    /// before it.
    pub log_writes: Vec<LogWrite>,
    /// Bytes of segments to read back.
    pub log_reads: Vec<LogRead>,
    /// Entries that the start has verified, and that are not applied yet, cannot be read again. The process is to end:
    /// the next start finds the damage, and has it repaired from peers.
    pub log_unreadable: Option<sunstar_wal::LogError>,
    /// Segment files to create.
    pub prepare_segments: Vec<PrepareSegment>,
    /// A segment being created that the log waits for. Zeroing it may stop early, provided that all
    /// its blocks are allocated. The first writes to those blocks then cost more.
    pub hurried_segment: Option<SegmentId>,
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
    pub local_replies: Vec<LocalReplies>,
    /// Connections to close, after their reply if any.
    pub closes: Vec<Close>,
    /// Pieces of snapshots to write.
    pub snapshot_writes: Vec<SnapshotWrite>,
    /// Answers to administrators.
    pub admin_answers: Vec<AdminAnswer>,
    /// Tickets of changes whose leader was lost: they get no answer, and may have begun.
    pub admin_unanswered: Vec<u64>,
    /// The shard map to store in place of the last one. Of several that are not written yet only
    /// the newest matters. From core 0 only.
    pub map_write: Option<MapWrite>,
    /// The shard map that the core goes by from now on. Nodes may have come, gone, or changed their
    /// addresses.
    pub map_adopted: Option<Rc<ShardMap>>,
    /// The users by which clients are authenticated from now on, and how current that table is.
    pub users: Option<(UserTable, Freshness)>,
    /// The users to store, like `map_write`; `Input::UsersWritten` tells when it is done.
    pub users_write: Option<UserTable>,
    /// The nodes that from now on need watching only while this core sends to them
    /// (`Input::LimitMesh`).
    pub strangers: Option<BTreeSet<NodeId>>,
    /// Groups whose snapshot files are to be removed, durably, finished or not: they left this node.
    /// `Input::SnapshotsRemoved` tells when it is done.
    pub snapshot_removals: Vec<GroupId>,
    /// Invalidations for clients that cache values, in order, to be passed on after the turn's
    /// replies (`Input::TellChanges`).
    pub changes: Vec<Change>,
    /// Pub/Sub messages for this core's Redis gateway, in order. A core without one answers with
    /// `ToGateway::unserved`.
    pub pubsub: Vec<ToGateway>,
}

impl Effects {
    /// Whether there is nothing to perform.
    pub fn is_empty(&self) -> bool {
        self.log_writes.is_empty()
            && self.log_reads.is_empty()
            && self.log_unreadable.is_none()
            && self.prepare_segments.is_empty()
            && self.hurried_segment.is_none()
            && self.segment_removals.is_empty()
            && self.peer_sends.is_empty()
            && self.core_sends.is_empty()
            && self.replies.is_empty()
            && self.local_replies.is_empty()
            && self.closes.is_empty()
            && self.snapshot_writes.is_empty()
            && self.admin_answers.is_empty()
            && self.admin_unanswered.is_empty()
            && self.map_write.is_none()
            && self.map_adopted.is_none()
            && self.users.is_none()
            && self.users_write.is_none()
            && self.strangers.is_none()
            && self.snapshot_removals.is_empty()
            && self.changes.is_empty()
            && self.pubsub.is_empty()
    }
}

/// A durable write into a segment of this core's log. Offset and length are multiples of 4096.
#[derive(Debug)]
pub struct LogWrite {
    /// Returned in `Input::LogWritten`.
    pub write: WriteId,
    /// The segment file to write to.
    pub segment: SegmentId,
    /// The byte offset in the segment.
    pub offset: u64,
    /// The bytes to write.
    pub bytes: Vec<u8>,
}

/// A read of a segment of this core's log, durable bytes that no write touches until it is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRead {
    /// Returned in `Input::LogReadDone`.
    pub read: u64,
    /// The segment file to read from.
    pub segment: SegmentId,
    /// The byte offset in the segment; a multiple of 4096.
    pub offset: u64,
    /// How many bytes to read; a multiple of 4096.
    pub length: usize,
}

/// A shard map to store. `Input::MapWritten` follows once it is durable and has replaced the one
/// before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapWrite {
    /// The map's epoch, which is returned in `Input::MapWritten`.
    pub epoch: u64,
    /// The encoded map.
    pub bytes: Vec<u8>,
}

/// Create a segment file at its full length with every block written (zeros), durably, directory entry included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrepareSegment {
    /// The segment to create.
    pub segment: SegmentId,
}

/// Bytes for another node's core.
#[derive(Debug)]
pub struct PeerSend {
    /// The node and core that get the bytes.
    pub to: PeerCore,
    /// Whole frames.
    pub bytes: Vec<u8>,
}

/// A message for another core of this node.
#[derive(Debug)]
pub struct CoreSend {
    /// The core that gets the message.
    pub to: CoreId,
    /// The message.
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
        /// The connection that the request named.
        connection: ConnectionId,
        /// Whole frames.
        bytes: Vec<u8>,
    },
    /// A connection is closed whose writes the sender has forwarded.
    ClientClosed {
        /// The sender's connection.
        connection: ConnectionId,
    },
    /// The replies to forwarded requests of a gateway's connection.
    LocalReplies(LocalReplies),
    /// An announcement of a group's members and leader.
    Whereabouts {
        /// The group.
        group: GroupId,
        /// The group's members and leader, as the sender has learnt them.
        told: Whereabouts,
    },
    /// The shard map to go by.
    Map {
        /// The map, encoded.
        bytes: Vec<u8>,
    },
    /// From core 0: a newer shard map that the disk does not take.
    MapOverdue {
        /// The map, encoded as in `schema/map.fbs`.
        bytes: Vec<u8>,
    },
    /// A message about the node's memory.
    Memory(Box<MemoryMessage>),
    /// A message about the table of users.
    Users(Box<UsersUpdate>),
    /// A packet from one Pub/Sub broker to another.
    PubSub(Box<Packet>),
    /// A newer cluster version is in force.
    VersionInForce {
        /// The version in force.
        version: ClusterVersion,
    },
    /// A cluster version is in force, and the sender has confirmed that it is not merely what its
    /// snapshots said at the start.
    VersionTrusted {
        /// The version in force.
        version: ClusterVersion,
    },
    /// A message from a lane to the state of its group, or back.
    Lane {
        /// The lane.
        lane: GroupId,
        /// The message.
        body: Box<LaneMessage>,
    },
    /// A message from the leader of one group to that of another.
    Movement {
        /// The group whose leader gets the message.
        group: GroupId,
        /// A frame of kind `Movement`.
        bytes: AlignedBuf,
    },
}

/// Bytes for a client.
#[derive(Debug)]
pub struct Reply {
    /// The client's connection.
    pub connection: ConnectionId,
    /// Whole frames.
    pub bytes: Vec<u8>,
}

/// Replies for a local connection (`wire::client::is_local`).
#[derive(Debug)]
pub struct LocalReplies {
    /// The gateway's connection.
    pub connection: ConnectionId,
    /// The replies, in order.
    pub replies: Vec<LocalReply>,
}

/// A connection to close because of what its client sent.
#[derive(Debug)]
pub struct Close {
    /// The connection to close.
    pub connection: ConnectionId,
    /// Why the connection is closed, for the log.
    pub reason: String,
}

/// A piece of a snapshot file: `<group>-<index>.snap`, built under a temporary name.
#[derive(Debug)]
pub struct SnapshotWrite {
    /// Identifies the snapshot on this core. Returned in `Input::SnapshotWritten` or
    /// `Input::SnapshotFailed`.
    pub snapshot: u64,
    /// The group.
    pub group: GroupId,
    /// The last entry that the snapshot covers.
    pub index: Index,
    /// Where the piece goes: the pieces' lengths so far.
    pub offset: u64,
    /// The piece; any length.
    pub bytes: Vec<u8>,
    /// Whether this is the last piece: then sync, rename, sync the directory, and remove the
    /// group's other snapshots. One with a higher index is damaged, and would hide this one at the
    /// next start.
    pub last: bool,
}

/// The answer to `Input::Administer` or `Input::Govern`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminAnswer {
    /// The ticket of the request.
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
    Placement(PlacementAnswer),
}
