//! The items of a tree, and their sort keys.

use std::cmp::Ordering;

/// An item's sort key: its numeric order, then its name.
pub(crate) type Key<'a> = (u64, &'a [u8]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Item<'a> {
    pub(crate) order: u64,
    pub(crate) name: &'a [u8],
    pub(crate) value: &'a [u8],
}

impl<'a> Item<'a> {
    pub(crate) const fn key(&self) -> Key<'a> {
        (self.order, self.name)
    }

    pub(crate) const fn size(&self) -> usize {
        self.name.len() + self.value.len()
    }

    /// Copies the name and value into `out`, which has exactly their size.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call costs as much as the copy")]
    pub(super) fn write(&self, out: &mut [u8]) {
        let (name, value) = out.split_at_mut(self.name.len());
        copy_short(name, self.name);
        copy_short(value, self.value);
    }

    pub(crate) fn concat_name_value(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.size());
        sunstar_meter::append_with_yields(&mut bytes, self.name);
        sunstar_meter::append_with_yields(&mut bytes, self.value);
        bytes
    }
}

/// Like `copy_from_slice`. Most names and values fit two words, which take less time than a call of `memcpy`.
#[inline(always)]
fn copy_short(out: &mut [u8], bytes: &[u8]) {
    fn copy_ends<const N: usize>(out: &mut [u8], bytes: &[u8]) {
        let last = bytes.len() - N;
        out[..N].copy_from_slice(&bytes[..N]);
        out[last..][..N].copy_from_slice(&bytes[last..]);
    }
    match bytes.len() {
        0 => {}
        4..8 => copy_ends::<4>(out, bytes),
        8..=16 => copy_ends::<8>(out, bytes),
        _ => out.copy_from_slice(bytes),
    }
}

/// Compares two names lexicographically. Most are only a few words long, so this is faster than calling `memcmp`.
#[inline(always)]
#[expect(clippy::inline_always, reason = "the step of each search by name")]
pub(super) fn compare_names(one: &[u8], other: &[u8]) -> Ordering {
    let (common, by_length) = (one.len().min(other.len()), one.len().cmp(&other.len()));
    let (one, other) = (&one[..common], &other[..common]);
    let by_bytes = match common {
        0..4 => one.iter().cmp(other),
        16..=64 => {
            // The last 16-byte chunk may overlap bytes that are already known to be equal.
            let part = |name: &[u8], at: usize| {
                u128::from_be_bytes(*name[at..].first_chunk().expect("a part is left"))
            };
            let (mut at, last) = (0, common - 16);
            while at < last && part(one, at) == part(other, at) {
                at += 16;
            }
            part(one, at.min(last)).cmp(&part(other, at.min(last)))
        }
        _ => one.cmp(other),
    };
    by_bytes.then(by_length)
}
