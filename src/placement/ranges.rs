//! Runs of slots that have one owner.

use sunstar_base::{GroupId, SLOT_COUNT};

/// A run of slots: the first, the last (included), whose they are.
pub type SlotRange = (u16, u16, GroupId);

/// Owners of all slots, by number, as runs of one owner each.
pub(super) fn runs_of(owners: &[GroupId]) -> Vec<SlotRange> {
    let mut ranges: Vec<SlotRange> = Vec::new();
    for (slot, &owner) in (0..SLOT_COUNT).zip(owners) {
        match ranges.last_mut() {
            Some(range) if range.2 == owner => range.1 = slot,
            _ => ranges.push((slot, slot, owner)),
        }
    }
    ranges
}
