//! What a lock covers: a key, a slot or all slots, to be read or to be written.

use sunstar_base::{SLOT_COUNT, Slot};

use crate::table::Located;

const SLOT_SHIFT: u32 = 48;
const EXCLUSIVE: u64 = 1;
const HASH_BITS: u64 = (1 << SLOT_SHIFT) - 1 - EXCLUSIVE;

/// Whether others may read what is locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockMode {
    /// They may.
    Shared,
    /// They may not.
    Exclusive,
}

/// A slot, 47 bits of a key's hash, and a mode. It stands for that key in all databases, whether or not it is there.
///
/// The hash 0 means the whole slot, and the slot behind the last means all slots. Keys with equal hashes only wait for
/// each other without need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyLock(u64);

impl LockMode {
    /// The mode for work that only reads, or not.
    #[inline]
    pub const fn of(reads: bool) -> Self {
        if reads { Self::Shared } else { Self::Exclusive }
    }
}

impl KeyLock {
    /// So many fit the name of a lock's record.
    pub const LIST_MAX: usize = 4_096;

    /// One key, located as in database 0.
    #[inline]
    pub fn of_key(at: Located, mode: LockMode) -> Self {
        Self(Self::of_slot(at.slot, mode).0 | (at.hash & HASH_BITS).max(2))
    }

    /// All keys of a slot.
    #[inline]
    pub const fn of_slot(slot: Slot, mode: LockMode) -> Self {
        Self((slot.number() as u64) << SLOT_SHIFT | mode as u64)
    }

    /// All keys of a group.
    pub const fn of_all(mode: LockMode) -> Self {
        Self((SLOT_COUNT as u64) << SLOT_SHIFT | mode as u64)
    }

    /// `None` if it covers all slots.
    #[inline]
    pub const fn slot(self) -> Option<Slot> {
        Slot::new((self.0 >> SLOT_SHIFT) as u16)
    }

    /// Whether it covers a whole slot, or all slots.
    #[inline]
    pub const fn is_whole(self) -> bool {
        self.0 & HASH_BITS == 0
    }

    /// Whether it keeps readers away too.
    #[inline]
    pub const fn is_exclusive(self) -> bool {
        self.0 & EXCLUSIVE != 0
    }

    /// The same keys in that mode.
    #[inline]
    #[must_use]
    pub const fn exclusive(self) -> Self {
        Self(self.0 | EXCLUSIVE)
    }

    /// A part of it that cannot be had beside `others`, which are sorted.
    pub fn conflict_with(self, others: &[Self]) -> Option<Self> {
        let excludes = |other: &&Self| self.is_exclusive() || other.is_exclusive();
        let between = |first: u64, last: u64| {
            let rest = &others[others.partition_point(|it| it.0 < first)..];
            rest.iter().take_while(|it| it.0 <= last).find(excludes)
        };
        let narrowed = |other: &Self| Self(other.0 & !EXCLUSIVE | self.0 & EXCLUSIVE);
        if self.slot().is_none() {
            return others.iter().find(excludes).map(narrowed);
        }
        if others.last().filter(excludes).is_some_and(|it| it.slot().is_none()) {
            return Some(self);
        }
        let slot = self.0 & !(HASH_BITS | EXCLUSIVE);
        if self.is_whole() {
            return between(slot, slot | HASH_BITS | EXCLUSIVE).map(narrowed);
        }
        let of_key = between(self.0 & !EXCLUSIVE, self.0 | EXCLUSIVE);
        of_key.or_else(|| between(slot, slot | EXCLUSIVE)).map(|_| self)
    }

    /// Whether one of `others`, which are sorted, has all its keys, in any mode.
    pub fn is_within(self, others: &[Self]) -> bool {
        self.exclusive().conflict_with(others) == Some(self.exclusive())
    }

    /// Sorts a list and removes repeats. One that is too long then names slots, or else all of them.
    pub fn normalize(list: &mut Vec<Self>) {
        let all = Self::of_all(LockMode::Shared).0;
        for (kept, added) in [(u64::MAX, 0), (!HASH_BITS, 0), (EXCLUSIVE, all)] {
            for lock in &mut *list {
                lock.0 = lock.0 & kept | added;
            }
            list.sort_unstable();
            list.dedup();
            if list.len() <= Self::LIST_MAX {
                return;
            }
        }
    }

    /// Appends eight bytes for each.
    pub fn write_list(list: &[Self], out: &mut Vec<u8>) {
        out.extend(list.iter().flat_map(|it| it.0.to_le_bytes()));
    }

    /// The reverse; `None` unless they are sorted, and not too many.
    pub fn read_list(bytes: &[u8]) -> Option<Vec<Self>> {
        let (words, []) = bytes.as_chunks() else { return None };
        let list = (words.len() <= Self::LIST_MAX).then(|| {
            words.iter().map(|word| Self(u64::from_le_bytes(*word))).collect::<Vec<_>>()
        })?;
        let is_valid = list.last().is_none_or(|&last| last <= Self::of_all(LockMode::Exclusive));
        (is_valid && list.is_sorted()).then_some(list)
    }
}

#[cfg(test)]
mod tests {
    use super::LockMode::{Exclusive, Shared};
    use super::*;

    /// A lock, the keys that it covers as bits, and its mode.
    fn any_lock(rng: &mut fastrand::Rng) -> (KeyLock, u16, LockMode) {
        let (number, key, mode) = (rng.u16(..3), rng.u16(..3), LockMode::of(rng.bool()));
        let (slot, hash) = (Slot::new(number).unwrap(), 2 * u64::from(key + 1));
        match rng.u8(..12) {
            0 => (KeyLock::of_all(mode), u16::MAX, mode),
            1 | 2 => (KeyLock::of_slot(slot, mode), 0xf << (4 * number), mode),
            _ => (KeyLock::of_key(Located { slot, hash }, mode), 1 << (4 * number + key), mode),
        }
    }

    #[test]
    fn locks_conflict_if_they_share_a_key_that_one_writes() {
        let mut rng = fastrand::Rng::with_seed(63);
        for _ in 0..5_000 {
            let (lock, keys, mode) = any_lock(&mut rng);
            let others: Vec<_> = (0..rng.u8(..5)).map(|_| any_lock(&mut rng)).collect();
            let mut list = others.iter().map(|it| it.0).collect();
            KeyLock::normalize(&mut list);
            let conflicts =
                others.iter().any(|it| it.1 & keys != 0 && (mode, it.2) != (Shared, Shared));
            assert_eq!(lock.conflict_with(&list).is_some(), conflicts, "{lock:x?} {list:x?}");
        }
    }

    #[test]
    fn a_long_list_names_slots_and_then_all() {
        let normalized = |slots: u16| {
            let at =
                |n: u16| Located { slot: Slot::new(n % slots).unwrap(), hash: 2 * u64::from(n) };
            let mut list = (0..5_000).map(|n| KeyLock::of_key(at(n), Exclusive)).collect();
            KeyLock::normalize(&mut list);
            list
        };
        assert_eq!(normalized(1), [KeyLock::of_slot(Slot::default(), Exclusive)]);
        assert_eq!(normalized(5_000), [KeyLock::of_all(Exclusive)]);
    }
}
