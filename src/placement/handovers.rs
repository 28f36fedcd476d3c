//! The recent changes of slot ownership, by epoch. `former_owners` uses them for redirects.

use std::collections::VecDeque;

use sunstar_base::{GroupId, SLOT_COUNT, Slot};

use super::{PlacementError, SlotRange};

/// The maximum number of epochs whose slot moves a map retains.
pub const HANDOVER_EPOCHS_KEPT: usize = 256;

/// The maximum total number of moved slot ranges that a shard map remembers. Enough for any single map change.
pub const HANDOVER_RANGES_KEPT: usize = SLOT_COUNT as usize;

/// The slots that changed owning group in one shard map epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handover {
    /// The epoch in which the slots changed owner.
    pub epoch: u64,
    /// The moved slots with their previous owners, ascending.
    pub ranges: Vec<SlotRange>,
}

/// The most recent epochs in which slots changed owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HandoverHistory {
    /// The slot ownership changes of each shard map epoch that had any, oldest first.
    entries: VecDeque<Handover>,
    /// The total number of slot ranges in `entries`; at most `HANDOVER_RANGES_KEPT`.
    range_count: usize,
}

impl HandoverHistory {
    /// Validates the history of slot moves that another node sent with its shard map of `epoch`.
    pub(super) fn try_new(epoch: u64, list: Vec<Handover>) -> Result<Self, PlacementError> {
        let mut free_from = 2;
        for handover in &list {
            if !(free_from..=epoch).contains(&handover.epoch) || !handover.is_valid() {
                return Err(PlacementError::BadHandover(handover.epoch));
            }
            free_from = handover.epoch + 1;
        }
        let range_count = list.iter().map(|handover| handover.ranges.len()).sum();
        if list.len() > HANDOVER_EPOCHS_KEPT || range_count > HANDOVER_RANGES_KEPT {
            return Err(PlacementError::BadHandover(epoch));
        }
        Ok(Self { entries: list.into(), range_count })
    }

    /// Iterates over the slot ownership changes of each retained shard map epoch, oldest first.
    pub(super) fn entries(&self) -> impl DoubleEndedIterator<Item = &Handover> {
        self.entries.iter()
    }

    /// Records the slots that moved in `epoch`. `ranges` names their previous owners.
    pub(super) fn push(&mut self, epoch: u64, ranges: &[SlotRange]) {
        if ranges.is_empty() {
            return;
        }
        self.range_count += ranges.len();
        self.entries.push_back(Handover { epoch, ranges: ranges.to_vec() });
        while self.entries.len() > HANDOVER_EPOCHS_KEPT || self.range_count > HANDOVER_RANGES_KEPT {
            let Some(oldest) = self.entries.pop_front() else { break };
            self.range_count -= oldest.ranges.len();
        }
    }

    /// Removes the newest record of slot moves if it belongs to shard map `epoch`.
    pub(super) fn undo(&mut self, epoch: u64) {
        if let Some(undone) = self.entries.pop_back_if(|newest| newest.epoch == epoch) {
            self.range_count -= undone.ranges.len();
        }
    }
}

impl Handover {
    /// Returns the group that previously owned `slot`, if the slot moved in this shard map epoch.
    pub(super) fn former_owner(&self, slot: Slot) -> Option<GroupId> {
        let number = slot.number();
        let at = self.ranges.partition_point(|&(_, last, _)| last < number);
        let &(first, _, owner) = self.ranges.get(at)?;
        (first <= number).then_some(owner)
    }

    fn is_valid(&self) -> bool {
        let mut free_from = 0;
        let is_behind = |&(first, last, _): &SlotRange| {
            let fits = free_from <= first && first <= last && last < SLOT_COUNT;
            free_from = last.saturating_add(1);
            fits
        };
        !self.ranges.is_empty() && self.ranges.iter().all(is_behind)
    }
}
