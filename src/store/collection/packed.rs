//! A small collection: one run of bytes, searched from its beginning. Format: `schema/collections.md`.

use std::borrow::Cow;
use std::ops::Range;

use super::element::{Element, Kind};

pub(super) const HEADER_BYTES: usize = 2;
pub(super) const EMPTY_COLLECTION: &[u8] = &[0; HEADER_BYTES];

// The packed encoding's size limits are Redis' defaults, so that small collections order elements as in Redis.
pub(super) const ELEMENTS_MAX: usize = 512;
pub(super) const SET_MEMBERS_MAX: usize = 128;
pub(super) const STRING_BYTES_MAX: usize = 64;
pub(super) const LIST_BYTES_MAX: usize = 8 << 10;

/// An iterator over packed elements. It stops at the first malformed one.
#[derive(Clone)]
pub(super) struct PackedIter<'a> {
    pub(super) kind: Kind,
    pub(super) rest: &'a [u8],
}

impl<'a> Iterator for PackedIter<'a> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        let Self { kind, rest } = self;
        let name = if *kind == Kind::List { &[] } else { take_string(rest)? };
        let value = if *kind == Kind::Set { &[] } else { take_string(rest)? };
        Some(Element { name, value })
    }
}

#[inline]
pub(super) fn element_count(bytes: &[u8]) -> usize {
    u16::from_le_bytes([bytes[0], bytes[1]]).into()
}

#[inline]
pub(super) fn elements(kind: Kind, bytes: &[u8]) -> PackedIter<'_> {
    PackedIter { kind, rest: &bytes[HEADER_BYTES..] }
}

/// Replaces the elements in a range of positions.
pub(super) fn replace_elements(
    kind: Kind,
    bytes: &mut Cow<'_, [u8]>,
    ranks: Range<usize>,
    new: Option<Element<'_>>,
) {
    // The CPU cost charged here also covers the searches that precede a splice.
    sunstar_meter::charge_bytes(20 + 3 * element_count(bytes) as u64, bytes.len());
    let count = element_count(bytes) - ranks.len() + usize::from(new.is_some());
    let mut iter = elements(kind, bytes);
    let [start, end] = [ranks.start, ranks.len()].map(|skipped| {
        iter.by_ref().take(skipped).for_each(drop);
        bytes.len() - iter.rest.len()
    });
    let added = new.map_or(0, |it| it.name.len() + it.value.len() + 4);
    let mut spliced = Vec::with_capacity(bytes.len() + added);
    spliced.extend_from_slice(&bytes[..start]);
    if let Some(element) = new {
        push_element(kind, element, &mut spliced);
    }
    spliced.extend_from_slice(&bytes[end..]);
    let count = u16::try_from(count).expect("at most ELEMENTS_MAX");
    spliced[..HEADER_BYTES].copy_from_slice(&count.to_le_bytes());
    *bytes = Cow::Owned(spliced);
}

#[inline]
pub(super) fn push_element(kind: Kind, element: Element<'_>, out: &mut Vec<u8>) {
    if kind != Kind::List {
        push_string(element.name, out);
    }
    if kind != Kind::Set {
        push_string(element.value, out);
    }
}

/// The marker byte that announces a three-byte length.
const LONG_LENGTH_TAG: u8 = 255;

#[inline]
fn push_string(string: &[u8], out: &mut Vec<u8>) {
    match u8::try_from(string.len()) {
        Ok(length) if length < LONG_LENGTH_TAG => out.push(length),
        _ => {
            out.push(LONG_LENGTH_TAG);
            out.extend_from_slice(&string.len().to_le_bytes()[..3]);
        }
    }
    out.extend_from_slice(string);
}

#[inline]
fn take_string<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = match **bytes {
        [LONG_LENGTH_TAG, a, b, c, ref rest @ ..] => {
            (u32::from_le_bytes([a, b, c, 0]) as usize, rest)
        }
        [length, ref rest @ ..] => (length.into(), rest),
        [] => return None,
    };
    let (string, rest) = rest.split_at_checked(length)?;
    *bytes = rest;
    Some(string)
}
