//! Confirms reads with only the fastest quorum, if the host [enables that](Raft::ask_quorum_first).
//!
//! A quorum's responses suffice, and each further heartbeat costs the follower and the leader a wake-up. So once
//! per heartbeat interval a read round goes to all followers. The voters that complete its quorum receive the next
//! rounds alone.
//!
//! ```text
//!   All: rounds go to all ──one of those rounds is confirmed──▶ Fastest: rounds go to its quorum
//!     ▲                                                            │
//!     └── a round is late · interval over · no longer a quorum ────┘
//! ```
//!
//! - A dead, slow or recovering follower is not chosen again, so it delays only the rounds already sent to it.
//! - Reads that are more than a heartbeat interval apart go to all followers, and wait for no timer.
//! - The other followers still receive periodic heartbeats, which reset their election timers.
//! - Safety does not depend on the choice, because `read_index` always requires responses from a quorum.

use sunstar_base::{Micros, Time};

use crate::state::ReadHeartbeatTargets::{All, Fastest};
use crate::state::{Raft, Role, quorum};
use crate::types::Output;

impl Raft {
    /// Makes this replica, as leader, confirm reads with only the quorum that last responded fastest. The other
    /// followers are asked once a read has waited for `patience`. By default, and with leases, all followers are asked.
    ///
    /// A failed follower then delays reads once, by `patience` plus the lateness of the tick at [`Raft::deadline`].
    /// Followers need not have this setting.
    pub fn ask_quorum_first(&mut self, patience: Micros) {
        self.fast_quorum_timeout = Some(patience);
    }

    /// Returns when the leader stops waiting for its fastest followers to confirm a read, and asks all of them.
    /// [`Raft::deadline`] includes this time, which is the only one that needs a precise timer.
    pub fn reads_late_at(&self) -> Option<Time> {
        let Role::Leader(leader) = &self.role else { return None };
        let Fastest { since_heartbeat_round, .. } = leader.read_targets else { return None };
        Some(leader.reads.oldest_read_start(since_heartbeat_round)? + self.fast_quorum_timeout?)
    }

    /// Confirms the next read with all followers, if the chosen set of fastest ones has expired or is no longer a quorum.
    pub(crate) fn reset_stale_read_targets(&mut self, now: Time) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Fastest { nodes, expires_at, .. } = &leader.read_targets else { return };
        let counts = |node| {
            let is_certain = || leader.peer(node).is_some_and(|peer| !peer.provisional);
            node == self.config.node
                || nodes.contains(&node) && is_certain() && !self.node_liveness.is_down(node)
        };
        let members = self.membership.current();
        if now >= *expires_at || quorum::quorum_value(members, counts) != Some(true) {
            let since_heartbeat_round = leader.reads.latest_round() + 1;
            leader.read_targets = All { since_heartbeat_round };
        }
    }

    /// Picks the voters that were fastest to answer the read-index heartbeat `round`, if it went to all followers.
    /// Later read-index heartbeats go only to them.
    pub(crate) fn choose_read_targets(&mut self, round: u64, begun_at: Time) {
        // With leader leases, always send heartbeats to all voters, not just the fastest quorum. That costs little,
        // since reads rarely need a heartbeat, and any voter with a sound clock can help to renew the lease.
        let is_enabled = self.fast_quorum_timeout.is_some() && self.config.lease.is_none();
        let Role::Leader(leader) = &mut self.role else { return };
        let All { since_heartbeat_round } = leader.read_targets else { return };
        if !is_enabled || round < since_heartbeat_round {
            return;
        }
        let members = self.membership.current();
        let acked = leader.peers.iter().filter(|peer| peer.acked_read_round >= round);
        leader.read_targets = Fastest {
            nodes: acked.map(|peer| peer.node).filter(|&node| members.is_voter(node)).collect(),
            since_heartbeat_round: leader.reads.latest_round() + 1,
            expires_at: begun_at + self.config.heartbeat_interval,
        };
    }

    /// Sends the heartbeat that confirms reads to the other followers, if the fastest quorum has not answered in time.
    pub(crate) fn broadcast_overdue_read_round(&mut self, now: Time, output: &mut Output) {
        if self.reads_late_at().is_none_or(|deadline| now < deadline) {
            return;
        }
        let Some((leader, sender)) = self.as_leader() else { return };
        let round = leader.reads.latest_round();
        let all_peers = All { since_heartbeat_round: round };
        let old_targets = std::mem::replace(&mut leader.read_targets, all_peers);
        for peer in leader.peers.iter_mut().filter(|peer| !old_targets.includes(peer.node)) {
            sender.send_heartbeat(peer, now, round, output);
        }
    }
}
