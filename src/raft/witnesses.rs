//! Whom a leader asks to confirm a round of reads, if its host has it [ask a quorum first](Raft::ask_quorum_first).
//!
//! A quorum's answers are enough, and each further heartbeat wakes a follower and then the leader in vain. So all
//! followers *race* once in a heartbeat interval, and the voters whose answers complete a quorum first are the
//! *witnesses*: the rounds that follow go to them alone.
//!
//! ```text
//!   race: rounds go to all ──a round of the race is confirmed──▶ chosen: rounds go to the witnesses
//!     ▲                                                            │
//!     └── a round is late · an interval is over · the witnesses are no quorum ──┘
//! ```
//!
//! - A follower that is dead, slow or in doubt wins no race, so it delays only the rounds that it was asked as a witness.
//! - Reads that are further apart than a heartbeat interval all go to everybody, and wait for no timer.
//! - The others get their heartbeats as if nobody read, which keeps their election timers still.
//! - Safety does not depend on any of this: `read_index` counts answers, whoever was asked.

use sunstar_base::{Micros, NodeId, Time};

use super::role::Role;
use super::{Output, Raft, quorum};

/// Whom a leader's rounds go to.
#[derive(Debug)]
pub(super) enum Witnesses {
    /// To all, since `first_round`. A leader that chooses no witnesses stays here.
    Race { first_round: u64 },
    /// To `nodes`, from `first_round` on and until the next race is due.
    Chosen { nodes: Vec<NodeId>, first_round: u64, until: Time },
}

impl Default for Witnesses {
    fn default() -> Self {
        Self::Race { first_round: 0 }
    }
}

impl Witnesses {
    /// Whether a round that begins now goes to `node`.
    pub(super) fn include(&self, node: NodeId) -> bool {
        match self {
            Self::Race { .. } => true,
            Self::Chosen { nodes, .. } => nodes.contains(&node),
        }
    }
}

impl Raft {
    /// Has this replica, while it leads, confirm reads with only as many followers as make a quorum: those that
    /// answered first when all were last asked. The others are asked too once a read has waited for `patience`.
    /// Without this call, and with leases, every round of reads goes to all followers.
    ///
    /// A follower that fails then delays reads once, by `patience` and by however late the host gives the tick
    /// that [`Raft::deadline`] asks for. Followers need not know of it.
    pub fn ask_quorum_first(&mut self, patience: Micros) {
        self.read_patience = Some(patience);
    }

    /// When the followers that were left out of a waiting read's round are to be asked. It is part of
    /// [`Raft::deadline`]: a host with a coarse timer needs a precise one for this part only.
    pub fn reads_late_at(&self) -> Option<Time> {
        let Role::Leader(leader) = &self.role else { return None };
        let Witnesses::Chosen { first_round, .. } = leader.witnesses else { return None };
        Some(leader.reads.waiting_since(first_round)? + self.read_patience?)
    }

    /// Before a round begins: makes it a race if one is due, or if the witnesses cannot confirm it.
    pub(super) fn review_witnesses(&mut self, now: Time) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Witnesses::Chosen { nodes, until, .. } = &leader.witnesses else { return };
        let counts = |node| {
            let is_certain = || leader.peer(node).is_some_and(|peer| !peer.in_doubt);
            node == self.config.node
                || nodes.contains(&node) && is_certain() && !self.liveness.is_down(node)
        };
        if now >= *until || quorum::reached(self.membership.current(), counts) != Some(true) {
            leader.witnesses = Witnesses::Race { first_round: leader.reads.round() + 1 };
        }
    }

    /// `round`, which began at `begun_at`, is confirmed. If it is of a race, the voters that have answered it won.
    pub(super) fn choose_witnesses(&mut self, round: u64, begun_at: Time) {
        // A lease needs few rounds, and rests on any voter whose clock was just compared (`pace`).
        let chooses = self.read_patience.is_some() && self.config.lease.is_none();
        let Role::Leader(leader) = &mut self.role else { return };
        let Witnesses::Race { first_round } = leader.witnesses else { return };
        if !chooses || round < first_round {
            return;
        }
        let members = self.membership.current();
        let answered = leader.peers.iter().filter(|peer| peer.round_acknowledged >= round);
        leader.witnesses = Witnesses::Chosen {
            nodes: answered.map(|peer| peer.node).filter(|&node| members.is_voter(node)).collect(),
            first_round: leader.reads.round() + 1,
            until: begun_at + self.config.heartbeat_interval,
        };
    }

    /// At a tick: if the witnesses are late, the others get the latest round too, which makes it a race.
    pub(super) fn ask_others_if_late(&mut self, now: Time, output: &mut Output) {
        if self.reads_late_at().is_none_or(|late_at| now < late_at) {
            return;
        }
        let Some((leader, sender)) = self.as_leader() else { return };
        let round = leader.reads.round();
        let asked =
            std::mem::replace(&mut leader.witnesses, Witnesses::Race { first_round: round });
        for peer in leader.peers.iter_mut().filter(|peer| !asked.include(peer.node)) {
            sender.send_heartbeat(peer, now, round, output);
        }
    }
}
