//! Ranges of consecutive slots with the same owner.

use sunstar_base::{GroupId, SLOT_COUNT};

/// A slot range: first slot, last slot (inclusive) and owner.
pub type SlotRange = (u16, u16, GroupId);

/// Compresses the per-slot `owners` into ranges with one owner each.
pub(super) fn owner_ranges(owners: &[GroupId]) -> Vec<SlotRange> {
    let mut ranges: Vec<SlotRange> = Vec::new();
    for (slot, &owner) in (0..SLOT_COUNT).zip(owners) {
        match ranges.last_mut() {
            Some(range) if range.2 == owner => range.1 = slot,
            _ => ranges.push((slot, slot, owner)),
        }
    }
    ranges
}
