//! A string as commands read it, in whichever form its key holds it.

use std::borrow::Cow;
use std::ops::Range;

use sunstar_meter as meter;

use super::long::LongString;

/// The value of a key or a record that is no collection.
#[derive(Clone, Copy)]
pub enum Text<'a> {
    /// In its entry's own bytes.
    Short(&'a [u8]),
    /// In shared blocks.
    Long(&'a LongString),
}

impl<'a> Text<'a> {
    /// Whether it has no bytes.
    pub const fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Its length in bytes.
    #[inline]
    pub const fn len(self) -> usize {
        match self {
            Self::Short(bytes) => bytes.len(),
            Self::Long(string) => string.len(),
        }
    }

    /// Its bytes unless it is long. No long string is a number.
    #[inline]
    pub const fn short(self) -> Option<&'a [u8]> {
        if let Self::Short(bytes) = self { Some(bytes) } else { None }
    }

    /// The bytes of a range within it, in runs that are not empty. Charges nothing.
    #[inline]
    pub fn blocks(self, range: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        let (short, long) = match self {
            Self::Short(bytes) => (Some(&bytes[range]).filter(|it| !it.is_empty()), None),
            Self::Long(string) => (None, Some(string.blocks(range))),
        };
        short.into_iter().chain(long.into_iter().flatten())
    }

    /// The same in one run. Those of a long string are copied, in slices.
    #[inline]
    pub fn bytes_of(self, range: Range<usize>) -> Cow<'a, [u8]> {
        if let Self::Short(bytes) = self {
            return bytes[range].into();
        }
        let mut bytes = Vec::with_capacity(range.len());
        for block in self.blocks(range) {
            meter::charge_bytes(0, block.len());
            bytes.extend_from_slice(block);
        }
        bytes.into()
    }

    /// All of it in one run.
    #[inline]
    pub fn bytes(self) -> Cow<'a, [u8]> {
        self.bytes_of(0..self.len())
    }

    /// A copy of all its bytes.
    pub fn to_vec(self) -> Vec<u8> {
        self.bytes().into_owned()
    }

    /// One of its bytes; 0 beyond its end.
    #[inline]
    pub fn byte(self, at: usize) -> u8 {
        match self {
            Self::Short(bytes) => bytes.get(at).copied().unwrap_or(0),
            Self::Long(string) if at >= string.len() => 0,
            Self::Long(string) => string.blocks(at..at + 1).next().map_or(0, |run| run[0]),
        }
    }

    /// Whether it has these bytes from `at` on.
    #[inline]
    pub fn has_at(self, at: usize, mut bytes: &[u8]) -> bool {
        let end = at + bytes.len();
        match self {
            Self::Short(held) => held.get(at..end) == Some(bytes),
            Self::Long(string) if end > string.len() => false,
            Self::Long(string) => string.blocks(at..end).all(|block| {
                meter::pace(block.len() as u64 / 64);
                bytes.split_off(..block.len()) == Some(block)
            }),
        }
    }

    /// Whether it is these bytes.
    #[inline]
    pub fn is(self, bytes: &[u8]) -> bool {
        self.len() == bytes.len() && self.has_at(0, bytes)
    }
}

impl Default for Text<'_> {
    fn default() -> Self {
        Self::Short(&[])
    }
}
