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

use crate::state::{Raft, ReadHeartbeatTargets, Role, quorum};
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

    /// Returns when a pending read falls back from the fastest quorum to all followers. This is included in
    /// [`Raft::deadline`]; a host with a coarse timer needs a precise one only for this time.
    pub fn reads_late_at(&self) -> Option<Time> {
        let Role::Leader(leader) = &self.role else { return None };
        let ReadHeartbeatTargets::Fastest { first_round, .. } = leader.read_targets else {
            return None;
        };
        Some(leader.reads.oldest_read_start(first_round)? + self.fast_quorum_timeout?)
    }

    /// Confirms the next read with all followers, if the chosen set of fastest ones has expired or is no longer a quorum.
    pub(crate) fn refresh_read_targets(&mut self, now: Time) {
        let Role::Leader(leader) = &mut self.role else { return };
        let ReadHeartbeatTargets::Fastest { nodes, expires_at, .. } = &leader.read_targets else {
            return;
        };
        let counts = |node| {
            let is_certain = || leader.peer(node).is_some_and(|peer| !peer.quorum_excluded);
            node == self.config.node
                || nodes.contains(&node) && is_certain() && !self.liveness.is_down(node)
        };
        if now >= *expires_at
            || quorum::quorum_value(self.membership.current(), counts) != Some(true)
        {
            leader.read_targets =
                ReadHeartbeatTargets::All { first_round: leader.reads.latest_round() + 1 };
        }
    }

    /// If read round `round` went to all followers, sends later rounds only to the voters that acknowledged it first.
    pub(crate) fn choose_read_targets(&mut self, round: u64, begun_at: Time) {
        // With leases, reads ask all voters: heartbeat rounds are rare, and any voter with a sound clock can back a lease.
        let is_enabled = self.fast_quorum_timeout.is_some() && self.config.lease.is_none();
        let Role::Leader(leader) = &mut self.role else { return };
        let ReadHeartbeatTargets::All { first_round } = leader.read_targets else { return };
        if !is_enabled || round < first_round {
            return;
        }
        let members = self.membership.current();
        let acked = leader.peers.iter().filter(|peer| peer.acked_read_round >= round);
        leader.read_targets = ReadHeartbeatTargets::Fastest {
            nodes: acked.map(|peer| peer.node).filter(|&node| members.is_voter(node)).collect(),
            first_round: leader.reads.latest_round() + 1,
            expires_at: begun_at + self.config.heartbeat_interval,
        };
    }

    /// Sends the latest read round to the remaining followers, if the fastest quorum has not responded in time.
    pub(crate) fn widen_late_read_round(&mut self, now: Time, output: &mut Output) {
        if self.reads_late_at().is_none_or(|deadline| now < deadline) {
            return;
        }
        let Some((leader, sender)) = self.as_leader() else { return };
        let round = leader.reads.latest_round();
        let all_peers = ReadHeartbeatTargets::All { first_round: round };
        let old_targets = std::mem::replace(&mut leader.read_targets, all_peers);
        for peer in leader.peers.iter_mut().filter(|peer| !old_targets.includes(peer.node)) {
            sender.send_heartbeat(peer, now, round, output);
        }
    }
}
