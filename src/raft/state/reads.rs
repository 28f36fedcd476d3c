//! The state of linearizable reads: pending rounds, forwarded reads and leases.

use std::collections::VecDeque;

use sunstar_base::{Index, Micros, NodeId, Time};

use crate::types::{Lease, Output};

/// A leader's pending reads, each waiting for a quorum to acknowledge a round of heartbeats.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadRounds {
    /// The number of the latest heartbeat round; 0 before the first. Never decreases within a term.
    latest_round: u64,
    /// The reads that await a quorum's confirmation, oldest first. Each has its own heartbeat round.
    pub(crate) pending: VecDeque<PendingRead>,
}

#[derive(Clone, Debug)]
pub(crate) struct PendingRead {
    pub(crate) round: u64,
    /// When the read's round began, before any of its heartbeats was sent.
    pub(crate) begun_at: Time,
    /// The read index: the highest commit index that any member could have had when the read arrived.
    pub(crate) index: Index,
    pub(crate) origin: ReadOrigin,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadOrigin {
    /// A local read, with the caller's opaque context value.
    Local(u64),
    /// A forwarded read, with the follower and its request ID.
    Follower(NodeId, u64),
}

/// The reads that a follower has forwarded to its leader, and that await a read index.
#[derive(Clone, Debug, Default)]
pub(crate) struct ForwardedReads {
    /// The unanswered reads, in order of deadline.
    pending: VecDeque<ForwardedRead>,
}

#[derive(Clone, Debug)]
struct ForwardedRead {
    request_id: u64,
    caller_context: u64,
    /// When the read fails, because the request or its response is presumed lost.
    deadline: Time,
}

impl ReadRounds {
    /// Returns the number of the latest heartbeat round; 0 before the first.
    pub(crate) fn latest_round(&self) -> u64 {
        self.latest_round
    }

    /// Returns the heartbeat round of the oldest pending read.
    pub(crate) fn oldest_pending_round(&self) -> Option<u64> {
        self.pending.front().map(|read| read.round)
    }

    /// Returns when heartbeat round `round` began, if the read that it confirms is still pending.
    pub(crate) fn round_start_time(&self, round: u64) -> Option<Time> {
        let at = self.pending.binary_search_by_key(&round, |read| read.round).ok()?;
        Some(self.pending[at].begun_at)
    }

    /// Returns the start time of the oldest pending read in `first_round` or later.
    pub(crate) fn oldest_read_start(&self, first_round: u64) -> Option<Time> {
        let at = self.pending.partition_point(|read| read.round < first_round);
        self.pending.get(at).map(|read| read.begun_at)
    }

    /// Drops the reads that `node` forwarded. The follower fails them itself when its connection is lost.
    pub(crate) fn drop_reads_from(&mut self, node: NodeId) {
        self.pending
            .retain(|read| !matches!(read.origin, ReadOrigin::Follower(from, _) if from == node));
    }

    pub(crate) fn begin_round(&mut self, begun_at: Time, index: Index, origin: ReadOrigin) -> u64 {
        if let Some(before) = self.pending.back() {
            assert!(index >= before.index, "a read at {index} after one at {}", before.index);
        }
        self.latest_round += 1;
        self.pending.push_back(PendingRead { round: self.latest_round, begun_at, index, origin });
        self.latest_round
    }
}

impl ForwardedReads {
    /// Returns when the oldest forwarded read times out.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.pending.front().map(|read| read.deadline)
    }

    /// Fails the reads that have timed out. Returns whether there were any.
    pub(crate) fn expire(&mut self, now: Time, output: &mut Output) -> bool {
        let before = self.pending.len();
        while let Some(read) = self.pending.pop_front_if(|read| read.deadline <= now) {
            output.reads_failed.push(read.caller_context);
        }
        self.pending.len() < before
    }

    pub(crate) fn fail_all(&mut self, output: &mut Output) {
        output.reads_failed.extend(self.pending.drain(..).map(|read| read.caller_context));
    }

    pub(crate) fn push(&mut self, request_id: u64, caller_context: u64, deadline: Time) {
        self.pending.push_back(ForwardedRead { request_id, caller_context, deadline });
    }

    /// Removes the read that a response matches, and returns its context. Responses may be reordered or duplicated.
    pub(crate) fn take_answered_read(&mut self, request: u64) -> Option<u64> {
        let position = self.pending.iter().position(|read| read.request_id == request)?;
        self.pending.remove(position).map(|read| read.caller_context)
    }
}

/// The followers to which a leader sends the heartbeats that confirm reads.
#[derive(Clone, Debug)]
pub(crate) enum ReadHeartbeatTargets {
    /// From `first_round` on, reads are confirmed with all followers. Always the case without `ask_quorum_first`.
    All { since_heartbeat_round: u64 },
    /// Read heartbeats go only to `nodes`, the fastest quorum, from `first_round` until the time `expires_at`.
    Fastest { nodes: Vec<NodeId>, since_heartbeat_round: u64, expires_at: Time },
}

impl Default for ReadHeartbeatTargets {
    fn default() -> Self {
        Self::All { since_heartbeat_round: 0 }
    }
}

impl ReadHeartbeatTargets {
    /// Whether the heartbeats of a new read round go to `node`.
    pub(crate) fn includes(&self, node: NodeId) -> bool {
        match self {
            Self::All { .. } => true,
            Self::Fastest { nodes, .. } => nodes.contains(&node),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderLease {
    /// The local time until which no other leader can be elected. Extended by confirmed read rounds, and cleared
    /// when the configuration changes.
    pub(crate) expires_at: Time,
    /// Whether `TimeoutNow` was sent, which disables the lease for the rest of the term.
    pub(crate) revoked: bool,
}

/// A voter's promise not to help replace its leader while that leader's lease may be valid. It survives role changes.
#[derive(Clone, Debug)]
pub(crate) struct VotePromise {
    /// The leader that this voter promised not to replace; unknown after a restart.
    pub(crate) leader: Option<NodeId>,
    /// Until this time, the replica votes for no other candidate, to protect the leader's lease. Never decreases.
    pub(crate) expires_at: Time,
}

impl Lease {
    /// Whether clock drift is within bounds if a voter's clock advanced by `voters` while the leader's did by `own`.
    pub(crate) fn tolerates_clock_drift(self, own: Micros, voters: Micros) -> bool {
        let scaled = u128::from(voters.0) * u128::from(100_u64.saturating_sub(self.drift_percent));
        scaled <= u128::from(own.0) * 100
    }

    /// Returns how long a leader uses a lease: its voters' `promise` less the allowed drift.
    pub(crate) fn duration(self, promise: Micros) -> Micros {
        Micros(promise.0 / 100 * 100_u64.saturating_sub(self.drift_percent))
    }
}

impl LeaderLease {
    /// Disables the lease for the rest of the term.
    pub(crate) fn revoke(&mut self) {
        self.revoked = true;
    }

    /// Ends the lease until the next confirmed read round renews it.
    pub(crate) fn expire(&mut self) {
        self.expires_at = Time(0);
    }
}

impl VotePromise {
    /// With leases, a starting replica withholds its vote for `timeout`, since a leader's lease may still be valid.
    pub(crate) fn after_restart(now: Time, lease: Option<Lease>, timeout: Micros) -> Self {
        Self { leader: None, expires_at: lease.map_or(Time(0), |_| now + timeout) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_lasts_the_election_timeout_minus_clock_drift() {
        let timeout = Micros::from_millis(1_000);
        let span = |drift_percent| Lease { drift_percent }.duration(timeout).0 / 1_000;
        assert_eq!([0, 10, 99, 100, 200].map(span), [1_000, 900, 10, 0, 0]);
    }
}
