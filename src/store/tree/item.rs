//! What a tree holds.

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
