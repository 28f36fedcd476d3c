//! Ranges of consecutive slots with the same owner.

use sunstar_base::{GroupId, SLOT_COUNT, Slot};

/// A slot range: first slot, last slot (inclusive) and owner.
pub type SlotRange = (u16, u16, GroupId);

/// Compresses the per-slot `owners` into ranges with one owner each.
pub(super) fn owner_ranges(owners: &[GroupId]) -> Vec<SlotRange> {
    const BLOCK_SLOTS: u16 = 128;
    let mut ranges: Vec<SlotRange> = Vec::new();
    let mut add = |first, last, owner| match ranges.last_mut() {
        Some(range) if range.2 == owner => range.1 = last,
        _ => ranges.push((first, last, owner)),
    };
    let firsts = (0..SLOT_COUNT).step_by(BLOCK_SLOTS.into());
    for (first, block) in firsts.zip(owners.chunks(BLOCK_SLOTS.into())) {
        // Reports call this often, and most blocks have one owner. Without an early exit the test compiles to vectors.
        #[expect(clippy::needless_bitwise_bool, reason = "a loop without a branch is vectorised")]
        let is_uniform = block.iter().fold(true, |all, &owner| all & (owner == block[0]));
        if is_uniform && block.len() == usize::from(BLOCK_SLOTS) {
            add(first, first + BLOCK_SLOTS - 1, block[0]);
        } else {
            (first..).zip(block).for_each(|(slot, &owner)| add(slot, slot, owner));
        }
    }
    ranges
}

/// Returns the ranges of those slots for which `owner_of` names a group.
pub(super) fn ranges_where(owner_of: impl Fn(Slot) -> Option<GroupId>) -> Vec<SlotRange> {
    let mut ranges: Vec<SlotRange> = Vec::new();
    for (number, owner) in Slot::all().filter_map(|slot| Some((slot.number(), owner_of(slot)?))) {
        match ranges.last_mut() {
            Some((_, last, known)) if *known == owner && *last + 1 == number => *last = number,
            _ => ranges.push((number, number, owner)),
        }
    }
    ranges
}
