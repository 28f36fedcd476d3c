//! Quiescence: an idle group sends no messages, so that a node can host thousands of groups.
//!
//! ```text
//!   awake ──a tick finds the group idle──▶ quiescent: no heartbeats, no timers
//!     ▲                                                        │
//!     └── proposal, read, message, node up, live quorum lost ──┘
//! ```
//!
//! - A group is idle if every live follower has all entries and knows that they are committed, and no read,
//!   transfer or joint change is in progress. A follower that is down is probed when it returns.
//! - Quiescence needs a shared failure detector (`liveness`), which replaces election timers and check-quorum. A
//!   leader whose quorum goes down wakes, and steps down unless a quorum responds within an election timeout.
//!   Otherwise a partitioned leader would never be replaced (tikv#16429).
//! - Waking restarts the check-quorum timer, because followers had nothing to respond to.
//! - A member without a leader broadcasts `WhoLeads` (scylla#10379). The leader answers that, or a vote request,
//!   with a heartbeat.

use sunstar_base::{NodeId, Time};

use crate::state::{Progress, Raft, Role, quorum};
use crate::types::{MessageBody, Output};

impl Raft {
    /// Stops the leader's heartbeats if the group is idle. Returns whether they are stopped.
    pub(crate) fn maybe_quiesce(&mut self, now: Time) -> bool {
        let quiescent = self.is_idle();
        if !quiescent {
            self.wake(now);
        } else if let Role::Leader(leader) = &mut self.role {
            leader.quiescent = true;
        }
        quiescent
    }

    /// Resumes an idle leader's heartbeats, and restarts its check-quorum timer.
    pub(crate) fn wake(&mut self, now: Time) {
        if let Role::Leader(leader) = &mut self.role
            && std::mem::take(&mut leader.quiescent)
        {
            leader.peers.iter_mut().for_each(|peer| peer.reset_timers(now));
        }
    }

    /// Whether the failure detector reports a quorum as up, counting this replica.
    pub(crate) fn has_live_quorum(&self) -> bool {
        let up = |node| node == self.config.node || self.node_liveness.is_up(node);
        quorum::quorum_value(self.membership.current(), up) == Some(true)
    }

    pub(crate) fn send_leader_query(&self, to: NodeId, output: &mut Output) {
        self.send(to, MessageBody::WhoLeads, output);
    }

    /// Asks all voters who the leader is (`WhoLeads`) if none is known, at most once per heartbeat interval.
    pub(crate) fn discover_leader(&mut self, now: Time, output: &mut Output) {
        let interval = self.config.heartbeat_interval;
        let Role::Follower(follower) = &mut self.role else { return };
        let is_throttled =
            follower.leader_queried_at.is_some_and(|queried_at| now < queried_at + interval);
        if !self.config.shared_detector || follower.leader.is_some() || is_throttled {
            return;
        }
        follower.leader_queried_at = Some(now);
        for voter in self.membership.current().other_voters(self.config.node) {
            self.send_leader_query(voter, output);
        }
    }

    /// Sends a heartbeat to a member that is looking for the leader. Only a leader with a shared failure detector does so.
    pub(crate) fn announce_leadership(&mut self, now: Time, to: NodeId, output: &mut Output) {
        if !self.config.shared_detector {
            return;
        }
        self.wake(now);
        let Some((leader, sender)) = self.as_leader() else { return };
        let round = leader.reads.latest_round();
        if let Some(peer) = leader.peer_mut(to) {
            sender.send_heartbeat(peer, now, round, output);
        }
    }

    fn is_idle(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let last = self.log.last_index();
        // Keep sending heartbeats until each future voter reports applying the configuration; reports can be lost.
        let apply_lags = |peer: &Progress| {
            let staged = self.configuration();
            staged.voters_next.contains(&peer.node)
                && peer.config_applied_index < self.configuration_index()
        };
        let is_synced = |peer: &Progress| {
            let is_caught_up = peer.is_caught_up(last) && peer.reported_commit_index == last;
            !self.node_liveness.is_up(peer.node) || is_caught_up && !apply_lags(peer)
        };
        self.config.shared_detector
            && self.log.commit_index() == last
            && !self.membership.current().is_joint()
            && leader.transfer.is_none()
            && leader.reads.oldest_pending_round().is_none()
            && leader.peers.iter().all(is_synced)
            && self.has_live_quorum()
    }
}
