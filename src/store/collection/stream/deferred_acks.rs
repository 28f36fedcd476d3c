//! Recently acknowledged stream entries whose rows are still in the consumer group's pending tables.
//!
//! Removing a row rewrites a block in each table, their summaries and a count. So an acknowledgement only adds its ID
//! to this short list, which hides the row from all readers. The rows of a full list are removed together, and mostly
//! share their blocks.

use sunstar_rdb::StreamId;

use super::group::ConsumerId;

/// The most acknowledged entry IDs that are buffered before they are removed from the pending tables in one batch.
pub(super) const DEFERRED_ACKS_MAX: usize = 32;

/// An encoded entry ID, followed by the ID of the consumer that owned the entry.
type EncodedAck = [u8; 24];

/// A consumer group's recent acknowledgements, whose pending rows are not yet removed.
#[derive(Clone, Copy, Default)]
pub(super) struct DeferredAcks<'a> {
    /// The total number of rows ever removed from the consumer group's table of pending entries. Wraps on overflow.
    pub(super) removed_row_count: u64,
    /// The acknowledged entries, sorted by ID.
    acks: &'a [EncodedAck],
}

impl<'a> DeferredAcks<'a> {
    pub(super) fn decode(value: &'a [u8]) -> Self {
        let Some((removed, rest)) = value.split_first_chunk() else { return Self::default() };
        let acks = rest.as_chunks().0;
        let acks = &acks[..acks.len().min(DEFERRED_ACKS_MAX)];
        Self { removed_row_count: u64::from_be_bytes(*removed), acks }
    }

    /// Encodes this record with the additional IDs in `new_acks`, which must not be listed yet.
    pub(super) fn encode_with_added_ids(self, new_acks: &[(StreamId, ConsumerId)]) -> Vec<u8> {
        let count = self.acks.len() + new_acks.len();
        let mut value = Vec::with_capacity(size_of::<u64>() + count * size_of::<EncodedAck>());
        value.extend_from_slice(&self.removed_row_count.to_be_bytes());
        value.extend_from_slice(self.acks.as_flattened());
        for (id, owner) in new_acks {
            value.extend_from_slice(&id.to_bytes());
            value.extend_from_slice(&owner.key());
        }
        sort_acks(value[size_of::<u64>()..].as_chunks_mut().0);
        value
    }

    pub(super) const fn without_acks(self) -> DeferredAcks<'static> {
        DeferredAcks { removed_row_count: self.removed_row_count, acks: &[] }
    }

    pub(super) const fn count(self) -> usize {
        self.acks.len()
    }

    #[inline]
    pub(super) fn contains(self, id: StreamId) -> bool {
        self.acks.binary_search_by_key(&id, |it| StreamId::from_bytes(it)).is_ok()
    }

    pub(super) fn acked_entry_ids(self) -> impl Iterator<Item = StreamId> + use<'a> {
        self.acks.iter().map(|it| StreamId::from_bytes(it))
    }

    pub(super) fn count_for_consumer(self, owner: ConsumerId) -> u64 {
        self.acks.iter().filter(|it| it.ends_with(&owner.key())).count() as u64
    }
}

/// Sorts by insertion, because only the few new IDs are out of place.
fn sort_acks(listed: &mut [EncodedAck]) {
    for at in 1..listed.len() {
        let next = listed[at];
        if StreamId::from_bytes(&next) <= StreamId::from_bytes(&listed[at - 1]) {
            let index = listed[..at].partition_point(|it| *it <= next);
            listed.copy_within(index..at, index + 1);
            listed[index] = next;
        }
    }
}
