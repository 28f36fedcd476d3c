//! The inputs and outputs of a replica.

use sunstar_base::{Bytes, Index, NodeId, Term};

use super::{Entry, EntryKind, HardState, Message, Refusal, SnapshotMeta};

/// An event that the host passes to `Raft::step`.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time has passed, so the replica checks whether one of its timers has expired.
    Tick,
    /// A message from a peer.
    Message(Message),
    /// The log up to this entry is durable, as is the hard state that was output with or before it. A leader then
    /// counts its own copy towards the quorum. The term keeps a replaced entry's completion from applying to its
    /// replacement (the ABA problem). Late or duplicate completions are harmless.
    Appended {
        /// The last durable entry's term.
        term: Term,
        /// The last durable entry's index.
        index: Index,
    },
    /// The state machine has applied all entries up to `index`. This releases committed entries that
    /// `RaftConfig::apply_bytes_max` held back. Late, duplicate or reordered reports are harmless.
    Applied {
        /// The last applied entry's index.
        index: Index,
    },
    /// The host took a snapshot at an applied index, so entries before `keep_from` may be discarded.
    Compacted {
        /// The position of the new snapshot.
        snapshot: SnapshotMeta,
        /// The first entry to keep in memory for slow followers; at most `snapshot.index + 1`.
        keep_from: Index,
    },
    /// Applied, durable entries before `keep_from` may be dropped from memory, even if no snapshot covers them. The
    /// host must be able to read entries back from `stored_from` on (`Output::entries_wanted`).
    Evicted {
        /// The first entry to keep in memory; at most one after the last applied.
        keep_from: Index,
        /// The first index that the host can read back from disk.
        stored_from: Index,
    },
    /// The host's response to a request in `Output::entries_wanted`.
    EntriesRead {
        /// The follower that needs the entries.
        to: NodeId,
        /// The first index that was requested.
        from: Index,
        /// Any number of consecutive entries starting at `from`; empty if the disk no longer has them.
        entries: Vec<Entry>,
    },
    /// A snapshot from the leader is durable and loaded. Allowed only if `Raft::wants_snapshot` has just returned
    /// true. The host starts a new log, and discards committed entries that it has yet to apply, because the snapshot
    /// includes them. After `Raft::snapshot_offered` no entry is retained. Otherwise retained entries appear again in
    /// `Output::entries`, and must replace the old log in one atomic write, because they may have been acknowledged.
    SnapshotInstalled {
        /// The node that sent the snapshot.
        from: NodeId,
        /// The position of the installed snapshot.
        snapshot: SnapshotMeta,
    },
    /// The host declined a snapshot because `Raft::wants_snapshot` returned false. The replica reports its commit
    /// index to the leader, which would otherwise send the snapshot again.
    SnapshotRefused {
        /// The node that sent the snapshot.
        from: NodeId,
    },
    /// Sending a snapshot to a follower failed. The leader will probe the follower again.
    SnapshotFailed {
        /// The follower that did not receive the snapshot.
        to: NodeId,
    },
    /// Starts an election without waiting for the election timeout.
    Campaign,
    /// The failure detector reports that a node is reachable. Implies `PeerReset`. A repeated report is ignored.
    PeerUp {
        /// The reachable node.
        peer: NodeId,
        /// An ID that changes whenever the node's process restarts, since a restarted process is no longer a leader.
        incarnation: u64,
    },
    /// The failure detector reports that a node is unreachable. Reads forwarded to that node fail.
    PeerDown {
        /// The unreachable node.
        peer: NodeId,
    },
    /// The connection to a peer opened or closed, so messages in flight may be lost. Reads forwarded between the
    /// two replicas fail, because a response is valid only on the connection of its request.
    PeerReset {
        /// The node whose connection was reset.
        peer: NodeId,
    },
}

/// The work that the host must perform, in the order given under "Embedding" in the crate's documentation. The
/// replica appends to it, and the host drains it.
#[derive(Debug, Default)]
pub struct Output {
    /// Messages that may be sent immediately.
    pub messages: Vec<Message>,
    /// Messages to send once all hard state and entries output so far are durable.
    pub messages_after_durable: Vec<Message>,
    /// The hard state to persist, if it changed.
    pub hard_state: Option<HardState>,
    /// Whether recovery from data loss is complete, so that the host must clear `Stored::doubt`. Persist that with
    /// the hard state, after all entries output so far.
    pub doubt_ended: bool,
    /// Consecutive entries to persist. If the first index is already stored, they replace the log from that index on.
    pub entries: Vec<Entry>,
    /// Consecutive committed entries to apply.
    pub committed: Vec<Entry>,
    /// Confirmed reads, each to be served once its index is applied.
    pub reads: Vec<ReadState>,
    /// The contexts of reads that could not be confirmed, as after a leader change. Clients may retry them.
    pub reads_failed: Vec<u64>,
    /// Proposals that followers forwarded to this leader.
    pub forwarded: Vec<Forwarded>,
    /// The outcomes of locally submitted proposals, each with its context.
    pub outcomes: Vec<(u64, Outcome)>,
    /// Followers that need a snapshot. Requests repeat periodically; the host may ignore one for a transfer in progress.
    pub snapshots: Vec<SnapshotRequest>,
    /// Entries to read back from disk for followers. The host must answer each request once.
    pub entries_wanted: Vec<EntriesRequest>,
}

impl Output {
    /// Returns whether the output holds no work for the host.
    pub fn is_empty(&self) -> bool {
        let Self {
            messages,
            messages_after_durable,
            hard_state,
            doubt_ended,
            entries,
            committed,
            reads,
            reads_failed,
            forwarded,
            outcomes,
            snapshots,
            entries_wanted,
        } = self;
        messages.is_empty()
            && messages_after_durable.is_empty()
            && hard_state.is_none()
            && !doubt_ended
            && entries.is_empty()
            && committed.is_empty()
            && reads.is_empty()
            && reads_failed.is_empty()
            && forwarded.is_empty()
            && outcomes.is_empty()
            && snapshots.is_empty()
            && entries_wanted.is_empty()
    }
}

/// A confirmed read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadState {
    /// The context that was passed to `Raft::read`.
    pub context: u64,
    /// The read index: the state machine must apply up to here before it serves the read.
    pub index: Index,
}

/// A request to send a snapshot to a follower whose next entries have been compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotRequest {
    /// The follower that needs the snapshot.
    pub to: NodeId,
}

/// A request to read entries from disk for a follower. The host responds with `Input::EntriesRead`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntriesRequest {
    /// The follower that needs the entries.
    pub to: NodeId,
    /// The first index to read. The host may return any number of the following entries too.
    pub from: Index,
    /// The size limit of one append. A larger read is split into several appends.
    pub bytes_max: usize,
}

/// A proposal that a follower forwarded to this leader. The host passes it to `Raft::accept` or `Raft::refuse`.
#[derive(Debug)]
pub struct Forwarded {
    pub(crate) from: NodeId,
    pub(crate) request_id: u64,
    pub(crate) kind: EntryKind,
    pub(crate) payload: Bytes,
}

impl Forwarded {
    /// Returns the member that forwarded the proposal.
    pub fn from(&self) -> NodeId {
        self.from
    }

    /// Returns the proposal's payload.
    pub fn payload(&self) -> &Bytes {
        &self.payload
    }
}

/// The stage at which a submitted proposal is reported as done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitFor {
    /// The entry is committed: it will be applied everywhere.
    Committed,
    /// The entry is applied on this replica, so its effects are visible locally.
    Applied,
}

/// The outcome of a submitted proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The proposal is committed at this term and index.
    Done {
        /// The entry's term.
        term: Term,
        /// The entry's index.
        index: Index,
    },
    /// The proposal was not committed, and never will be.
    Rejected(Refusal),
    /// This replica cannot determine whether the proposal has committed or will commit.
    Unknown,
}

/// A replica's role in its current term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleKind {
    /// Follows a leader, or waits for one.
    Follower,
    /// Runs a pre-vote: checks whether it could win an election, without raising any term.
    PreCandidate,
    /// Requests votes in an election.
    Candidate,
    /// Leads the group.
    Leader,
}
