//! Memory accounting, including the allocator's size rounding. Replicas reject commands based on these estimates, so
//! changing them requires a new cluster version.

use std::ops::{Add, Sub};

use sunstar_base::ReplayRules;

/// The largest increase in a memory estimate when a value grows by one byte.
pub const ONE_BYTE_GROWTH_MAX: u64 = 64 << 10;

/// Rounds `bytes` (at least 2) up to the allocator's size class. There are four classes per power of two.
#[inline]
pub(crate) fn allocated_size(bytes: u64) -> u64 {
    let last = bytes - 1;
    let step = (1 << last.ilog2() >> 2).clamp(16, ONE_BYTE_GROWTH_MAX);
    (last | (step - 1)) + 1
}

/// A memory estimate by both the current and the legacy formula, so a group can switch formulas at any log entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryCost {
    /// The approximate memory use in this release, in bytes.
    pub bytes: u64,
    /// The memory use under cluster versions 4 and 5, which is needed to apply their log entries.
    pub legacy_bytes: u64,
}

impl MemoryCost {
    /// Returns a memory cost of `bytes` in every cluster version, although older ones use a different formula.
    #[inline]
    pub const fn same_in_all_versions(bytes: u64) -> Self {
        Self { bytes, legacy_bytes: bytes }
    }

    /// Returns the memory cost in bytes by the current or the legacy formula, whichever the cluster version uses.
    #[inline]
    pub const fn bytes_for(self, rules: ReplayRules) -> u64 {
        if rules.counts_compact_storage() { self.bytes } else { self.legacy_bytes }
    }
}

// Addition and subtraction skip overflow checks: they run several times per write, and never approach `u64::MAX`.
impl Add for MemoryCost {
    type Output = Self;

    #[inline]
    fn add(self, other: Self) -> Self {
        let bytes = self.bytes.wrapping_add(other.bytes);
        Self { bytes, legacy_bytes: self.legacy_bytes.wrapping_add(other.legacy_bytes) }
    }
}

impl Sub for MemoryCost {
    type Output = Self;

    #[inline]
    fn sub(self, other: Self) -> Self {
        debug_assert!(self.bytes >= other.bytes && self.legacy_bytes >= other.legacy_bytes);
        let bytes = self.bytes.wrapping_sub(other.bytes);
        Self { bytes, legacy_bytes: self.legacy_bytes.wrapping_sub(other.legacy_bytes) }
    }
}
