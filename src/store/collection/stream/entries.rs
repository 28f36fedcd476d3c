//! A stream's entries, which are named by their IDs and hold their fields as a call does.
//!
//! No entry has the ID `0-0`. That element is the header, so a stream without entries keeps its key.

use std::ops::Range;

use sunstar_base::call::arguments_of;
use sunstar_base::limits::VALUE_MAX;
use sunstar_rdb::StreamId;

use super::records;
use crate::collection::element::{Element, Kind};
use crate::collection::large;
use crate::collection::value::{Collection, Storage};

const ID_BYTES: usize = 16;

/// Bytes of a header without its count, which is left out while it is zero, and with it.
const SHORT_HEADER: usize = 2 * ID_BYTES;
const LONG_HEADER: usize = SHORT_HEADER + 8;

/// What a stream knows of entries that may be gone.
#[derive(Clone, Copy, Debug, Default)]
pub struct Header {
    /// New entries have higher IDs.
    pub last: StreamId,
    /// The highest ID that `XDEL` has removed.
    pub deleted: StreamId,
    /// How many entries were deleted or trimmed. Before cluster version 5 none is counted.
    pub removed: u64,
}

impl Element<'_> {
    /// The ID of a stream's entry.
    #[inline]
    pub fn id(&self) -> StreamId {
        StreamId::from_bytes(self.name)
    }
}

impl Collection<'_> {
    /// A stream's header; zeros if it has none yet.
    pub fn header(&self) -> Header {
        self.get(&StreamId::ZERO.to_bytes()).map_or_else(Header::default, |bytes| Header {
            last: StreamId::from_bytes(bytes),
            deleted: StreamId::from_bytes(&bytes[ID_BYTES..]),
            removed: bytes[SHORT_HEADER..].try_into().map_or(0, u64::from_le_bytes),
        })
    }

    /// Adds or replaces a stream's header.
    pub fn set_header(&mut self, Header { last, deleted, removed }: Header) {
        let mut bytes = [0; LONG_HEADER];
        bytes[..SHORT_HEADER].copy_from_slice([last.to_bytes(), deleted.to_bytes()].as_flattened());
        bytes[SHORT_HEADER..].copy_from_slice(&removed.to_le_bytes());
        let length = if removed == 0 { SHORT_HEADER } else { LONG_HEADER };
        self.put(&StreamId::ZERO.to_bytes(), &bytes[..length]);
    }

    /// The fields of the entry with this ID.
    pub fn entry(&self, id: StreamId) -> Option<&[u8]> {
        self.get(&id.to_bytes()).filter(|_| id != StreamId::ZERO)
    }

    /// Removes the entry with this ID; returns whether it was there. The header is left to the caller.
    pub fn remove_entry(&mut self, id: StreamId) -> bool {
        id != StreamId::ZERO && self.remove(&id.to_bytes())
    }

    /// The ranks of all entries.
    pub fn entries(&self) -> Range<usize> {
        self.entries_above(StreamId::ZERO)
    }

    /// The ranks of the entries with higher IDs.
    pub fn entries_above(&self, id: StreamId) -> Range<usize> {
        self.rank_above(id)..self.end_of_entries()
    }

    /// The rank of the first entry with this ID or a higher one.
    pub fn rank_from(&self, id: StreamId) -> usize {
        self.rank_of(large::key_of(Kind::Stream, &id.max(StreamId(1)).to_bytes()))
    }

    /// The rank of the first entry with a higher ID.
    pub fn rank_above(&self, id: StreamId) -> usize {
        match id.0.checked_add(1) {
            Some(next) => self.rank_from(StreamId(next)),
            None => self.end_of_entries(),
        }
    }

    /// It is not charged, because it was the collection's length before there were groups.
    fn end_of_entries(&self) -> usize {
        let Storage::Large(large) = &self.storage else { return 0 };
        large.items.rank(large::key_of(Kind::Stream, records::GROUPS.prefix()))
    }
}

/// Whether an element from outside is a header, an entry or a record.
pub(crate) fn is_valid(element: Element<'_>) -> bool {
    match element.id() {
        _ if element.name.len() != ID_BYTES => {
            records::is_name(element.name) && element.value.len() <= VALUE_MAX
        }
        StreamId::ZERO => matches!(element.value.len(), SHORT_HEADER | LONG_HEADER),
        _ => arguments_of(element.value).is_some_and(|texts| texts.len() % 2 == 0),
    }
}

/// Whether only a cluster version with consumer groups knows such an element.
pub(crate) fn is_of_groups(element: Element<'_>) -> bool {
    records::is_name(element.name)
        || element.id() == StreamId::ZERO && element.value.len() == LONG_HEADER
}
