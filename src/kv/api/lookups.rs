//! How many keys Redis' commands looked for and found, as `INFO` tells it.

/// Keys that commands wanted to read. One that is only written to does not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lookups {
    /// Keys that were there.
    pub hits: u32,
    /// Keys that were not.
    pub misses: u32,
}

impl Lookups {
    /// With another one.
    pub(crate) const fn and(self, found: bool) -> Self {
        let Self { hits, misses } = self;
        if found {
            Self { hits: hits.saturating_add(1), misses }
        } else {
            Self { hits, misses: misses.saturating_add(1) }
        }
    }

    /// As the number of a call's answer.
    pub const fn number(self) -> i64 {
        ((self.misses as u64) << 32 | self.hits as u64).cast_signed()
    }
}
