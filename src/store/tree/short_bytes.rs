//! Bytes that are usually few, and then need no allocation.

use std::ops::Deref;
use std::rc::Rc;

/// Up to `N` bytes lie in the value itself. Clones share longer ones.
#[derive(Clone)]
pub(super) enum ShortBytes<const N: usize> {
    Inline { len: u8, bytes: [u8; N] },
    Shared(Rc<[u8]>),
}

impl<const N: usize> From<&[u8]> for ShortBytes<N> {
    fn from(given: &[u8]) -> Self {
        match u8::try_from(given.len()) {
            Ok(len) if given.len() <= N => {
                let mut bytes = [0; N];
                bytes[..given.len()].copy_from_slice(given);
                Self::Inline { len, bytes }
            }
            _ => Self::Shared(given.into()),
        }
    }
}

impl<const N: usize> Default for ShortBytes<N> {
    fn default() -> Self {
        Self::Inline { len: 0, bytes: [0; N] }
    }
}

impl<const N: usize> Deref for ShortBytes<N> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Inline { len, bytes } => &bytes[..usize::from(*len)],
            Self::Shared(bytes) => bytes,
        }
    }
}
