//! The time of a slot that came from another group.
//!
//! Expiries are log time, and the log times of two groups may be far apart: each began with what the wall clocks
//! showed then. A slot that moves keeps its expiries, and so its content hash, and goes on counting its own time:
//!
//! ```text
//! time of the slot = log time of its group + offset of the slot
//! ```
//!
//! Every piece says what time the slot had when it was sent. That is never more than it has when the piece is taken in,
//! so the highest offset that any piece of the arrival gives is the best one. Keys live longer by the fastest piece's way.

use std::collections::BTreeMap;

use sunstar_base::Slot;

use crate::encoding::content_hash;

/// Seed of the hashes of offsets.
const SEED: u64 = 0x51c7_e2a9_0b64_d83f;

/// A piece that is behind by up to so many milliseconds was that long on its way, between groups whose times agree. Its
/// slot gets no offset, so that moving it again and again loses no time.
const WAY_MAX_MS: i64 = 20;

/// How far the time of each slot is ahead of its group's log time, in milliseconds.
#[derive(Clone, Debug, Default)]
pub struct Offsets {
    /// None of them is 0.
    by_slot: BTreeMap<Slot, i64>,
    /// The sum of the hashes of all of them.
    hash: u64,
}

impl Offsets {
    /// The offset of a slot that had the time `sent_ms` when a piece left which is taken in at log time `now_ms`.
    pub fn between(sent_ms: u64, now_ms: u64) -> i64 {
        let offset = sent_ms.wrapping_sub(now_ms).cast_signed();
        if (-WAY_MAX_MS..0).contains(&offset) { 0 } else { offset }
    }

    /// How far the slot's time is ahead of the group's, in milliseconds.
    #[inline]
    pub fn of(&self, slot: Slot) -> i64 {
        self.by_slot.get(&slot).copied().unwrap_or(0)
    }

    pub(crate) fn set(&mut self, slot: Slot, offset: i64) {
        let old = hash_of_offset(slot, self.of(slot));
        self.hash = self.hash.wrapping_sub(old).wrapping_add(hash_of_offset(slot, offset));
        if offset == 0 {
            self.by_slot.remove(&slot);
        } else {
            self.by_slot.insert(slot, offset);
        }
    }

    /// The group's log time at which the slot's time is `time_ms`.
    #[inline]
    pub(crate) fn log_time(&self, slot: Slot, time_ms: u64) -> u64 {
        time_ms.saturating_sub_signed(self.of(slot))
    }

    /// The first slot at or after `from` that has an offset.
    pub fn first_from(&self, from: Slot) -> Option<(Slot, i64)> {
        self.by_slot.range(from..).next().map(|(&slot, &offset)| (slot, offset))
    }

    /// A hash of all of them; 0 if there are none.
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    /// The same, by looking at every one of them.
    pub fn recomputed_hash(&self) -> u64 {
        let hashes = self.by_slot.iter().map(|(&slot, &offset)| hash_of_offset(slot, offset));
        hashes.fold(0, u64::wrapping_add)
    }
}

/// The part of one offset in the sum over all slots.
pub fn hash_of_offset(slot: Slot, offset: i64) -> u64 {
    let words = [slot.number().into(), offset.cast_unsigned()];
    if offset == 0 { 0 } else { content_hash::of_words(SEED, &words) }
}
