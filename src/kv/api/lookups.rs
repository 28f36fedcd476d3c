//! How many keys Redis' commands looked for and found, as `INFO` tells it.

/// The hits and misses among the keys that commands wanted to read. A key that is only written does not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lookups {
    /// Keys that existed.
    pub hits: u32,
    /// Keys that did not exist.
    pub misses: u32,
}

impl Lookups {
    /// These counts with one more hit or miss.
    pub(crate) const fn and(self, found: bool) -> Self {
        let Self { hits, misses } = self;
        Self {
            hits: hits.saturating_add(found as u32),
            misses: misses.saturating_add(!found as u32),
        }
    }

    /// Both counts, packed as the number of a call's answer.
    pub const fn number(self) -> i64 {
        ((self.misses as u64) << 32 | self.hits as u64).cast_signed()
    }
}
