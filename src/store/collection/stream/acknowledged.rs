//! The entries that were acknowledged lately, and still have their rows in the group's tables.
//!
//! Removing a row rewrites a block in each table, their summaries and a count. So an acknowledgement only adds its ID to
//! this short list, which hides the row from all readers. The rows of a full list go together, and mostly share their blocks.

use sunstar_rdb::StreamId;

use super::group::ConsumerId;

/// IDs in the list, at most.
pub(super) const LISTED_MAX: usize = 32;

/// An ID and its owner.
type Listed = [u8; 24];

/// A group's record of acknowledgements.
#[derive(Clone, Copy, Default)]
pub(super) struct Acknowledged<'a> {
    /// How many rows the table by ID has lost. Wraps.
    pub(super) removed: u64,
    /// Sorted.
    listed: &'a [Listed],
}

impl<'a> Acknowledged<'a> {
    pub(super) fn decode(value: &'a [u8]) -> Self {
        let Some((removed, rest)) = value.split_first_chunk() else { return Self::default() };
        let listed = rest.as_chunks().0;
        let listed = &listed[..listed.len().min(LISTED_MAX)];
        Self { removed: u64::from_be_bytes(*removed), listed }
    }

    /// The record with further IDs, which are not listed yet.
    pub(super) fn encode_with(self, further: &[(StreamId, ConsumerId)]) -> Vec<u8> {
        let count = self.listed.len() + further.len();
        let mut value = Vec::with_capacity(size_of::<u64>() + count * size_of::<Listed>());
        value.extend_from_slice(&self.removed.to_be_bytes());
        value.extend_from_slice(self.listed.as_flattened());
        for (id, owner) in further {
            value.extend_from_slice(&id.to_bytes());
            value.extend_from_slice(&owner.key());
        }
        sort(value[size_of::<u64>()..].as_chunks_mut().0);
        value
    }

    /// A copy of this record with no listed entries.
    pub(super) const fn emptied(self) -> Acknowledged<'static> {
        Acknowledged { removed: self.removed, listed: &[] }
    }

    pub(super) const fn count(self) -> usize {
        self.listed.len()
    }

    #[inline]
    pub(super) fn contains(self, id: StreamId) -> bool {
        self.listed.binary_search_by_key(&id, |it| StreamId::from_bytes(it)).is_ok()
    }

    pub(super) fn ids(self) -> impl Iterator<Item = StreamId> + use<'a> {
        self.listed.iter().map(|it| StreamId::from_bytes(it))
    }

    pub(super) fn count_of(self, owner: ConsumerId) -> u64 {
        self.listed.iter().filter(|it| it.ends_with(&owner.key())).count() as u64
    }
}

/// Sorts by insertion, because only the few new IDs are out of place.
fn sort(listed: &mut [Listed]) {
    for at in 1..listed.len() {
        let next = listed[at];
        if StreamId::from_bytes(&next) <= StreamId::from_bytes(&listed[at - 1]) {
            let place = listed[..at].partition_point(|it| *it <= next);
            listed.copy_within(place..at, place + 1);
            listed[place] = next;
        }
    }
}
