//! Chooses which of a host name's addresses to connect to.
//!
//! A name may resolve to several addresses, of which only one has a listener (`localhost` is `::1` and `127.0.0.1`).
//! Each caller takes the first address without a recent failure, and records new failures. So every address is tried in
//! turn, even if callers share names.

use std::collections::BTreeSet;

/// The set of addresses to which connecting recently failed.
#[derive(Clone, Debug)]
pub struct Unreachable<A> {
    failed_addresses: BTreeSet<A>,
}

/// The number of failed addresses at which the set is cleared, so that stale ones do not accumulate.
const FAILED_ADDRESSES_MAX: usize = 1_024;

impl<A> Default for Unreachable<A> {
    fn default() -> Self {
        Self { failed_addresses: BTreeSet::new() }
    }
}

impl<A: Copy + Ord> Unreachable<A> {
    /// Returns the address to try next among a name's resolved addresses; `None` if `all` is empty.
    pub fn choose(&mut self, all: &[A]) -> Option<A> {
        if let Some(address) = all.iter().find(|address| !self.failed_addresses.contains(address)) {
            return Some(*address);
        }
        // Every address has failed, so start over with the first.
        for address in all {
            self.failed_addresses.remove(address);
        }
        all.first().copied()
    }

    /// Records that connecting to `address` failed.
    pub fn note(&mut self, address: A) {
        if self.failed_addresses.len() >= FAILED_ADDRESSES_MAX {
            self.failed_addresses.clear();
        }
        self.failed_addresses.insert(address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_tried_in_turn_until_one_works() {
        let mut unreachable = Unreachable::default();
        assert_eq!(unreachable.choose(&[]), None::<u8>);
        assert_eq!(unreachable.choose(&[6, 4]), Some(6));
        // Record the same failed address twice, as two concurrent connection attempts would.
        unreachable.note(6);
        unreachable.note(6);
        assert_eq!(unreachable.choose(&[6, 4]), Some(4));
        assert_eq!(unreachable.choose(&[6, 4]), Some(4), "it works");
        unreachable.note(4);
        assert_eq!(unreachable.choose(&[6, 4]), Some(6), "who listens where may have changed");
        assert_eq!(unreachable.choose(&[6, 4]), Some(6));
    }

    #[test]
    fn set_of_failed_addresses_is_bounded() {
        let mut unreachable = Unreachable::default();
        (0..10 * FAILED_ADDRESSES_MAX).for_each(|address| unreachable.note(address));
        assert!(unreachable.failed_addresses.len() <= FAILED_ADDRESSES_MAX);
    }
}
