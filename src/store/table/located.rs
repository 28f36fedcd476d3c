//! A key's slot and hash, computed once for all the lookups of a command.

use sunstar_base::Slot;

use super::entry::Name;

/// Where a key is to be looked for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Located {
    /// Whose table has it.
    pub slot: Slot,
    /// The hash of its name.
    pub hash: u64,
}

impl Located {
    /// Where a client's key is.
    #[inline]
    pub fn of_key(key: &[u8]) -> Self {
        Self { slot: Slot::of_key(key), hash: Name::of_key(key).hash() }
    }
}
