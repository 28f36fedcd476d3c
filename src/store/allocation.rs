//! Counts of memory, and how the server's allocator rounds sizes. Replicas refuse commands by these counts, so they
//! belong to the cluster version.

use std::ops::{Add, Sub};

use sunstar_base::Rules;

/// A count steps by so much at most when a value grows by one byte.
pub const STEP_MAX: u64 = 64 << 10;

/// The block that holds so many bytes, more than one: allocators have four sizes between two powers of two.
#[inline]
pub(crate) fn allocated(bytes: u64) -> u64 {
    let last = bytes - 1;
    let step = (1 << last.ilog2() >> 2).clamp(16, STEP_MAX);
    (last | (step - 1)) + 1
}

/// An amount of memory by two counts, so that a group can change from one to the other at any entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bytes {
    /// What it takes in this program, about.
    pub actual: u64,
    /// What it took in the programs of cluster versions 4 and 5, whose entries go by that count.
    pub former: u64,
}

impl Bytes {
    /// An amount that is equal by both counts.
    #[inline]
    pub const fn alike(bytes: u64) -> Self {
        Self { actual: bytes, former: bytes }
    }

    /// The count that entries of these rules go by.
    #[inline]
    pub const fn by(self, rules: Rules) -> u64 {
        if rules.counts_compact_storage() { self.actual } else { self.former }
    }
}

// These wrap, because every write does them several times and no count comes near the end of a word.
impl Add for Bytes {
    type Output = Self;

    #[inline]
    fn add(self, other: Self) -> Self {
        let actual = self.actual.wrapping_add(other.actual);
        Self { actual, former: self.former.wrapping_add(other.former) }
    }
}

impl Sub for Bytes {
    type Output = Self;

    #[inline]
    fn sub(self, other: Self) -> Self {
        debug_assert!(self.actual >= other.actual && self.former >= other.former);
        let actual = self.actual.wrapping_sub(other.actual);
        Self { actual, former: self.former.wrapping_sub(other.former) }
    }
}
