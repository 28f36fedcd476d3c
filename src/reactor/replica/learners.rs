//! Changing the members of a group with several lanes, so that the new members can get its state.
//!
//! Raft changes members when the new voters have the log. Here that is not enough. A state is made
//! of all lanes' logs, and of a lane a replica may get only the position where the log goes on. It
//! then waits for its leader's state, and if all members with a state left at once, none could send
//! it. So:
//!
//! 1. Lanes take in learners as soon as their group does (`following`).
//! 2. A change of voters is staged first. It is carried out when a majority of the future voters,
//!    and all new ones, have in their state the entry that names them (`raft::staging`).
//! 3. From that entry on, until the change is over, members take no snapshots. So all entries that
//!    their logs drop are older, and part of those states.

use sunstar_base::{Index, NodeId, Time};

use super::Replica;
use crate::core::Core;

impl Replica {
    /// Tells Raft how far the state has come, where that may differ from this log's commit index.
    /// For a learner it always may, since that may not have heard yet that its group has lanes.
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

    /// Whether a group with several lanes must keep its logs, because its members are changing and
    /// others may need the entries.
    pub(crate) fn keeps_logs(&self, own: NodeId) -> bool {
        let configuration = self.raft.configuration();
        let changes = configuration.is_staged() || configuration.is_joint();
        self.is_merged() && (changes || !configuration.is_member(own))
    }
}
