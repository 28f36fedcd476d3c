//! Leadership transfer: the leader brings one voter up to date, and makes it campaign immediately.
//!
//! ```text
//!   transfer(to) ─▶ stops proposals ─▶ `to` has everything ─▶ TimeoutNow ─▶ `to` wins, or
//!                        └───────────── an election timeout passes ───────▶ goes on leading
//! ```
//!
//! `TimeoutNow` can be lost, so it is resent with every heartbeat. During the transfer, proposals are rejected with
//! the target as the leader hint. The transfer is aborted after an election timeout, or an unresponsive target
//! would block writes for ever (openraft#1747).
//!
//! Source: thesis, section 3.10.

use sunstar_base::{NodeId, Time};

use crate::state::{Leader, LeadershipTransfer, Raft, Role};
use crate::types::{MessageBody, Output, TransferError};

impl Raft {
    /// Starts transferring leadership to another voter. Watch `role` for the result. After an election timeout
    /// without success, this leader accepts proposals again.
    ///
    /// # Errors
    /// If this replica does not lead, `to` is not another voter or may have lost data, or a transfer is in progress.
    pub fn transfer(
        &mut self,
        now: Time,
        to: NodeId,
        output: &mut Output,
    ) -> Result<(), TransferError> {
        let leader = self.leader();
        let voter = self.configuration().is_incoming(to);
        let deadline = now + self.config.election_timeout;
        let Role::Leader(role) = &mut self.role else {
            return Err(TransferError::NotLeader { leader });
        };
        if let Some(transfer) = role.transfer {
            return Err(TransferError::UnderWay { to: transfer.to });
        }
        let provisional = role.peer(to).is_some_and(|peer| peer.provisional);
        if !voter || to == self.config.node || provisional {
            return Err(TransferError::NotAnotherVoter);
        }
        role.transfer = Some(LeadershipTransfer { to, deadline, timeout_now_sent: false });
        self.wake(now);
        self.advance_transfer(to, output);
        Ok(())
    }

    /// Returns the target of the leadership transfer in progress, if any.
    pub fn transfer_target(&self) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.transfer.map(|transfer| transfer.to)
    }

    /// Returns how many entries `node` has yet to acknowledge; `None` unless it is a follower of this leader.
    pub fn lag(&self, node: NodeId) -> Option<u64> {
        self.match_index(node).map(|matched| self.log.last_index().0 - matched.0)
    }

    /// Returns the best target for a leadership transfer: the most up-to-date other voter that `is_live`. A tie
    /// goes to the preferred leader, which saves a second transfer. Returns `None` unless this replica leads.
    pub fn successor(&self, is_live: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else { return None };
        let is_eligible = |node| self.configuration().is_incoming(node) && is_live(node);
        let eligible = leader.peers.iter().filter(|peer| is_eligible(peer.node));
        let voters = eligible.filter(|peer| !peer.provisional);
        let preferred = |node| self.config.preferred_leader == Some(node);
        // Remaining ties go to the lowest node ID, so that the choice is deterministic.
        let best = voters.rev().max_by_key(|peer| (peer.quorum_match_index, preferred(peer.node)));
        best.map(|peer| peer.node)
    }

    /// Sends `TimeoutNow` if `peer` is the transfer's target and has caught up.
    pub(crate) fn advance_transfer(&mut self, peer: NodeId, output: &mut Output) {
        let Some((leader, sender)) = self.as_leader() else { return };
        let Leader { transfer: Some(transfer), peers, .. } = leader else { return };
        let last = sender.log.last_index();
        let caught_up = peers.iter().any(|p| p.node == peer && p.is_caught_up(last));
        if transfer.to == peer && !transfer.timeout_now_sent && caught_up {
            transfer.timeout_now_sent = true;
            // Rule: `TimeoutNow` ends the lease. The target can be elected at once, which would make lease reads stale.
            leader.lease.revoke();
            output.messages.push(sender.build_message(peer, MessageBody::TimeoutNow));
        }
    }

    /// Aborts a transfer that has timed out. A leader that may no longer lead, as after its removal, steps down.
    pub(crate) fn expire_transfer(&mut self, now: Time, output: &mut Output) {
        let Role::Leader(leader) = &mut self.role else { return };
        let expired = leader.transfer.take_if(|transfer| transfer.deadline <= now);
        if expired.is_none() {
            return;
        }
        if self.may_campaign() {
            self.resume_reconfiguration(now, output);
        } else {
            self.step_down(now, output);
        }
    }

    /// Steps down without a successor, and announces that by broadcasting `WhoLeads`. Otherwise the voters would
    /// keep following this replica, because its node is still up.
    pub(crate) fn step_down(&mut self, now: Time, output: &mut Output) {
        self.become_follower(now, None, output);
        self.discover_leader(now, output);
    }
}
