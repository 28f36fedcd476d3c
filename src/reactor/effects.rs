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
use crate::messages::lanes::LaneWord;
use crate::messages::master::PlacementAnswer;
use crate::messages::memory::MemoryWord;
use crate::messages::users::UsersWord;
use crate::messages::whereabouts::Whereabouts;

/// All that one turn asks of the outside. The order between kinds does not matter: a reply or
/// message that depends on a write is only handed out once that write's completion came in.
#[derive(Debug, Default)]
pub struct Effects {
    /// One batch, unless the turn was huge; before it the head of a new segment when one is begun.
    pub log_writes: Vec<LogWrite>,
    /// Bytes of segments to read back.
    pub log_reads: Vec<LogRead>,
    /// Segment files to create.
    pub prepare_segments: Vec<PrepareSegment>,
    /// One of the segments being created that the log waits for: it may do with fewer blocks
    /// written, so long as all are allocated. What is written there first costs more for it.
    pub hurried_segment: Option<SegmentId>,
    /// Segment files to remove, when there is time: there are too many of them. Nothing waits for it, and
    /// one that is still there after a crash does no harm.
    pub segment_removals: Vec<SegmentId>,
    /// At most one frame per peer core, unless it would exceed the frame limit.
    pub peer_sends: Vec<PeerSend>,
    /// Messages to other cores of this node, in order per core.
    pub core_sends: Vec<CoreSend>,
    /// One buffer per connection, any number of whole frames.
    pub replies: Vec<Reply>,
    /// The same for the connections of this core's Redis gateway.
    pub local_replies: Vec<LocalReplies>,
    /// Connections to close, after their reply if any.
    pub closes: Vec<Close>,
    /// Pieces of snapshots to write.
    pub snapshot_writes: Vec<SnapshotWrite>,
    /// Answers to administrators.
    pub admin_answers: Vec<AdminAnswer>,
    /// Tickets of changes whose leader was lost: they get no answer, and may have begun.
    pub admin_unanswered: Vec<u64>,
    /// The shard map to keep, in the place of the one kept before; of several not written yet only the
    /// last matters. From core 0 only.
    pub map_write: Option<MapWrite>,
    /// The core goes by this shard map from now on: nodes may have come, gone, or moved elsewhere.
    pub map_adopted: Option<Rc<ShardMap>>,
    /// Clients are to be judged by these users from now on.
    pub users: Option<(UserTable, Freshness)>,
    /// The users to store, like `map_write`; `Input::UsersWritten` tells when it is done.
    pub users_write: Option<UserTable>,
    /// From now on these nodes need watching only while this core sends to them (`Input::LimitMesh`).
    pub strangers: Option<BTreeSet<NodeId>>,
    /// Groups whose snapshot files are to be removed, durably, finished or not: they left this node.
    /// `Input::SnapshotsRemoved` tells when it is done.
    pub snapshot_removals: Vec<GroupId>,
    /// What clients that keep copies of values have to know, in its order, once the replies of the turn are
    /// given (`Input::TellChanges`).
    pub changes: Vec<Change>,
    /// For this core's Redis gateway, in order. A core without one answers with `ToGateway::unserved`.
    pub pubsub: Vec<ToGateway>,
}

impl Effects {
    /// Whether there is nothing to perform.
    pub fn is_empty(&self) -> bool {
        self.log_writes.is_empty()
            && self.log_reads.is_empty()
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
    /// Which segment file.
    pub segment: SegmentId,
    /// Byte offset in it.
    pub offset: u64,
    /// What to write.
    pub bytes: Vec<u8>,
}

/// A read of a segment of this core's log, durable bytes that no write touches until it is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRead {
    /// Returned in `Input::LogReadDone`.
    pub read: u64,
    /// Which segment file.
    pub segment: SegmentId,
    /// Byte offset in it; a multiple of 4096.
    pub offset: u64,
    /// How many bytes; a multiple of 4096.
    pub length: usize,
}

/// A shard map to keep: `Input::MapWritten` once it is durable and takes the place of the one before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapWrite {
    /// Which one; given back in `Input::MapWritten`.
    pub epoch: u64,
    /// What to write.
    pub bytes: Vec<u8>,
}

/// Create a segment file at its full length with every block written (zeros), durably, directory entry included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrepareSegment {
    /// Which.
    pub segment: SegmentId,
}

/// Bytes for another node's core.
#[derive(Debug)]
pub struct PeerSend {
    /// Where to.
    pub to: PeerCore,
    /// Whole frames.
    pub bytes: Vec<u8>,
}

/// A message for another core of this node.
#[derive(Debug)]
pub struct CoreSend {
    /// Where to.
    pub to: CoreId,
    /// What to say.
    pub message: CoreMessage,
}

/// What cores of one node say to each other. Owns its bytes.
#[derive(Debug)]
pub enum CoreMessage {
    /// A client's frame for a group that lives on the receiving core.
    Request {
        /// The connection on the sending core that awaits the reply.
        connection: ConnectionId,
        /// The frame with its header.
        frame: AlignedBuf,
    },
    /// The reply to such a request.
    Reply {
        /// As in the request.
        connection: ConnectionId,
        /// Whole frames.
        bytes: Vec<u8>,
    },
    /// The same for a local connection.
    LocalReplies(LocalReplies),
    /// Where a group is.
    Whereabouts {
        /// The group.
        group: GroupId,
        /// What the sender learnt.
        told: Whereabouts,
    },
    /// The shard map to go by.
    Map {
        /// The map, encoded.
        bytes: Vec<u8>,
    },
    /// From core 0: a newer shard map that the disk does not take.
    MapOverdue {
        /// See `schema/map.fbs`.
        bytes: Vec<u8>,
    },
    /// About the node's memory.
    Memory(Box<MemoryWord>),
    /// About the table of users.
    Users(Box<UsersWord>),
    /// From one Pub/Sub broker to another.
    PubSub(Box<Packet>),
    /// This version of the cluster is in force.
    VersionInForce {
        /// Which.
        version: ClusterVersion,
    },
    /// The same, and the sender has found that its version is no mere leftover of the start.
    VersionTrusted {
        /// Which.
        version: ClusterVersion,
    },
    /// From a lane to the state of its group, or back.
    Lane {
        /// The lane.
        lane: GroupId,
        /// What is said.
        word: Box<LaneWord>,
    },
    /// From the leader of one group to that of another.
    Movement {
        /// The group that it is for.
        group: GroupId,
        /// A frame of kind `Movement`.
        bytes: AlignedBuf,
    },
}

/// Bytes for a client.
#[derive(Debug)]
pub struct Reply {
    /// Where to.
    pub connection: ConnectionId,
    /// Whole frames.
    pub bytes: Vec<u8>,
}

/// Replies for a local connection (`wire::client::is_local`).
#[derive(Debug)]
pub struct LocalReplies {
    /// Where to.
    pub connection: ConnectionId,
    /// In order.
    pub replies: Vec<LocalReply>,
}

/// A connection to close because of what its client sent.
#[derive(Debug)]
pub struct Close {
    /// Which.
    pub connection: ConnectionId,
    /// Why, for the log.
    pub reason: String,
}

/// A piece of a snapshot file: `<group>-<index>.snap`, built under a temporary name.
#[derive(Debug)]
pub struct SnapshotWrite {
    /// Returned in `Input::SnapshotWritten` or `Input::SnapshotFailed`; names one snapshot in the making on this core.
    pub snapshot: u64,
    /// The group.
    pub group: GroupId,
    /// The index it covers.
    pub index: Index,
    /// Where the piece goes: the pieces' lengths so far.
    pub offset: u64,
    /// The piece; any length.
    pub bytes: Vec<u8>,
    /// Whether it is the last: then sync, rename, sync the directory, and remove the group's other snapshots.
    /// One with a higher index is damaged, and would hide this one at the next start.
    pub last: bool,
}

/// The answer to `Input::Administer` or `Input::Govern`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminAnswer {
    /// As in the request.
    pub ticket: u64,
    /// What became of it.
    pub answer: AdminOutcome,
}

/// What became of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminOutcome {
    /// One to a group.
    Group(GroupAnswer),
    /// One to the shard master.
    Placement(PlacementAnswer),
}
