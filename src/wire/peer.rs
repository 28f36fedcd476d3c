//! Messages between the cores of different nodes. Format: `schema/peer.fbs`.
//!
//! One frame carries all messages from one core to another in an event-loop turn, for many groups, and is read in
//! place. Only the payloads of Raft's entries and proposals are copied out of it.

mod batch_builder;
mod batch_view;
mod entry_kind;
mod memory;
mod packed;

pub use batch_builder::PeerBatchBuilder;
pub use batch_view::{PeerBatchView, PeerMessageIter, parse_peer_batch};
pub use entry_kind::{encode_entry_kind, entry_kind_from_number, entry_kind_number};
pub use memory::{MemoryMessage, MemoryOffer, RamStanding, ReservationStatus, ReserveRequest};

use sunstar_base::{ClusterVersion, GroupId, Index, NodeId, Term, Time, WallTime};
use sunstar_raft::MessageBody;

/// One group's message.
#[derive(Clone, Debug)]
pub struct PeerMessage<'a> {
    /// The group that the message is for.
    pub group: GroupId,
    /// The sender's term; in a pre-vote request, the term in which it would campaign.
    pub term: Term,
    /// The message's type and content.
    pub body: PeerBody<'a>,
}

/// A sample of the sender's clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerClock {
    /// The group that `log_time` belongs to.
    pub group: GroupId,
    /// The group's log time, if the sender has tracked it without a gap.
    pub log_time: Option<WallTime>,
    /// The sender's wall clock.
    pub wall_time: WallTime,
    /// The sender's monotonic clock, sampled together with `wall_time`.
    pub monotonic_time: Time,
}

/// The type and content of a peer message.
#[derive(Clone, Debug)]
pub enum PeerBody<'a> {
    /// A message of Raft itself.
    Raft(MessageBody),
    /// A part of a snapshot.
    SnapshotChunk(SnapshotChunk<'a>),
    /// Answer to `SnapshotChunk`.
    SnapshotAck(ChunkAck),
    /// A group's leader and members, as announced by its leader.
    Whereabouts {
        /// The last entry that was known to be committed, by term and index.
        committed: (Term, Index),
        /// The group's leader.
        leader: NodeId,
        /// The group's Raft membership configuration, encoded.
        configuration: &'a [u8],
    },
    /// An administrator's request to the leader of the group.
    AdminRequest {
        /// The request ID, which the response echoes.
        request: u64,
        /// The request, as JSON.
        body: &'a [u8],
    },
    /// Answer to `AdminRequest`.
    AdminReply {
        /// The ID of the request.
        request: u64,
        /// The answer, as JSON.
        body: &'a [u8],
    },
    /// A message with which a group's replicas compare the hashes of their state machines.
    State(StateHashMessage),
    /// Members of a group reserve memory for it.
    Room(MemoryMessage<'a>),
    /// Synchronizes the table of ACL users.
    Users(UsersMessage<'a>),
    /// An encoded [`Packet`](crate::pubsub::Packet).
    PubSub(&'a [u8]),
    /// The shard map of an epoch.
    Map {
        /// The map's epoch.
        epoch: u64,
        /// The map, encoded.
        body: &'a [u8],
    },
    /// A slot migration message from another group's leader to this group's.
    Movement {
        /// An encoded slot migration message: see [`parse_message`](crate::movement::parse_message).
        body: &'a [u8],
        /// The sending group.
        sender: GroupId,
        /// The hop count: 1 from the sending leader, plus 1 for each forwarding node. 0 from a member of the receiving
        /// group, which is no relay.
        sent: u8,
    },
    /// A message or an entry of a newer kind, or an append whose index overflows. It is ignored, as if it were lost.
    Unknown,
}

/// A chunk of a snapshot of the group's state. Chunks are sent in order.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotChunk<'a> {
    /// The transfer's ID. A new transfer restarts at offset 0.
    pub transfer_id: u64,
    /// The last entry the snapshot covers.
    pub index: Index,
    /// The term of the snapshot's last entry.
    pub term: Term,
    /// The chunk's offset in the snapshot.
    pub offset: u64,
    /// Whether this is the last chunk.
    pub is_last: bool,
    /// The chunk's bytes.
    pub data: &'a [u8],
}

/// Acknowledges the snapshot's bytes below `next_offset`.
#[derive(Clone, Copy, Debug)]
pub struct ChunkAck {
    /// The transfer's ID.
    pub transfer_id: u64,
    /// The offset of the first byte that has not arrived.
    pub next_offset: u64,
    /// The snapshot is unusable, so the transfer must restart.
    pub failed: bool,
}

/// A message with which replicas compare the hashes of their states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateHashMessage {
    /// The leader asks for the hash of the state after an entry.
    Ask {
        /// The log index at which the states are compared.
        index: Index,
    },
    /// A replica's response to `Ask`.
    Answer {
        /// The log index at which the states are compared.
        index: Index,
        /// The hash of the replica's state at `index`.
        hash: u64,
    },
    /// The response of a replica whose state machine is known to have diverged.
    Quarantined {
        /// The log index at which the states are compared.
        index: Index,
    },
    /// Informs a replica that its hash differs from that of a majority of the voters.
    Verdict {
        /// The log index at which the states are compared.
        index: Index,
        /// The majority's hash at `index`.
        hash: u64,
    },
    /// Hashes differ, and none has a majority.
    Undecided {
        /// The log index at which the states are compared.
        index: Index,
        /// The leader's hash at `index`.
        hash: u64,
    },
    /// A member whose state is wrong asks its leader for a snapshot.
    Wants,
}

/// A node's versions of the table of ACL users, and perhaps the table itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsersMessage<'a> {
    /// The newest version of the ACL user table that the sender has.
    pub held: u64,
    /// The version of the ACL user table that all the sender's cores enforce.
    pub applied: u64,
    /// The version of the ACL user table on the sender's disk.
    pub stored: u64,
    /// Whether the receiver must respond, including its table of ACL users if that is newer.
    pub asks: bool,
    /// The sender's encoded table of ACL users, at the version in the field `held`; empty if it is not included.
    pub table: &'a [u8],
}

/// The cluster versions that one core reports to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerVersions {
    /// The newest cluster version that the sender's release supports, or its configured maximum.
    pub newest_supported: ClusterVersion,
    /// The highest cluster version that the sender knows to be in force.
    pub in_force: ClusterVersion,
}

/// What a core of this program reports while it knows no version in force.
impl Default for PeerVersions {
    fn default() -> Self {
        Self { newest_supported: ClusterVersion::NEWEST, in_force: ClusterVersion::FIRST }
    }
}

#[cfg(test)]
mod tests;
