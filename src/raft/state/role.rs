//! The roles of a replica, and the volatile state of each.

use sunstar_base::{Index, Micros, NodeId, Time};

use super::{ForwardedReads, LeaderLease, Progress, ReadHeartbeatTargets, ReadRounds};
use crate::types::RoleKind;

/// A replica's role in its current term. A role's state is dropped when the role changes.
#[derive(Clone, Debug)]
pub(crate) enum Role {
    Follower(Follower),
    PreCandidate(CandidateState),
    Candidate(CandidateState),
    Leader(Leader),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Follower {
    /// The leader of the current term, once a message from it has arrived.
    pub(crate) leader: Option<NodeId>,
    /// When the leader's last message arrived; meaningless without a leader. With check-quorum, the follower
    /// ignores vote requests for one election timeout after this time.
    pub(crate) last_contact: Time,
    /// The failure detector's ID of the leader's process when this replica began to follow it; `None` if unknown.
    pub(crate) leader_run_id: Option<u64>,
    /// Whether the leader's node is up, but has yet to confirm that it still leads (in response to `WhoLeads`).
    pub(crate) is_leader_unconfirmed: bool,
    /// When this follower last asked all voters who the leader is (`WhoLeads`).
    pub(crate) leader_queried_at: Option<Time>,
    /// When the election timer fires. It may be in the past while the timer is paused (`is_election_timer_paused`).
    pub(crate) election_at: Time,
    /// The index up to which the current leader's appends have proven that the local log matches the leader's.
    pub(crate) last_index_matching_leader: Index,
    /// The highest commit index in the current leader's heartbeats. This replica must have acknowledged that index.
    pub(crate) heartbeat_commit_index: Index,
    pub(crate) forwarded_reads: ForwardedReads,
    /// Each member's acknowledged index, which lets a follower compute the commit index without waiting for the leader.
    /// Empty unless the `counts_everywhere` option is on.
    pub(crate) peer_acks: PeerAcks,
}

#[derive(Clone, Debug)]
pub(crate) struct CandidateState {
    /// The voters that have responded, and whether each granted its vote. Only a voter's first response counts.
    pub(crate) votes: Vec<(NodeId, bool)>,
    /// When this election times out and the next one starts.
    pub(crate) election_at: Time,
    /// Whether a leadership transfer started this election, so that voters respond even if their leader is alive.
    pub(crate) is_transfer: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Leader {
    /// Whether the group is idle, so that the leader has no heartbeats or timers. Set at a tick; cleared by `wake`.
    pub(crate) quiescent: bool,
    /// The time added to the check-quorum timeout. Set by `Raft::allow_silence`.
    pub(crate) check_quorum_grace: Micros,
    /// The replication progress of every other member, sorted by node ID.
    pub(crate) peers: Vec<Progress>,
    /// The leader's own match index: the last durable entry of its term. `durable_index <= last_index`. Advanced by
    /// `Input::Appended`. Entries of earlier terms need no tracking, since they commit with the first of this term.
    pub(crate) durable_index: Index,
    /// The leadership transfer in progress, during which proposals are rejected.
    pub(crate) transfer: Option<LeadershipTransfer>,
    /// The lease under which reads need no heartbeat round.
    pub(crate) lease: LeaderLease,
    /// Reads that wait for a quorum to confirm the leadership.
    pub(crate) reads: ReadRounds,
    /// The followers that receive the heartbeats which confirm reads.
    pub(crate) read_targets: ReadHeartbeatTargets,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct LeadershipTransfer {
    pub(crate) to: NodeId,
    /// The time at which the leadership transfer is aborted if it has not completed.
    pub(crate) deadline: Time,
    /// Whether `TimeoutNow` was sent, which happens once the target has every entry.
    pub(crate) timeout_now_sent: bool,
}

impl Follower {
    /// Creates a follower with no leader and an expired election timer, which the caller must set.
    pub(crate) fn new(now: Time) -> Self {
        Self { last_contact: now, election_at: now, ..Self::default() }
    }
}

impl Role {
    pub(crate) fn kind(&self) -> RoleKind {
        match self {
            Self::Follower(_) => RoleKind::Follower,
            Self::PreCandidate(_) => RoleKind::PreCandidate,
            Self::Candidate(_) => RoleKind::Candidate,
            Self::Leader(_) => RoleKind::Leader,
        }
    }
}

impl Leader {
    pub(crate) fn peer(&self, node: NodeId) -> Option<&Progress> {
        self.peers.iter().find(|peer| peer.node == node)
    }

    pub(crate) fn peer_mut(&mut self, node: NodeId) -> Option<&mut Progress> {
        self.peers.iter_mut().find(|peer| peer.node == node)
    }

    /// Returns the leadership transfer's target if it has been sent `TimeoutNow`, which is resent with heartbeats.
    pub(crate) fn timeout_now_target(&self) -> Option<NodeId> {
        let transfer = self.transfer.filter(|transfer| transfer.timeout_now_sent)?;
        assert!(self.lease.revoked, "keeps its lease after TimeoutNow to {}", transfer.to);
        Some(transfer.to)
    }
}

impl CandidateState {
    /// Records a voter's response, ignoring duplicates.
    pub(crate) fn record_vote(&mut self, from: NodeId, granted: bool) {
        if !self.has_voted(from) {
            self.votes.push((from, granted));
        }
    }

    pub(crate) fn has_voted(&self, voter: NodeId) -> bool {
        self.votes.iter().any(|vote| vote.0 == voter)
    }
}

/// The acknowledgements that members have broadcast in this term, from which a follower computes the commit index.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerAcks {
    /// The index of the configuration under which the acknowledgements were received.
    pub(crate) configuration_index: Index,
    /// The highest durable index of each member.
    match_indexes: Vec<(NodeId, Index)>,
}

impl PeerAcks {
    pub(crate) fn record(&mut self, configuration_index: Index, node: NodeId, index: Index) {
        if self.configuration_index != configuration_index {
            // The new configuration may have replaced a member's disk, which voids that member's acknowledgements.
            self.configuration_index = configuration_index;
            self.match_indexes.clear();
        }
        match self.match_indexes.iter_mut().find(|known| known.0 == node) {
            Some(known) => known.1 = known.1.max(index),
            None => self.match_indexes.push((node, index)),
        }
    }

    pub(crate) fn match_index(&self, node: NodeId) -> Index {
        let known = self.match_indexes.iter().find(|known| known.0 == node);
        known.map_or(Index::ZERO, |known| known.1)
    }
}
