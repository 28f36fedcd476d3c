//! The unit that a pipeline locks for one command in cluster version 4 (`schema/across.md`): a key or a whole slot.
//!
//! Thousands of commands may be in flight, so locking only whole slots would cause constant conflicts.

use super::checksum::crc32c;
use super::slot::Slot;

/// The key hash value that stands for all keys of a slot. The hashes of real keys are always lower.
const ALL_KEYS_WILDCARD_HASH: u16 = u16::MAX;

/// Identifies a key's lock by its slot and a short hash (tag). Hash collisions only cause unnecessary waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockedKey {
    slot: Slot,
    key_hash: u16,
}

impl LockedKey {
    /// Identifies the lock on `key` by its slot and a 15-bit hash, regardless of the database.
    pub fn of_key(slot: Slot, key: &[u8]) -> Self {
        Self { slot, key_hash: (crc32c(key) >> 17) as u16 }
    }

    /// Returns the lock target that covers all keys of `slot`.
    pub const fn whole(slot: Slot) -> Self {
        Self { slot, key_hash: ALL_KEYS_WILDCARD_HASH }
    }

    /// Returns the slot of the locked key.
    #[inline]
    pub const fn slot(self) -> Slot {
        self.slot
    }

    /// Whether this lock may conflict with any of `others`, which must be sorted.
    pub fn meets(self, others: &[Self]) -> bool {
        let from = others.partition_point(|other| other.slot < self.slot);
        if self.key_hash == ALL_KEYS_WILDCARD_HASH {
            return others.get(from).is_some_and(|other| other.slot == self.slot);
        }
        [self, Self::whole(self.slot)].iter().any(|it| others[from..].binary_search(it).is_ok())
    }
}

/// Encodes locked keys, using four bytes each.
pub fn bytes_of(keys: &[LockedKey]) -> Vec<u8> {
    keys.iter().flat_map(|it| [it.slot.number(), it.key_hash]).flat_map(u16::to_le_bytes).collect()
}

/// Decodes the output of [`bytes_of`]. Returns `None` if it is malformed or unsorted.
pub fn locked_keys_of(bytes: &[u8]) -> Option<Vec<LockedKey>> {
    let (keys, []) = bytes.as_chunks() else { return None };
    let key = |&[a, b, c, d]: &[u8; 4]| {
        let slot = Slot::new(u16::from_le_bytes([a, b]))?;
        Some(LockedKey { slot, key_hash: u16::from_le_bytes([c, d]) })
    };
    keys.iter().map(key).collect::<Option<Vec<_>>>().filter(|keys| keys.is_sorted())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_conflicts_with_itself_and_its_whole_slot() {
        let [low, high] = [3, 9].map(|number| Slot::new(number).unwrap());
        let others = [LockedKey::of_key(low, b"a"), LockedKey::whole(high)];
        assert!(LockedKey::of_key(low, b"a").meets(&others));
        assert!(!LockedKey::of_key(low, b"b").meets(&others));
        assert!(LockedKey::whole(low).meets(&others));
        assert!(LockedKey::of_key(high, b"b").meets(&others));
        assert!(!LockedKey::whole(Slot::default()).meets(&others));
        assert_eq!(locked_keys_of(&bytes_of(&others)).unwrap(), others);
        assert_eq!(locked_keys_of(&bytes_of(&[others[1], others[0]])), None);
    }
}
