//! A key's slot and hash, computed once for all the lookups of a command.

use sunstar_base::Slot;
use sunstar_base::call::split_argument;

use super::entry::Name;

/// Bounds of the search for a call's key. That of a script follows a dozen other arguments.
const ARGUMENTS_MAX: usize = 16;
const KEY_BYTES_MAX: usize = 128;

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

    /// Where a key of a call for `slot` probably is: the first argument that hashes to the slot. Only good for prefetching.
    pub fn in_call(slot: Slot, call: &[u8]) -> Self {
        let mut arguments = arguments_in(call).skip(1);
        let key = arguments.find(|it| it.len() <= KEY_BYTES_MAX && Slot::of_key(it) == slot);
        Self { slot, hash: key.map_or(0, |key| Name::of_key(key).hash()) }
    }
}

/// The first arguments of a call, as far as they are whole.
pub(crate) fn arguments_in(mut call: &[u8]) -> impl Iterator<Item = &[u8]> {
    let next = move || {
        let argument;
        (argument, call) = split_argument(call)?;
        Some(argument)
    };
    std::iter::from_fn(next).take(ARGUMENTS_MAX)
}
