//! Keyspace hit and miss counts, as reported by `INFO`.

/// The hits and misses among the keys that commands wanted to read. A key that is only written does not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LookupCounts {
    /// The number of lookups that found their key.
    pub hits: u32,
    /// The number of lookups that did not find their key.
    pub misses: u32,
}

impl LookupCounts {
    pub(crate) const fn with_hit_or_miss(self, found: bool) -> Self {
        let hits = self.hits.saturating_add(found as u32);
        let misses = self.misses.saturating_add(!found as u32);
        Self { hits, misses }
    }

    /// Packs the hits and misses into one integer, for `Answer::number`.
    pub const fn to_packed_i64(self) -> i64 {
        ((self.misses as u64) << 32 | self.hits as u64).cast_signed()
    }
}
