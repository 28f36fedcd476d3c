//! Messages between the cores of different nodes. Format: `schema/peer.fbs`.
//!
//! One frame carries all messages from one core to another in an event-loop turn, for many groups, and is read in
//! place. The types mirror Raft's messages but are separate, because `wire` and `raft` do not depend on each other.

mod batch_builder;
mod batch_view;
mod memory;
mod packed;

pub use batch_builder::{AppendHead, PeerBatchBuilder};
pub use batch_view::{PeerBatchView, PeerMessageIter, parse_peer_batch};
pub use memory::{MemoryMessage, MemoryOffer, ReservationStatus, ReserveRequest};
pub use packed::Entries;

use sunstar_base::{Bytes, ClusterVersion, GroupId, Index, Micros, NodeId, Term, Time, WallTime};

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

/// One entry of a Raft log; its index follows from its place in the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerEntry<'a> {
    /// The term of the leader that appended the entry.
    pub term: Term,
    /// The group's log time.
    pub timestamp: u64,
    /// The entry type. 0: command, 1: no-op, 2: configuration. Newer nodes may send others.
    pub kind: u8,
    /// The entry's opaque bytes.
    pub payload: &'a [u8],
}

/// A [`PeerEntry`] to be sent, which shares its payload with the log.
#[derive(Clone, Debug)]
pub struct SharedEntry {
    /// The term of the leader that appended the entry.
    pub term: Term,
    /// The group's log time.
    pub timestamp: u64,
    /// The entry type: command, no-op or configuration, numbered as in [`PeerEntry::kind`].
    pub kind: u8,
    /// The entry's opaque bytes.
    pub payload: Bytes,
}

/// The type and content of a peer message.
#[derive(Clone, Debug)]
pub enum PeerBody<'a> {
    /// Asks whether the receiver would vote for the sender.
    PreVote {
        /// The index of the candidate's last log entry.
        last_index: Index,
        /// The term of the candidate's last entry.
        last_term: Term,
    },
    /// Answer to `PreVote`.
    PreVoteResponse {
        /// Whether the vote would be given.
        granted: bool,
    },
    /// Requests a vote.
    Vote {
        /// The index of the candidate's last log entry.
        last_index: Index,
        /// The term of the candidate's last entry.
        last_term: Term,
        /// The leader itself asked for this election (`TimeoutNow`).
        transfer: bool,
    },
    /// Answer to `Vote`.
    VoteResponse {
        /// Whether the vote is given.
        granted: bool,
    },
    /// Replicates log entries. An append without entries is a probe.
    Append {
        /// The index of the entry that precedes `entries`.
        previous_index: Index,
        /// The term of the entry at `previous_index`.
        previous_term: Term,
        /// The leader's commit index.
        commit_index: Index,
        /// Consecutive entries, starting at `previous_index + 1`.
        entries: Entries<'a>,
    },
    /// The sender's log is durable and matches the leader's up to `match_index`.
    AppendResponse {
        /// The last durable index that matches the leader's log.
        match_index: Index,
        /// Whether the response must not count towards any quorum.
        provisional: bool,
        /// Whether the sender's state machine lacks data that its log covers.
        partial: bool,
    },
    /// The append at `rejected_index` did not match the follower's log.
    AppendReject {
        /// The refused `previous_index`.
        rejected_index: Index,
        /// The index at which the leader should retry.
        hint_index: Index,
        /// The term of the entry at `hint_index`.
        hint_term: Term,
        /// Whether the sender may have lost entries that it acknowledged.
        provisional: bool,
    },
    /// The leader's heartbeat. Its response confirms the leadership.
    Heartbeat {
        /// The index up to which the follower may commit.
        commit_index: Index,
        /// The number of the leader's round of confirming its leadership for reads; 0 if none.
        round: u64,
    },
    /// Answer to `Heartbeat`.
    HeartbeatResponse {
        /// The read confirmation round, echoed from the heartbeat.
        round: u64,
        /// The sender's commit index.
        commit_index: Index,
        /// How long the leader's lease may rely on this response.
        promised: Micros,
        /// The sender's monotonic clock.
        clock: Time,
        /// Whether the response must not count towards any quorum.
        provisional: bool,
    },
    /// A follower asks its leader for a read index.
    ReadIndex {
        /// The request ID, which the response echoes.
        request: u64,
    },
    /// Answer to `ReadIndex`.
    ReadIndexResponse {
        /// The ID of the request.
        request: u64,
        /// The index that must be applied before reading; `None` if the leader could not provide one.
        index: Option<Index>,
    },
    /// Makes the receiver start an election at once.
    TimeoutNow,
    /// A member looks for its leader.
    WhoLeads,
    /// A member forwards a command or a configuration to its leader.
    Propose {
        /// The request ID, which the response echoes.
        request: u64,
        /// The entry type, as in `PeerEntry`.
        kind: u8,
        /// The entry's opaque bytes.
        payload: &'a [u8],
    },
    /// Answer to `Propose`.
    ProposeResponse {
        /// The ID of the request.
        request: u64,
        /// The term and index of the new entry, or why the proposal was rejected.
        result: Result<(Term, Index), PeerRefusal>,
    },
    /// A voter that may have lost data asks another for its term and log position.
    Survey {
        /// The request ID, which the response echoes.
        request: u64,
    },
    /// Reports the sender's term and log position to a voter that may have lost data, in response to `Survey`.
    SurveyResponse {
        /// The ID of the request.
        request: u64,
        /// Whether the sender's term can be trusted. False if the sender may itself have lost a higher term with its data.
        certain: bool,
        /// Whether the sender has no stored Raft term, as with a blank disk.
        blank: bool,
        /// The term and index of the sender's last entry, if it is the leader.
        last_entry: Option<(Term, Index)>,
    },
    /// A chunk of a snapshot of the group's state. Chunks are sent in order.
    SnapshotChunk {
        /// The transfer's ID. A new transfer restarts at offset 0.
        transfer: u64,
        /// The last entry the snapshot covers.
        index: Index,
        /// The term of the snapshot's last entry.
        term: Term,
        /// The chunk's offset in the snapshot.
        offset: u64,
        /// Whether this is the last chunk.
        last: bool,
        /// The chunk's bytes.
        data: &'a [u8],
    },
    /// Acknowledges the snapshot's bytes below `next_offset`.
    SnapshotAck {
        /// The transfer's ID.
        transfer: u64,
        /// The offset of the first byte that has not arrived.
        next_offset: u64,
        /// The snapshot is unusable, so the transfer must restart.
        failed: bool,
    },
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
        /// The hop count: 1 from the sending leader, plus 1 for each forwarding node. 0 from an older release, which
        /// does not set `sender`.
        sent: u8,
    },
    /// An unknown message type from a newer node. It is ignored, as if it were lost.
    Unknown {
        /// The number of the message type.
        kind: u8,
    },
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerVersions {
    /// The newest cluster version that the sender's release supports, or its configured maximum.
    pub newest_supported: ClusterVersion,
    /// The highest cluster version that the sender knows to be in force.
    pub in_force: ClusterVersion,
}

/// Why a forwarded proposal was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerRefusal {
    /// A value of `Refusal` in `schema/peer.fbs`; never 0. Newer nodes may send others.
    pub reason: u8,
    /// The actual leader, if the receiver of the proposal was not the leader and knows it.
    pub leader: Option<NodeId>,
}

#[cfg(test)]
mod tests;
