//! Winds down the channel of a removed group, after resolving writes that may have executed.

use super::Channel;
use crate::core::batch::{Batch, BatchState};
use crate::core::shared::SharedState;

impl Channel {
    /// Marks the group as absent from the shard map. `apply_map` reverses this if the new map lists it.
    pub(crate) const fn mark_removed(&mut self) {
        self.is_group_in_map = false;
    }

    pub(crate) const fn is_group_in_map(&self) -> bool {
        self.is_group_in_map
    }

    /// Returns whether the group was removed and the channel has no outstanding commands.
    pub(crate) fn is_removable(&self) -> bool {
        !self.is_group_in_map && self.is_idle()
    }

    /// If the group was removed, reroutes its unexecuted commands. Writes that may have executed stay, because only
    /// this group knows their outcome.
    pub(crate) fn reroute_if_group_removed(&mut self, shared: &mut SharedState) {
        if self.is_group_in_map {
            return;
        }
        let harmless = |batch: &Batch| {
            batch.state == BatchState::WaitingToSend
                && (batch.session_sequence.is_none() || !batch.may_have_executed)
        };
        if self.in_flight.iter().all(|batch| !batch.blocks_staged_writes || harmless(batch)) {
            self.forget_session(shared);
        }
        for staged in std::mem::take(&mut self.staged_reads) {
            shared.reroute_staged_batch(staged);
        }
        for batch in std::mem::take(&mut self.in_flight) {
            if harmless(&batch) {
                shared.reroute_batch(batch);
            } else {
                self.in_flight.push_back(batch);
            }
        }
    }
}
