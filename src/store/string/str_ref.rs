//! A read-only view of a string value, whether it is stored in its entry or in shared blocks.

use std::borrow::Cow;
use std::ops::Range;

use sunstar_meter as meter;

use super::long::LongString;

/// A borrowed string value of a key or an internal record.
#[derive(Clone, Copy)]
pub enum StrRef<'a> {
    /// A short string, stored in the entry itself.
    Short(&'a [u8]),
    /// A long string, stored in shared blocks.
    Long(&'a LongString),
}

impl<'a> StrRef<'a> {
    /// Returns whether the string is empty.
    pub const fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the length in bytes.
    #[inline]
    pub const fn len(self) -> usize {
        match self {
            Self::Short(bytes) => bytes.len(),
            Self::Long(string) => string.len(),
        }
    }

    /// Returns the bytes of a short string, or `None` for a long string, which is never a number.
    #[inline]
    pub const fn as_short(self) -> Option<&'a [u8]> {
        if let Self::Short(bytes) = self { Some(bytes) } else { None }
    }

    /// Returns the bytes in `range` as non-empty slices. Charges no CPU cost to the running command.
    #[inline]
    pub fn slices(self, range: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        let (short, long) = match self {
            Self::Short(bytes) => (Some(&bytes[range]).filter(|it| !it.is_empty()), None),
            Self::Long(string) => (None, Some(string.slices(range))),
        };
        short.into_iter().chain(long.into_iter().flatten())
    }

    /// Returns the bytes in `range` contiguously. A long string's bytes are copied block by block.
    #[inline]
    pub fn slice(self, range: Range<usize>) -> Cow<'a, [u8]> {
        if let Self::Short(bytes) = self {
            return bytes[range].into();
        }
        let mut bytes = Vec::with_capacity(range.len());
        for block in self.slices(range) {
            meter::charge_bytes(0, block.len());
            bytes.extend_from_slice(block);
        }
        bytes.into()
    }

    /// Returns the whole string as contiguous bytes.
    #[inline]
    pub fn bytes(self) -> Cow<'a, [u8]> {
        self.slice(0..self.len())
    }

    /// Copies the string into a vector.
    pub fn to_vec(self) -> Vec<u8> {
        self.bytes().into_owned()
    }

    /// Returns the byte at offset `at`, or 0 beyond the end.
    #[inline]
    pub fn byte(self, at: usize) -> u8 {
        match self {
            Self::Short(bytes) => bytes.get(at).copied().unwrap_or(0),
            Self::Long(string) if at >= string.len() => 0,
            Self::Long(string) => string.slices(at..at + 1).next().map_or(0, |block| block[0]),
        }
    }

    /// Returns whether the string contains `bytes` at offset `at`.
    #[inline]
    pub fn matches_at(self, at: usize, mut bytes: &[u8]) -> bool {
        let end = at + bytes.len();
        match self {
            Self::Short(stored) => stored.get(at..end) == Some(bytes),
            Self::Long(string) if end > string.len() => false,
            Self::Long(string) => string.slices(at..end).all(|block| {
                meter::tick(block.len() as u64 / 64);
                bytes.split_off(..block.len()) == Some(block)
            }),
        }
    }

    /// Returns whether the string equals `bytes`.
    #[inline]
    pub fn equals(self, bytes: &[u8]) -> bool {
        self.len() == bytes.len() && self.matches_at(0, bytes)
    }
}

impl Default for StrRef<'_> {
    fn default() -> Self {
        Self::Short(&[])
    }
}
