//! What changed hands of late, epoch by epoch. `former_owners` says what that is for.

use std::collections::VecDeque;

use sunstar_base::{GroupId, SLOT_COUNT, Slot};

use super::{PlacementError, SlotRange};

/// Epochs in which slots changed hands that a map remembers, at most.
pub const HANDOVERS_KEPT: usize = 256;

/// Runs of slots in all of them, at most: any one epoch fits.
pub const HANDOVER_RUNS_KEPT: usize = SLOT_COUNT as usize;

/// The slots that changed hands when an epoch began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handover {
    /// The epoch.
    pub epoch: u64,
    /// They, and whose they were before; ascending.
    pub ranges: Vec<SlotRange>,
}

/// The latest epochs in which slots changed hands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Handovers {
    /// The oldest first, none of them empty.
    list: VecDeque<Handover>,
    /// Runs in all of them; `HANDOVER_RUNS_KEPT` at most.
    runs: usize,
}

impl Handovers {
    /// Those that another node told with the map of `epoch`.
    pub(super) fn leading_to(epoch: u64, list: Vec<Handover>) -> Result<Self, PlacementError> {
        let mut free_from = 2;
        for handover in &list {
            if !(free_from..=epoch).contains(&handover.epoch) || !handover.can_be() {
                return Err(PlacementError::Handover(handover.epoch));
            }
            free_from = handover.epoch + 1;
        }
        let runs = list.iter().map(|handover| handover.ranges.len()).sum();
        if list.len() > HANDOVERS_KEPT || runs > HANDOVER_RUNS_KEPT {
            return Err(PlacementError::Handover(epoch));
        }
        Ok(Self { list: list.into(), runs })
    }

    /// The oldest first.
    pub(super) fn list(&self) -> impl DoubleEndedIterator<Item = &Handover> {
        self.list.iter()
    }

    /// An epoch began in which these changed hands, which were whose the ranges say.
    pub(super) fn push(&mut self, epoch: u64, ranges: &[SlotRange]) {
        if ranges.is_empty() {
            return;
        }
        self.runs += ranges.len();
        self.list.push_back(Handover { epoch, ranges: ranges.to_vec() });
        while self.list.len() > HANDOVERS_KEPT || self.runs > HANDOVER_RUNS_KEPT {
            let Some(oldest) = self.list.pop_front() else { break };
            self.runs -= oldest.ranges.len();
        }
    }

    /// As if that epoch, the newest, had not begun.
    pub(super) fn undo(&mut self, epoch: u64) {
        if let Some(undone) = self.list.pop_back_if(|newest| newest.epoch == epoch) {
            self.runs -= undone.ranges.len();
        }
    }
}

impl Handover {
    /// Whose `slot` was before, if it changed hands.
    pub(super) fn former_owner(&self, slot: Slot) -> Option<GroupId> {
        let number = slot.number();
        let at = self.ranges.partition_point(|&(_, last, _)| last < number);
        let &(first, _, owner) = self.ranges.get(at)?;
        (first <= number).then_some(owner)
    }

    fn can_be(&self) -> bool {
        let mut free_from = 0;
        let is_behind = |&(first, last, _): &SlotRange| {
            let fits = free_from <= first && first <= last && last < SLOT_COUNT;
            free_from = last.saturating_add(1);
            fits
        };
        !self.ranges.is_empty() && self.ranges.iter().all(is_behind)
    }
}
