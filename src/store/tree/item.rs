//! What a tree holds.

use std::cmp::Ordering;

/// What items are sorted by: order, then name.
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

    /// Copies its name and its value to a `place` of their size. An empty one costs no call.
    #[inline]
    pub(super) fn write(&self, place: &mut [u8]) {
        let (name, value) = place.split_at_mut(self.name.len());
        for (place, bytes) in [(name, self.name), (value, self.value)] {
            if !bytes.is_empty() {
                place.copy_from_slice(bytes);
            }
        }
    }

    /// A copy of its name and its value in one run.
    pub(crate) fn joined(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.size());
        sunstar_meter::extend(&mut bytes, self.name);
        sunstar_meter::extend(&mut bytes, self.value);
        bytes
    }
}

/// Orders two names as slices do. Most names are a few words, which take less time than a call of `memcmp`.
#[inline(always)]
#[expect(clippy::inline_always, reason = "the step of each search by name")]
pub(super) fn compare_names(one: &[u8], other: &[u8]) -> Ordering {
    let (common, by_length) = (one.len().min(other.len()), one.len().cmp(&other.len()));
    let (one, other) = (&one[..common], &other[..common]);
    let by_bytes = match common {
        0..4 => one.iter().cmp(other),
        16..=64 => {
            // The last part overlaps bytes that are known to be equal.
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
