//! Detecting leader failure with a failure detector that all groups of a host share.
//!
//! Without a detector, a follower presumes its leader dead after an election timeout of silence. With one
//! (`RaftConfig::shared_detector`), it needs no heartbeats:
//!
//! ```text
//!   PeerUp(leader) ── message from that process ──▶ alive: no election, however long it is silent
//!                                                    │
//!        PeerDown, or a restart ─────────────────────┼──▶ lost: campaign after a short delay
//!        the leader requests votes ──────────────────┤
//!        WhoLeads times out ─────────────────────────┘
//! ```
//!
//! - A leader is *alive* if it is up, is a voter in this replica's configuration, and has not restarted since this
//!   replica began to follow it. A delayed message can make a restarted process look like the leader; that
//!   process's next vote request corrects the error.
//! - The detector watches nodes, but one group's connection or thread may hang alone. So a follower that suspects
//!   its leader sends `WhoLeads` and runs its election timer. It suspects the leader when another member requests
//!   votes, when a forwarded request times out, or when entries stay uncommitted.
//! - If the detector has no report on the leader, the ordinary election timeout applies.
//! - A leader's last messages can arrive after the report that it is down. A follower takes them, but still answers
//!   candidates, and campaigns unless heartbeats go on.
//!
//! A late or wrong detector costs time or elections, never safety: it does not cancel a lease's promises (`lease`).
//!
//! Source: Scylla's `raft::failure_detector`; scylla#10379 and tikv#16429 for what goes wrong.

use sunstar_base::{Micros, NodeId, Time};

use crate::state::{Raft, Role};
use crate::types::{Message, MessageBody, Output};

impl Raft {
    /// Handles the failure detector's report that `peer` is up as process `run_id`, which implies a new connection.
    pub(crate) fn handle_peer_up(
        &mut self,
        now: Time,
        peer: NodeId,
        run_id: u64,
        output: &mut Output,
    ) {
        if !self.node_liveness.record(peer, Some(run_id)) {
            return;
        }
        self.handle_peer_reset(now, peer, output);
        if !self.config.shared_detector {
            return;
        }
        let Role::Follower(follower) = &self.role else { return };
        match follower.leader {
            Some(leader) if leader != peer => {}
            Some(_) if follower.leader_run_id.is_some_and(|known| known != run_id) => {
                self.handle_leader_loss(now, output);
            }
            // The leader of an idle group sends no heartbeats, so the follower must ask for one (scylla#10379).
            _ if self.may_send_to(now, peer) => self.send_leader_query(peer, output),
            _ => {}
        }
    }

    pub(crate) fn handle_peer_down(&mut self, now: Time, peer: NodeId, output: &mut Output) {
        if !self.node_liveness.record(peer, None) {
            return;
        }
        self.forwarding.abandon_requests_to(peer, output);
        match &mut self.role {
            Role::Follower(follower) if follower.leader == Some(peer) => {
                follower.forwarded_reads.fail_all(output);
                if self.config.shared_detector {
                    self.handle_leader_loss(now, output);
                }
            }
            Role::Leader(leader) => {
                leader.reads.drop_reads_from(peer);
                if !self.has_live_quorum() {
                    self.wake(now);
                }
            }
            _ => {}
        }
    }

    /// Whether the failure detector shows that the leader is up and has not restarted, and the leader is still a voter.
    pub(crate) fn leader_is_alive(&self) -> bool {
        let Role::Follower(follower) = &self.role else { return false };
        let Some(leader) = follower.leader else { return false };
        self.config.shared_detector
            && follower.leader_run_id.is_some()
            && follower.leader_run_id == self.node_liveness.run_id(leader)
            && self.membership.current().is_voter(leader)
    }

    pub(crate) fn is_reported_down(&self, node: NodeId) -> bool {
        self.config.shared_detector && self.node_liveness.is_down(node)
    }

    /// Returns how long a follower waits for the next message of a leader that is reported down. If the report is wrong,
    /// a heartbeat comes sooner.
    pub(crate) fn patience_with_lost_leader(&mut self) -> Micros {
        Micros(2 * self.config.heartbeat_interval.0 + self.staggered_campaign_delay().0)
    }

    /// Whether this follower needs no election timer: its leader is up and believed to lead, and all entries are committed.
    pub(crate) fn is_election_timer_paused(&self) -> bool {
        let Role::Follower(follower) = &self.role else { return false };
        !follower.is_leader_unconfirmed
            && self.log.commit_index() == self.log.last_index()
            && self.leader_is_alive()
    }

    /// Campaigns after an election timeout. A leader whose node is up is first asked whether it still leads.
    pub(crate) fn handle_election_timeout(&mut self, now: Time, output: &mut Output) {
        let suspects_leader =
            matches!(&self.role, Role::Follower(follower) if follower.is_leader_unconfirmed);
        if !suspects_leader && self.leader_is_alive() {
            self.suspect_leader(now, output);
        } else {
            self.campaign(now, output);
        }
    }

    /// Asks a leader whose node is up whether it still leads, and restarts the election timer.
    pub(crate) fn suspect_leader(&mut self, now: Time, output: &mut Output) {
        if !self.leader_is_alive() {
            return;
        }
        let election_at = now + self.random_election_timeout();
        let Role::Follower(follower) = &mut self.role else { return };
        let Some(leader) = follower.leader.filter(|_| !follower.is_leader_unconfirmed) else {
            return;
        };
        follower.is_leader_unconfirmed = true;
        follower.election_at = election_at;
        self.send_leader_query(leader, output);
    }

    /// Suspects the leader if it has been silent for an election timeout. Called when another member requests votes.
    pub(crate) fn suspect_leader_if_silent(&mut self, now: Time, output: &mut Output) {
        let Role::Follower(follower) = &self.role else { return };
        if now >= follower.last_contact + self.config.election_timeout {
            self.suspect_leader(now, output);
        }
    }

    /// Whether `message` shows that the known leader has stepped down, because it requests votes or looks for a leader.
    pub(crate) fn shows_leader_resigned(&self, message: &Message) -> bool {
        let from_leader = self.leader() == Some(message.from);
        let term = self.hard_state.term;
        let has_resigned = match message.body {
            MessageBody::PreVote { .. } | MessageBody::Vote { .. } => message.term > term,
            // Ignore a leader query (`WhoLeads`) from an earlier term, which may have been sent before the election.
            MessageBody::WhoLeads => message.term >= term,
            _ => false,
        };
        from_leader && has_resigned
    }

    /// Forgets a leader that is known to have failed or stepped down, and schedules an early election.
    pub(crate) fn handle_leader_loss(&mut self, now: Time, output: &mut Output) {
        self.become_follower(now, None, output);
        let election_at =
            self.vote_withheld_until(now).unwrap_or(now) + self.staggered_campaign_delay();
        let Role::Follower(follower) = &mut self.role else { return };
        follower.election_at = election_at;
    }

    /// Returns the delay before campaigning when all voters learn of a leader's failure at once. Voters are
    /// staggered by a heartbeat interval to avoid split votes. The preferred leader does not wait.
    pub(crate) fn staggered_campaign_delay(&mut self) -> Micros {
        if self.config.preferred_leader == Some(self.config.node) {
            return Micros(0);
        }
        let interval = self.config.heartbeat_interval.0;
        let random = self.random.u64(0..(interval / 4).max(1));
        Micros(interval * self.campaign_rank() + random)
    }

    /// Returns how many possibly live voters campaign before this one.
    fn campaign_rank(&self) -> u64 {
        let others = self.membership.current().other_voters(self.config.node);
        others.filter(|&node| self.campaigns_after(node)).count() as u64
    }

    /// Whether `voter` may be up, and campaigns before this replica. After the preferred leader, the order differs by
    /// group, so that a failed node's leaderships spread over the other nodes.
    pub(super) fn campaigns_after(&self, voter: NodeId) -> bool {
        let group = u64::from(self.config.group.0);
        let order_key = |node: NodeId| {
            let is_ordinary = self.config.preferred_leader != Some(node);
            (is_ordinary, (node.0 ^ group).wrapping_mul(0x9E37_79B9_7F4A_7C15))
        };
        !self.node_liveness.is_down(voter) && order_key(voter) < order_key(self.config.node)
    }
}
