//! The two encodings of a stream entry's fields.
//!
//! A *plain* entry has length-prefixed names and values. A *packed* one (cluster version 6 on) has only values, and
//! refers to shared names (`field_names`). Restored data may be corrupt, so any bytes decode to at least one field.

use std::borrow::Cow;

use sunstar_base::call::push_argument;
use sunstar_meter as meter;

use super::records::{push_varint, take_varint};

/// The size of the length prefix of each name and value in an unpacked entry.
const LENGTH_BYTES: usize = 4;

/// The names and values of an entry.
#[derive(Clone, Copy, Debug)]
pub struct EntryFields<'a> {
    /// The entry's encoded field names and values. If the names are shared with other entries (packed), this has only
    /// the values, the last one without a length prefix.
    bytes: &'a [u8],
    /// For a packed entry, the field count and the encoded field names.
    names: Option<(usize, &'a [u8])>,
}

impl<'a> EntryFields<'a> {
    /// Returns the size of a stream entry's field names and values when not packed. Size limits apply to this size.
    pub fn unpacked_size_of<'t>(strings: impl IntoIterator<Item = &'t [u8]>) -> usize {
        strings.into_iter().map(|text| LENGTH_BYTES + text.len()).sum()
    }

    pub(super) const fn from_plain(bytes: &'a [u8]) -> Self {
        Self { bytes, names: None }
    }

    /// Creates the fields of a packed entry. `names` starts with the field count.
    pub(super) fn from_packed(mut names: &'a [u8], values: &'a [u8]) -> Self {
        let count = take_field_count(&mut names);
        Self { bytes: values, names: Some((count, names)) }
    }

    /// Parses a packed stream entry that stores its own field names, followed by their values.
    pub(super) fn with_inline_field_names(bytes: &'a [u8]) -> Self {
        let mut values = bytes;
        (0..take_field_count(&mut values)).for_each(|_| _ = take_string(&mut values));
        Self::from_packed(bytes, values)
    }

    /// Whether the entry's field names are shared, and so not counted in its [stored size](Self::stored_size).
    pub const fn is_packed(&self) -> bool {
        self.names.is_some()
    }

    /// Returns the size of the entry's stored data, excluding a packed entry's field names.
    pub const fn stored_size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the number of fields in the entry.
    #[inline]
    pub fn count(&self) -> usize {
        self.names.map_or_else(|| self.pairs().count(), |(count, _)| count)
    }

    /// Iterates over the entry's (field name, value) pairs.
    #[inline]
    pub fn pairs(&self) -> impl Iterator<Item = [&'a [u8]; 2]> + use<'a> {
        let Self { mut bytes, mut names } = *self;
        std::iter::from_fn(move || {
            let Some((left, names)) = &mut names else {
                return Some([
                    take_unpacked_string(&mut bytes)?,
                    take_unpacked_string(&mut bytes)?,
                ]);
            };
            *left = left.checked_sub(1)?;
            Some([take_string(names), if *left == 0 { bytes } else { take_string(&mut bytes) }])
        })
    }

    pub(crate) fn to_unpacked(self) -> Cow<'a, [u8]> {
        if self.names.is_none() {
            return self.bytes.into();
        }
        let mut plain = Vec::with_capacity(Self::unpacked_size_of(self.pairs().flatten()));
        meter::tick(plain.capacity() as u64 / 8);
        self.pairs().flatten().for_each(|text| push_argument(&mut plain, text));
        plain.into()
    }
}

/// Appends the count and the names of `strings`, which are names and values in turn.
pub(super) fn push_names(out: &mut Vec<u8>, strings: &[&[u8]]) {
    push_varint(out, strings.len() as u64 / 2);
    strings.iter().step_by(2).for_each(|name| push_string(out, name));
}

/// Appends the values in `strings`, which alternates names and values.
pub(super) fn push_values(out: &mut Vec<u8>, strings: &[&[u8]]) {
    let Some((last, others)) = strings.split_last() else { return };
    others.iter().skip(1).step_by(2).for_each(|value| push_string(out, value));
    meter::append_with_yields(out, last);
}

pub(super) fn push_string(out: &mut Vec<u8>, text: &[u8]) {
    push_varint(out, text.len() as u64);
    meter::append_with_yields(out, text);
}

/// Reads a length-prefixed string, truncating it if `bytes` ends early.
#[inline]
pub(super) fn take_string<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let length = usize::try_from(take_varint(bytes)).unwrap_or(usize::MAX);
    bytes.split_off(..length.min(bytes.len())).unwrap_or_default()
}

/// Reads the field count, capped at the remaining length because each name takes at least one byte.
fn take_field_count(names: &mut &[u8]) -> usize {
    usize::try_from(take_varint(names)).unwrap_or(usize::MAX).min(names.len()).max(1)
}

#[inline]
fn take_unpacked_string<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
    *bytes = rest;
    bytes.split_off(..u32::from_le_bytes(*length) as usize)
}
