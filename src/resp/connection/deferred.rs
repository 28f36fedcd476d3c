//! The commands of a burst that are not sent at once, because they have an order to keep between slots (`routing/sequencer`).

use std::ops::Range;

use sunstar_base::Slot;
use sunstar_base::locked_key::LockedKey as Stake;

use super::pending::Pending;
use crate::plan::Way;

/// Such commands, in the order sent.
#[derive(Debug, Default)]
pub(crate) struct Deferred {
    pub(crate) commands: Vec<DeferredCommand>,
    /// Their calls, one behind the other.
    pub(crate) calls: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct DeferredCommand {
    pub(crate) pending: Pending,
    pub(crate) stake: Stake,
    pub(crate) call: Range<usize>,
    /// False of a read that is to stay out of the log.
    pub(crate) may_log: bool,
}

impl Deferred {
    pub(super) fn push(
        &mut self,
        pending: Pending,
        stake: Stake,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let start = self.calls.len();
        write(&mut self.calls);
        self.commands.push(DeferredCommand {
            pending,
            stake,
            call: start..self.calls.len(),
            may_log: true,
        });
    }

    /// The last one is such a read.
    pub(crate) fn keep_out_of_log(&mut self) {
        self.commands.last_mut().expect("one was pushed").may_log = false;
    }
}

impl DeferredCommand {
    pub(crate) const fn slot(&self) -> Slot {
        self.stake.slot()
    }

    pub(crate) fn reads(&self) -> bool {
        self.pending.reach.way == Way::Read
    }
}
