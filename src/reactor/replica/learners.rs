//! Changing the members of a group with several lanes, so that the new members can get its state.
//!
//! Raft changes members when the new voters have the log. Here that is not enough. A state is made of all lanes' logs,
//! and a lane's snapshot holds only a log position. A replica that gets one waits for its leader's state, and if all
//! members with a state left at once, none could send it. So:
//!
//! 1. Lanes add learners as soon as their group does (`following`).
//! 2. A change of voters is staged first. It is carried out when a majority of the future voters,
//!    and all new ones, have in their state the entry that names them (`raft::staging`).
//! 3. From that entry on, until the change is over, members take no snapshots. So all entries that
//!    their logs drop are older, and part of those states.
//! 4. A state counts only once its node's lanes have confirmed that they have what follows it. A lane that arrived before
//!    its group has kept no entries for it.

use sunstar_base::{Index, NodeId, Time};

use super::Replica;
use crate::core::CoreState;
use crate::state::merging::Subscriptions;

impl Replica {
    /// Tells Raft the last entry that the state machine has applied, which can lag when a group merges several logs. A
    /// learner always does so, because it may not know yet that its group has several.
    pub(crate) fn report_applied_index_to_raft(&mut self, core: &CoreState, now: Time) {
        let group = self.group;
        let is_merged = self.lanes.merger.is_some() || core.map.is_multi_leader(group);
        let learns = || !self.raft.configuration().is_voter(core.config.node);
        let index = if self.lanes.has_no_state_machine() || !(is_merged || learns()) {
            None
        } else if self.is_quarantined()
            || self
                .lanes
                .merger
                .as_ref()
                .is_some_and(|it| it.subscriptions != Subscriptions::Confirmed)
        {
            Some(Index::ZERO)
        } else {
            Some(self.applied_index_of_lane(group))
        };
        self.raft.note_state(now, index, &mut self.raft_output);
    }

    /// Whether a multi-leader group must not compact its logs, because a membership change may still need the entries.
    pub(crate) fn must_delay_log_compaction(&self, own: NodeId) -> bool {
        let configuration = self.raft.configuration();
        let changes = configuration.is_staged() || configuration.is_joint();
        self.is_multi_lane() && (changes || !configuration.is_member(own))
    }
}
