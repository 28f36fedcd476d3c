//! The messages between replicas.

use sunstar_base::{Bytes, Index, Micros, NodeId, Term, Time};

use super::{Entry, EntryKind, Refusal};

/// Marks the ID of a `ReadIndex` whose sender counts in the read's quorum. Earlier releases, which also ask while in doubt,
/// number their requests below this bit, and as leaders only echo it.
pub(crate) const VOUCHED_REQUEST_BIT: u64 = 1 << 63;

/// A message between two replicas of one group. The host's framing identifies the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The sender's term; in a pre-vote request, the term in which the sender would campaign.
    pub term: Term,
    /// The message's type and contents.
    pub body: MessageBody,
}

/// The type and contents of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MessageBody {
    /// Asks whether the receiver would grant its vote, without changing any term (thesis, section 9.6).
    PreVote {
        /// The index of the candidate's last entry.
        last_index: Index,
        /// The term of the candidate's last entry.
        last_term: Term,
    },
    /// The response to `PreVote`. A grant carries the request's term, and a rejection the responder's.
    PreVoteResponse {
        /// Whether the vote would be given.
        granted: bool,
    },
    /// A candidate's request for a vote: `RequestVote` in the paper.
    Vote {
        /// The index of the candidate's last entry.
        last_index: Index,
        /// The term of the candidate's last entry.
        last_term: Term,
        /// Whether the leader requested this election (`TimeoutNow`), so that voters respond even if it is alive.
        transfer: bool,
    },
    /// The response to `Vote`.
    VoteResponse {
        /// Whether the vote is given.
        granted: bool,
    },
    /// The leader's request to append entries: `AppendEntries` in the paper. An empty one probes the follower's log.
    Append {
        /// The index of the entry that precedes `entries`.
        previous_index: Index,
        /// The term of the entry at `previous_index`.
        previous_term: Term,
        /// The leader's commit index.
        commit_index: Index,
        /// Consecutive entries, starting at `previous_index + 1`.
        entries: Vec<Entry>,
    },
    /// The acknowledgement of an `Append`.
    AppendResponse {
        /// The index up to which the sender's log is durable and matches the leader's.
        match_index: Index,
        /// Whether to exclude this response from quorums, because the sender may have lost data or is barred from leading.
        provisional: bool,
        /// Whether the sender's state machine has yet to reach the latest configuration entry (`Raft::note_state`).
        partial: bool,
    },
    /// The rejection of an `Append` whose previous index and term do not match the follower's log.
    AppendReject {
        /// The `previous_index` of the rejected append.
        rejected_index: Index,
        /// The last index in the follower's log that could match, where the leader should probe next.
        hint_index: Index,
        /// The term of the entry at `hint_index`, so that the leader can skip a whole term.
        hint_term: Term,
        /// Whether the sender may have lost entries that it acknowledged earlier.
        provisional: bool,
    },
    /// The leader's heartbeat. It resets election timers, and its responses confirm the leadership for reads.
    Heartbeat {
        /// The lower of the leader's commit index and the follower's match index.
        commit_index: Index,
        /// The number of the leader's latest round of read confirmation, unique within its term; 0 if none.
        round: u64,
    },
    /// The response to `Heartbeat`.
    HeartbeatResponse {
        /// The read round of the heartbeat being answered.
        round: u64,
        /// The sender's commit index.
        commit_index: Index,
        /// How long the sender promises not to help elect another leader, for lease reads; 0 for no promise.
        promised: Micros,
        /// The sender's monotonic time, from which the leader measures clock drift.
        clock: Time,
        /// Whether to exclude this response from quorums, because the sender may have lost data or is barred from leading.
        provisional: bool,
    },
    /// A follower asks its leader for a read index.
    ReadIndex {
        /// The follower's request ID, echoed in the response. Its top bit is set if the follower counts in the read's quorum.
        request: u64,
    },
    /// The response to `ReadIndex`.
    ReadIndexResponse {
        /// The ID of the request being answered.
        request: u64,
        /// The index to apply before serving the read; `None` if the sender could not confirm its leadership.
        index: Option<Index>,
    },
    /// Makes the receiver start an election immediately, to transfer leadership (thesis, section 3.10).
    TimeoutNow,
    /// A member's query for the current leader, which responds with a heartbeat.
    WhoLeads,
    /// A proposal forwarded to the leader. It is never retried, because a retry could be applied twice.
    Propose {
        /// The follower's request ID, echoed in the response.
        request: u64,
        /// The kind of entry to append: `Command` or `Configuration`.
        kind: EntryKind,
        /// The command, or the encoded target configuration.
        payload: Bytes,
    },
    /// The response to `Propose`.
    ProposeResponse {
        /// The ID of the request being answered.
        request: u64,
        /// The entry's position in the leader's log, or why it was rejected. An appended entry may never commit.
        result: Result<(Term, Index), Refusal>,
    },
    /// A request for the receiver's term and last entry, from a replica that may have lost data.
    Survey {
        /// The request ID, echoed in the response.
        request: u64,
    },
    /// The response to `Survey`. The message's term is the responder's current term.
    SurveyResponse {
        /// The ID of the request being answered. It is 0 if there was no request: a new group's initial voter sends
        /// this message unasked, to announce that it can now vote.
        request: u64,
        /// The state of the responder's term and log.
        standing: Standing,
    },
}

/// A replica's report on its own state, in a `SurveyResponse`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    /// Whether the responder's term can be trusted, because it has not lost the term stored on its disk.
    pub certain: bool,
    /// Whether the responder has no term and no entries, or is still recovering from an empty disk.
    pub blank: bool,
    /// The term and index of the responder's last entry, if it is the leader.
    pub last: Option<(Term, Index)>,
}

impl MessageBody {
    /// Whether the receiver counts this message towards a quorum: true of responses to votes, appends, heartbeats
    /// and recovery surveys, and of a read request whose sender counts for that read.
    pub fn is_counted(&self) -> bool {
        match self {
            Self::PreVoteResponse { .. }
            | Self::VoteResponse { .. }
            | Self::AppendResponse { .. }
            | Self::AppendReject { .. }
            | Self::HeartbeatResponse { .. }
            | Self::SurveyResponse { .. } => true,
            Self::ReadIndex { request } => *request & VOUCHED_REQUEST_BIT != 0,
            Self::PreVote { .. }
            | Self::Vote { .. }
            | Self::Append { .. }
            | Self::Heartbeat { .. }
            | Self::ReadIndexResponse { .. }
            | Self::TimeoutNow
            | Self::WhoLeads
            | Self::Propose { .. }
            | Self::ProposeResponse { .. }
            | Self::Survey { .. } => false,
        }
    }

    /// Whether the receiver adopts this message's term if it is higher. A pre-vote request or grant names a term
    /// that has not begun, so adopting it would raise terms without an election. A `Survey` only queries terms.
    pub(crate) fn advances_term(&self) -> bool {
        !matches!(
            self,
            Self::PreVote { .. } | Self::PreVoteResponse { granted: true } | Self::Survey { .. }
        )
    }

    /// Whether this message is processed even if its term is stale. A forwarded proposal needs a response in any
    /// term, and that response stays true. A replica sends `Survey` because it may have lost its term.
    pub(crate) fn is_valid_in_any_term(&self) -> bool {
        matches!(
            self,
            Self::Propose { .. }
                | Self::ProposeResponse { .. }
                | Self::Survey { .. }
                | Self::SurveyResponse { .. }
        )
    }

    /// Whether this message requests a vote or pre-vote, other than for a leadership transfer.
    pub(crate) fn challenges_leader(&self) -> bool {
        matches!(self, Self::PreVote { .. } | Self::Vote { transfer: false, .. })
    }

    /// Whether this message reveals a vote or the log's contents, and so must wait until they are durable.
    pub(crate) fn needs_durability(&self) -> bool {
        matches!(
            self,
            Self::Vote { .. }
                | Self::VoteResponse { .. }
                | Self::AppendResponse { .. }
                | Self::AppendReject { .. }
                | Self::SurveyResponse { .. }
        )
    }

    /// Whether this message proves that its sender leads in the message's term.
    pub(crate) fn is_from_leader(&self) -> bool {
        matches!(self, Self::Append { .. } | Self::Heartbeat { .. })
    }
}
