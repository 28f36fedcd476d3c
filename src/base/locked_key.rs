//! What a pipeline of cluster version 4 locks for one command (`schema/across.md`): a key, or a whole slot.
//!
//! Thousands of commands may be in flight, so locks on whole slots would meet all the time.

use super::checksum::crc32c;
use super::slot::Slot;

/// The tag of a whole slot. That of a key is below it.
const WHOLE: u16 = u16::MAX;

/// A slot, and the tag of one of its keys. Keys that share a tag only wait for each other without need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockedKey {
    slot: Slot,
    tag: u16,
}

impl LockedKey {
    /// One key of the slot, in any database.
    pub fn of_key(slot: Slot, key: &[u8]) -> Self {
        Self { slot, tag: (crc32c(key) >> 17) as u16 }
    }

    /// All keys of the slot.
    pub const fn whole(slot: Slot) -> Self {
        Self { slot, tag: WHOLE }
    }

    /// Where it is.
    #[inline]
    pub const fn slot(self) -> Slot {
        self.slot
    }

    /// Whether it may have a key in common with one of these, which are sorted.
    pub fn meets(self, others: &[Self]) -> bool {
        let from = others.partition_point(|other| other.slot < self.slot);
        if self.tag == WHOLE {
            return others.get(from).is_some_and(|other| other.slot == self.slot);
        }
        [self, Self::whole(self.slot)].iter().any(|it| others[from..].binary_search(it).is_ok())
    }
}

/// Locked keys, four bytes each.
pub fn bytes_of(keys: &[LockedKey]) -> Vec<u8> {
    keys.iter().flat_map(|it| [it.slot.number(), it.tag]).flat_map(u16::to_le_bytes).collect()
}

/// The reverse of [`bytes_of`]; `None` unless they are sorted.
pub fn locked_keys_of(bytes: &[u8]) -> Option<Vec<LockedKey>> {
    let (keys, []) = bytes.as_chunks() else { return None };
    let key = |&[a, b, c, d]: &[u8; 4]| {
        Some(LockedKey {
            slot: Slot::new(u16::from_le_bytes([a, b]))?,
            tag: u16::from_le_bytes([c, d]),
        })
    };
    keys.iter().map(key).collect::<Option<Vec<_>>>().filter(|keys| keys.is_sorted())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_meets_itself_and_its_whole_slot() {
        let [low, high] = [3, 9].map(|number| Slot::new(number).unwrap());
        let others = [LockedKey::of_key(low, b"a"), LockedKey::whole(high)];
        assert!(
            LockedKey::of_key(low, b"a").meets(&others)
                && !LockedKey::of_key(low, b"b").meets(&others)
        );
        assert!(
            LockedKey::whole(low).meets(&others) && LockedKey::of_key(high, b"b").meets(&others)
        );
        assert!(!LockedKey::whole(Slot::default()).meets(&others));
        assert_eq!(locked_keys_of(&bytes_of(&others)).unwrap(), others);
        assert_eq!(locked_keys_of(&bytes_of(&[others[1], others[0]])), None);
    }
}
