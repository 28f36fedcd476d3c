//! A byte string that is stored inline when it is short.

use std::ops::Deref;

use super::item::Item;

/// Stores up to `N` bytes inline, and longer strings behind the pointer `P`.
#[derive(Clone)]
pub(crate) enum ShortBytes<const N: usize, P> {
    Inline { len: u8, bytes: [u8; N] },
    Allocated(P),
}

impl<const N: usize, P: From<Vec<u8>>> ShortBytes<N, P> {
    #[inline]
    pub(crate) fn from_item_name(item: Item<'_>) -> Self {
        Self::from_item(Item { value: &[], ..item })
    }

    /// Copies an item's concatenated name and value.
    #[inline]
    pub(crate) fn from_item(item: Item<'_>) -> Self {
        match u8::try_from(item.size()) {
            Ok(len) if item.size() <= N => {
                let mut bytes = [0; N];
                item.write(&mut bytes[..item.size()]);
                Self::Inline { len, bytes }
            }
            _ => Self::Allocated(item.concat_name_value().into()),
        }
    }
}

impl<const N: usize, P> Default for ShortBytes<N, P> {
    fn default() -> Self {
        Self::Inline { len: 0, bytes: [0; N] }
    }
}

impl<const N: usize, P: Deref<Target = [u8]>> Deref for ShortBytes<N, P> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Inline { len, bytes } => &bytes[..usize::from(*len)],
            Self::Allocated(bytes) => bytes,
        }
    }
}
