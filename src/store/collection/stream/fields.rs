//! The fields of an entry, in its two stored forms.
//!
//! A *plain* entry holds them as a call does. A *packed* one, from cluster version 6 on, holds only its values, and says
//! where its names are (`names`). A restore can load any bytes, so all of them read as at least one field.

use std::borrow::Cow;

use sunstar_base::call::push_argument;
use sunstar_meter as meter;

use super::records::{push_number, take_number};

/// Bytes of the length of each name and value in a plain entry.
const LENGTH_BYTES: usize = 4;

/// The names and values of an entry.
#[derive(Clone, Copy, Debug)]
pub struct EntryFields<'a> {
    /// All of a plain entry, or the values of a packed one. The last of those has no length before it.
    bytes: &'a [u8],
    /// Of a packed entry: how many fields it has, and their names.
    names: Option<(usize, &'a [u8])>,
}

impl<'a> EntryFields<'a> {
    /// Bytes that these names and values take in a plain entry, which is what limits go by.
    pub fn plain_size_of<'t>(texts: impl IntoIterator<Item = &'t [u8]>) -> usize {
        texts.into_iter().map(|text| LENGTH_BYTES + text.len()).sum()
    }

    pub(super) const fn plain(bytes: &'a [u8]) -> Self {
        Self { bytes, names: None }
    }

    /// `names` begin with their count.
    pub(super) fn packed(mut names: &'a [u8], values: &'a [u8]) -> Self {
        let count = take_count(&mut names);
        Self { bytes: values, names: Some((count, names)) }
    }

    /// Those of a packed entry whose names stand before its values.
    pub(super) fn with_own_names(bytes: &'a [u8]) -> Self {
        let mut values = bytes;
        (0..take_count(&mut values)).for_each(|_| _ = take_text(&mut values));
        Self::packed(bytes, values)
    }

    /// Whether the entry is packed, so that its names are not part of its [stored size](Self::stored_size).
    pub const fn is_packed(&self) -> bool {
        self.names.is_some()
    }

    /// Bytes that the entry itself holds.
    pub const fn stored_size(&self) -> usize {
        self.bytes.len()
    }

    /// How many fields there are.
    #[inline]
    pub fn count(&self) -> usize {
        self.names.map_or_else(|| self.pairs().count(), |(count, _)| count)
    }

    /// Each name with its value.
    #[inline]
    pub fn pairs(&self) -> impl Iterator<Item = [&'a [u8]; 2]> + use<'a> {
        let Self { mut bytes, mut names } = *self;
        std::iter::from_fn(move || {
            let Some((left, names)) = &mut names else {
                return Some([take_argument(&mut bytes)?, take_argument(&mut bytes)?]);
            };
            *left = left.checked_sub(1)?;
            Some([take_text(names), if *left == 0 { bytes } else { take_text(&mut bytes) }])
        })
    }

    /// As a plain entry holds them.
    pub(crate) fn to_plain(self) -> Cow<'a, [u8]> {
        if self.names.is_none() {
            return self.bytes.into();
        }
        let mut plain = Vec::with_capacity(Self::plain_size_of(self.pairs().flatten()));
        meter::pace(plain.capacity() as u64 / 8);
        self.pairs().flatten().for_each(|text| push_argument(&mut plain, text));
        plain.into()
    }
}

/// Appends the count and the names of `texts`, which are names and values in turn.
pub(super) fn push_names(out: &mut Vec<u8>, texts: &[&[u8]]) {
    push_number(out, texts.len() as u64 / 2);
    texts.iter().step_by(2).for_each(|name| push_text(out, name));
}

/// Appends their values.
pub(super) fn push_values(out: &mut Vec<u8>, texts: &[&[u8]]) {
    let Some((last, others)) = texts.split_last() else { return };
    others.iter().skip(1).step_by(2).for_each(|value| push_text(out, value));
    meter::extend(out, last);
}

pub(super) fn push_text(out: &mut Vec<u8>, text: &[u8]) {
    push_number(out, text.len() as u64);
    meter::extend(out, text);
}

/// It ends where the bytes do, if that is earlier.
#[inline]
pub(super) fn take_text<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let length = usize::try_from(take_number(bytes)).unwrap_or(usize::MAX);
    bytes.split_off(..length.min(bytes.len())).unwrap_or_default()
}

/// Each name takes a byte at least.
fn take_count(names: &mut &[u8]) -> usize {
    usize::try_from(take_number(names)).unwrap_or(usize::MAX).min(names.len()).max(1)
}

#[inline]
fn take_argument<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
    *bytes = rest;
    bytes.split_off(..u32::from_le_bytes(*length) as usize)
}
