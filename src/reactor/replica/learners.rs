//! Members of a group with several lanes that change, and what those who stay need of those who leave.
//!
//! Members change when those who are to decide have the log. Here that is not enough: a state is made of all lanes'
//! logs, and of these a replica may get no more than where they go on. It then waits for its leader's state; and if
//! all who have one went at once, there would be nobody left to give it. So:
//!
//! 1. Lanes take in learners as soon as their group does (`following`).
//! 2. A change of voters is prepared first, and carried out when a majority of those who are to vote, and all new
//!    ones, have in their state the entry that names them (`raft::staging`).
//! 3. From that entry on, until the change is over, members take no snapshots. So what their logs let go is older,
//!    and part of those states.

use sunstar_base::{Index, NodeId, Time};

use super::Replica;
use crate::core::Core;

impl Replica {
    /// Has Raft know how far the state has come, where that is not simply what was committed of this log. Of a replica
    /// that does not vote it never is: it may not have heard yet that its group has lanes.
    pub(crate) fn tell_state(&mut self, core: &Core, now: Time) {
        let group = self.group;
        let is_merged = self.lanes.merging.is_some() || core.map.has_lanes(group);
        let learns = || !self.raft.configuration().is_voter(core.config.node);
        let index = if self.lanes.is_stateless() || !(is_merged || learns()) {
            None
        } else if self.is_quarantined() {
            Some(Index::ZERO)
        } else {
            Some(self.covers(group))
        };
        self.raft.note_state(now, index, &mut self.output);
    }

    /// Whether others may come to need what this replica's group has in its logs, since its members change.
    pub(crate) fn keeps_logs(&self, own: NodeId) -> bool {
        let configuration = self.raft.configuration();
        let changes = configuration.is_staged() || configuration.is_joint();
        self.is_merged() && (changes || !configuration.is_member(own))
    }
}
