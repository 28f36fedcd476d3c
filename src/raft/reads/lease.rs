//! Lease reads: the leader serves reads without contacting a quorum, assuming bounded clock drift. Enabled by
//! `RaftConfig::lease`.
//!
//! ```text
//!   leader    ──round begins──┬───────── lease: T × (1 − drift) ────────┐
//!                             ╲                                         │ < by any clock
//!   voter                      ╲─heard─┬─ promise: no other vote for T ─┴──┐
//! ```
//!
//! With each message from its leader, a follower *promises* not to help elect another for a time T: an election timeout,
//! or less with [`Raft::with_lease_length`].
//! Once a quorum has acknowledged a read round, no other leader can be elected until the first of those promises
//! expires. Each promise was made after the round began, so the lease runs from the round's *start*. Every
//! confirmed round renews the lease; no heartbeat is sent only to renew it.
//!
//! Without any one of these rules, a new leader could commit writes while the old one still serves reads:
//! - A promise holds across role and term changes, and despite `Input::Campaign` or the failure detector. It also
//!   forbids the voter to vote for itself.
//! - A restarted voter has forgotten its promise, and may have had a longer T. So it withholds its vote for an election
//!   timeout, which no T exceeds. Even a sole voter waits, since another node may still lead.
//! - Only the leader can release its voters: its own vote request shows that it no longer leads.
//! - `TimeoutNow` overrides all promises, and may arrive late. So a transfer suspends the lease, and sending
//!   `TimeoutNow` revokes it for the rest of the term (etcd#12704, openraft#1749).
//! - Voters' settings may differ, so each response states the length of its promise. Only promises of at least the
//!   leader's T count. A voter that restarts without leases, or with a shorter election timeout, must stay down for T.
//! - Appending a configuration ends the lease, because the new voters may have made no promise.
//! - As without a lease, the leader must first commit in its term (`read_index`).
//!
//! The drift bounds clock rates, not offsets: while the leader's clock advances by T × (1 − drift), no voter's may
//! advance by more than T. A promise counts only if the voter's clock has just passed that check (`drift_check`). So
//! the first lease takes two rounds, at least T/10 apart.
//!
//! Source: thesis, section 6.4.1.

use sunstar_base::{Micros, NodeId, Time};

use crate::state::{Raft, Role, VotePromise};
use crate::types::Message;

/// The least drift that a lease of its own length tolerates. A few percent of a short promise would be less than a brief
/// stall of a clock, and too little to measure within one lease.
const SHORT_LEASE_DRIFT_PERCENT: u64 = 50;

impl Raft {
    /// Gives leases a length of their own, of at most the election timeout. Voters wait that long after a leader's last
    /// message before they elect another, and the leader reads under its lease for half of it.
    ///
    /// Call this when the replica starts. It has no effect without `RaftConfig::lease`. Members may have different
    /// lengths, and may restart with another: a leader relies only on voters whose length is at least its own.
    ///
    /// # Panics
    /// If this replica already leads.
    #[must_use]
    pub fn with_lease_length(mut self, length: Micros) -> Self {
        assert!(!matches!(self.role, Role::Leader(_)), "a leader changes the length of its lease");
        self.lease_length = length.min(self.config.election_timeout);
        if let Some(lease) = &mut self.config.lease {
            lease.drift_percent = lease.drift_percent.max(SHORT_LEASE_DRIFT_PERCENT);
        }
        self
    }

    /// Whether this replica is a leader with a valid lease, and so can serve reads without contacting a quorum.
    pub fn holds_lease(&self, now: Time) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let is_valid = now < leader.lease.expires_at && self.has_committed_in_term();
        let transferred = leader.lease.revoked || leader.transfer.is_some();
        is_valid && !transferred
    }

    /// Extends the lease, after a quorum has promised to withhold its votes in a round that began at `begun_at`.
    pub(crate) fn renew_lease(&mut self, begun_at: Time) {
        let Some(lease) = self.config.lease else { return };
        let until = begun_at + lease.duration(self.lease_length);
        // Rule: a lease expires no later than the voters' promises. Otherwise reads could miss a new leader's writes.
        assert!(until <= begun_at + self.lease_length, "a lease outlasts its promises");
        if let Role::Leader(leader) = &mut self.role {
            leader.lease.expires_at = leader.lease.expires_at.max(until);
        }
    }

    /// Returns how long after a leader's message this replica denies its vote to other nodes; 0 without leases.
    pub(crate) fn vote_promise_duration(&self) -> Micros {
        self.config.lease.map_or(Micros(0), |_| self.lease_length)
    }

    /// With lease reads on, promises the leader `to` that this node will vote for no other for a lease's length.
    pub(crate) fn renew_vote_promise(&mut self, now: Time, to: NodeId) {
        if self.config.lease.is_some() {
            let expires_at = (now + self.lease_length).max(self.vote_promise.expires_at);
            self.vote_promise = VotePromise { leader: Some(to), expires_at };
        }
    }

    /// Whether `message` requests a vote that this replica must withhold to protect another leader's lease.
    pub(crate) fn must_withhold_vote(&self, now: Time, message: &Message) -> bool {
        message.body.challenges_leader()
            && now < self.vote_promise.expires_at
            && self.vote_promise.leader != Some(message.from)
    }

    /// Returns until when a leader's lease forbids this replica to campaign, or `None` if it is free to.
    pub(crate) fn vote_withheld_until(&self, now: Time) -> Option<Time> {
        Some(self.vote_promise.expires_at).filter(|&until| now < until)
    }
}
