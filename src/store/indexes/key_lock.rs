//! The scope and mode of a lock: one key, one slot or all slots, either shared or exclusive.

use sunstar_base::{SLOT_COUNT, Slot};

use crate::table::Location;

const SLOT_SHIFT: u32 = 48;
const EXCLUSIVE_BIT: u64 = 1;
const HASH_MASK: u64 = (1 << SLOT_SHIFT) - 1 - EXCLUSIVE_BIT;

/// Whether a lock is a read lock or a write lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockMode {
    /// A read lock, which allows other readers.
    Shared,
    /// A write lock, which excludes readers and writers.
    Exclusive,
}

/// A lock on a key in all databases, present or not: a slot, 47 bits of the key's hash, and a mode.
///
/// Hash 0 means the whole slot, and slot number `SLOT_COUNT` means all slots. A hash collision only causes unnecessary
/// waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyLock(u64);

impl LockMode {
    /// Returns `Shared` for a read and `Exclusive` for a write.
    #[inline]
    pub const fn new(reads: bool) -> Self {
        if reads { Self::Shared } else { Self::Exclusive }
    }
}

impl KeyLock {
    /// The most key locks in one list. A list must fit in the name of the internal key that stores the locks.
    pub const LOCKS_PER_RECORD_MAX: usize = 4_096;

    /// Returns a lock on one key. `at` must be the key's location in database 0.
    #[inline]
    pub fn of_key(at: Location, mode: LockMode) -> Self {
        Self(Self::of_whole_slot(at.slot, mode).0 | (at.hash & HASH_MASK).max(2))
    }

    /// Returns a lock on all keys of a slot.
    #[inline]
    pub const fn of_whole_slot(slot: Slot, mode: LockMode) -> Self {
        Self((slot.number() as u64) << SLOT_SHIFT | mode as u64)
    }

    /// Returns a lock on all keys of the group.
    pub const fn of_all_slots(mode: LockMode) -> Self {
        Self((SLOT_COUNT as u64) << SLOT_SHIFT | mode as u64)
    }

    /// Returns the locked slot, or `None` if the lock covers all slots.
    #[inline]
    pub const fn slot(self) -> Option<Slot> {
        Slot::new((self.0 >> SLOT_SHIFT) as u16)
    }

    /// Returns whether the lock covers a whole slot or all slots, instead of one key.
    #[inline]
    pub const fn covers_whole_slot(self) -> bool {
        self.0 & HASH_MASK == 0
    }

    /// Returns whether the lock also blocks readers.
    #[inline]
    pub const fn is_exclusive(self) -> bool {
        self.0 & EXCLUSIVE_BIT != 0
    }

    /// Returns this lock upgraded to exclusive mode.
    #[inline]
    #[must_use]
    pub const fn to_exclusive(self) -> Self {
        Self(self.0 | EXCLUSIVE_BIT)
    }

    /// Returns a part of this lock that conflicts with the sorted locks in `others`, if any.
    pub fn conflict_with(self, others: &[Self]) -> Option<Self> {
        let excludes = |other: &&Self| self.is_exclusive() || other.is_exclusive();
        let between = |first: u64, last: u64| {
            let rest = &others[others.partition_point(|it| it.0 < first)..];
            rest.iter().take_while(|it| it.0 <= last).find(excludes)
        };
        let narrowed = |other: &Self| Self(other.0 & !EXCLUSIVE_BIT | self.0 & EXCLUSIVE_BIT);
        if self.slot().is_none() {
            return others.iter().find(excludes).map(narrowed);
        }
        if others.last().filter(excludes).is_some_and(|it| it.slot().is_none()) {
            return Some(self);
        }
        let slot = self.0 & !(HASH_MASK | EXCLUSIVE_BIT);
        if self.covers_whole_slot() {
            return between(slot, slot | HASH_MASK | EXCLUSIVE_BIT).map(narrowed);
        }
        let same_key = between(self.0 & !EXCLUSIVE_BIT, self.0 | EXCLUSIVE_BIT);
        same_key.or_else(|| between(slot, slot | EXCLUSIVE_BIT)).map(|_| self)
    }

    /// Returns whether a lock in `others` (sorted) covers all of this lock's keys, whether shared or exclusive.
    pub fn is_covered_by_any(self, others: &[Self]) -> bool {
        self.to_exclusive().conflict_with(others) == Some(self.to_exclusive())
    }

    /// Sorts and deduplicates `list`. If it is too long, escalates it to slot locks, and then to a lock on all slots.
    pub fn normalize(list: &mut Vec<Self>) {
        let all = Self::of_all_slots(LockMode::Shared).0;
        for (mask, added) in [(u64::MAX, 0), (!HASH_MASK, 0), (EXCLUSIVE_BIT, all)] {
            for lock in &mut *list {
                lock.0 = lock.0 & mask | added;
            }
            list.sort_unstable();
            list.dedup();
            if list.len() <= Self::LOCKS_PER_RECORD_MAX {
                return;
            }
        }
    }

    /// Encodes `list` into `out`, with eight bytes per lock.
    pub fn encode_list(list: &[Self], out: &mut Vec<u8>) {
        out.extend(list.iter().flat_map(|it| it.0.to_le_bytes()));
    }

    /// Decodes a list of locks. Returns `None` if it is malformed, unsorted or too long.
    pub fn decode_list(bytes: &[u8]) -> Option<Vec<Self>> {
        let (words, []) = bytes.as_chunks() else { return None };
        let locks = words.iter().map(|word| Self(u64::from_le_bytes(*word)));
        let list: Vec<_> = (words.len() <= Self::LOCKS_PER_RECORD_MAX).then(|| locks.collect())?;
        let is_valid =
            list.last().is_none_or(|&last| last <= Self::of_all_slots(LockMode::Exclusive));
        (is_valid && list.is_sorted()).then_some(list)
    }
}

#[cfg(test)]
mod tests {
    use super::LockMode::{Exclusive, Shared};
    use super::*;

    /// Returns a random lock, a bit mask of the keys that it covers, and its mode.
    fn random_lock(rng: &mut fastrand::Rng) -> (KeyLock, u16, LockMode) {
        let (number, key, mode) = (rng.u16(..3), rng.u16(..3), LockMode::new(rng.bool()));
        let (slot, hash) = (Slot::new(number).unwrap(), 2 * u64::from(key + 1));
        match rng.u8(..12) {
            0 => (KeyLock::of_all_slots(mode), u16::MAX, mode),
            1 | 2 => (KeyLock::of_whole_slot(slot, mode), 0xf << (4 * number), mode),
            _ => (KeyLock::of_key(Location { slot, hash }, mode), 1 << (4 * number + key), mode),
        }
    }

    #[test]
    fn locks_conflict_if_they_share_a_key_that_one_writes() {
        let mut rng = fastrand::Rng::with_seed(63);
        for _ in 0..5_000 {
            let (lock, keys, mode) = random_lock(&mut rng);
            let others: Vec<_> = (0..rng.u8(..5)).map(|_| random_lock(&mut rng)).collect();
            let mut list = others.iter().map(|it| it.0).collect();
            KeyLock::normalize(&mut list);
            let conflicts =
                others.iter().any(|it| it.1 & keys != 0 && (mode, it.2) != (Shared, Shared));
            assert_eq!(lock.conflict_with(&list).is_some(), conflicts, "{lock:x?} {list:x?}");
        }
    }

    #[test]
    fn a_long_list_escalates_to_slots_and_then_to_all_slots() {
        let normalized = |slots: u16| {
            let at =
                |n: u16| Location { slot: Slot::new(n % slots).unwrap(), hash: 2 * u64::from(n) };
            let mut list = (0..5_000).map(|n| KeyLock::of_key(at(n), Exclusive)).collect();
            KeyLock::normalize(&mut list);
            list
        };
        assert_eq!(normalized(1), [KeyLock::of_whole_slot(Slot::default(), Exclusive)]);
        assert_eq!(normalized(5_000), [KeyLock::of_all_slots(Exclusive)]);
    }
}
