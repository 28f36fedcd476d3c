//! Clock offsets of slots that migrated from another group.
//!
//! Expiries are log time, and the log times of two groups may be far apart: each began with what the wall clocks
//! showed then. A slot that moves keeps its expiries, and so its content hash, and goes on counting its own time:
//!
//! ```text
//! time of the slot = log time of its group + offset of the slot
//! ```
//!
//! Each migration piece carries the slot's time when it was sent, a lower bound on its time when the piece is applied.
//! So the highest offset from any piece is the best, and TTLs grow by the fastest piece's transit time.

use std::collections::BTreeMap;

use sunstar_base::Slot;

use crate::encoding::content_hash;

const OFFSET_HASH_SEED: u64 = 0x51c7_e2a9_0b64_d83f;

/// If a migrating slot's timestamp is at most this many milliseconds behind the destination's clock, that counts as
/// network delay and the slot gets no clock offset. Otherwise each migration would set its clock back a little.
const PIECE_TRANSIT_MAX_MS: i64 = 20;

/// A migrated slot keeps its own clock for key expiry. This is how many ms each is ahead of its new group's clock.
#[derive(Clone, Debug, Default)]
pub struct SlotClockOffsets {
    /// The clock offset of each slot, omitting zero offsets.
    by_slot: BTreeMap<Slot, i64>,
    /// An order-independent checksum of all slots' clock offsets: the sum of their hashes.
    hash: u64,
}

impl SlotClockOffsets {
    /// Estimates how far a migrating slot's expiry clock is ahead of this group's. One of its pieces was sent at
    /// `sent_ms` by the slot's clock, and is applied at `now_ms` by the group's.
    pub fn estimate_offset(sent_ms: u64, now_ms: u64) -> i64 {
        let offset = sent_ms.wrapping_sub(now_ms).cast_signed();
        if (-PIECE_TRANSIT_MAX_MS..0).contains(&offset) { 0 } else { offset }
    }

    /// Returns how far the slot's clock is ahead of the group's log time, in milliseconds.
    #[inline]
    pub fn get(&self, slot: Slot) -> i64 {
        self.by_slot.get(&slot).copied().unwrap_or(0)
    }

    pub(crate) fn set(&mut self, slot: Slot, offset: i64) {
        let old = hash_of_clock_offset(slot, self.get(slot));
        self.hash = self.hash.wrapping_sub(old).wrapping_add(hash_of_clock_offset(slot, offset));
        if offset == 0 {
            self.by_slot.remove(&slot);
        } else {
            self.by_slot.insert(slot, offset);
        }
    }

    /// Converts `time_ms` on the slot's clock to the group's log time.
    #[inline]
    pub(crate) fn to_log_time(&self, slot: Slot, time_ms: u64) -> u64 {
        time_ms.saturating_sub_signed(self.get(slot))
    }

    /// The first slot at or after `from` that has an offset.
    pub fn next_slot_with_offset(&self, from: Slot) -> Option<(Slot, i64)> {
        self.by_slot.range(from..).next().map(|(&slot, &offset)| (slot, offset))
    }

    /// Returns a hash of all slots' clock offsets, or 0 if no slot has one.
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    /// Recomputes the hash from every offset.
    pub fn recomputed_hash(&self) -> u64 {
        let hashes = self.by_slot.iter().map(|(&slot, &offset)| hash_of_clock_offset(slot, offset));
        hashes.fold(0, u64::wrapping_add)
    }
}

/// Hashes one slot's clock offset. The hash of all slots' offsets is the sum of these.
pub fn hash_of_clock_offset(slot: Slot, offset: i64) -> u64 {
    let words = [slot.number().into(), offset.cast_unsigned()];
    if offset == 0 { 0 } else { content_hash::of_words(OFFSET_HASH_SEED, &words) }
}
