//! The channel of a group that is gone: it settles what is in doubt there, and is over.

use super::Channel;
use crate::core::batch::{Batch, BatchState};
use crate::core::shared::Shared;

impl Channel {
    /// A newer map does not list the group, unless `update` follows.
    pub(crate) const fn unlist(&mut self) {
        self.listed = false;
    }

    /// Whether the newest map lists the group.
    pub(crate) const fn is_listed(&self) -> bool {
        self.listed
    }

    /// Whether the group is gone and nothing of it is in doubt any more.
    pub(crate) fn is_over(&self) -> bool {
        !self.listed && self.is_idle()
    }

    /// Of a group that is gone, gives back what certainly did not happen, for other groups. What is
    /// in doubt stays: that group alone can say what became of it.
    pub(crate) fn hand_back(&mut self, shared: &mut Shared) {
        if self.listed {
            return;
        }
        let harmless = |batch: &Batch| {
            batch.state == BatchState::Waiting && (batch.identity.is_none() || !batch.in_doubt)
        };
        if self.in_flight.iter().all(|batch| !batch.is_followed || harmless(batch)) {
            self.forget_session(shared);
        }
        for staged in std::mem::take(&mut self.staged_reads) {
            shared.reroute_staged(staged);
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
