//! A key's slot and hash, computed once for all the lookups of a command.

use sunstar_base::Slot;
use sunstar_base::call::split_argument;

use super::entry::Name;

/// Limits of the search for a call's key. A script's key comes after about a dozen other arguments.
const KEY_SEARCH_ARGS_MAX: usize = 16;
const GUESSED_KEY_BYTES_MAX: usize = 128;

/// A key's precomputed slot and hash.
#[derive(Clone, Copy, Debug, Default)]
pub struct Location {
    /// The slot whose table contains the key.
    pub slot: Slot,
    /// The hash of the key's name.
    pub hash: u64,
}

impl Location {
    /// Computes the slot and hash of a user key.
    #[inline]
    pub fn of_key(key: &[u8]) -> Self {
        Self { slot: Slot::of_key(key), hash: Name::of_user_key(key).hash() }
    }

    /// Guesses a call's key as the first argument that hashes to `slot`. Only suitable for prefetching.
    pub fn guess_key_from_args(slot: Slot, call: &[u8]) -> Self {
        let mut arguments = leading_arguments(call).skip(1);
        let key =
            arguments.find(|it| it.len() <= GUESSED_KEY_BYTES_MAX && Slot::of_key(it) == slot);
        Self { slot, hash: key.map_or(0, |key| Name::of_user_key(key).hash()) }
    }
}

/// Returns up to `KEY_SEARCH_ARGS_MAX` leading arguments of a call, stopping at a truncated one.
pub(crate) fn leading_arguments(mut call: &[u8]) -> impl Iterator<Item = &[u8]> {
    let next = move || {
        let argument;
        (argument, call) = split_argument(call)?;
        Some(argument)
    };
    std::iter::from_fn(next).take(KEY_SEARCH_ARGS_MAX)
}
