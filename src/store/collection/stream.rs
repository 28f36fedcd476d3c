//! A stream: a large collection whose elements are named by their IDs, and hold their fields as a call does.
//!
//! No entry has the ID `0-0`. That element is the header, so the header is hashed, copied and moved like any other, and
//! a stream without entries keeps its key.

use std::ops::Range;

use sunstar_base::call::arguments_of;
use sunstar_rdb::StreamId;

use super::element::{Element, Kind};
use super::large;
use super::value::Collection;

/// What a stream knows of entries that may be gone.
#[derive(Clone, Copy, Debug)]
pub struct Header {
    /// New entries have higher IDs.
    pub last: StreamId,
    /// The highest ID that `XDEL` has removed.
    pub deleted: StreamId,
}

impl Element<'_> {
    /// The ID of a stream's entry.
    pub fn id(&self) -> StreamId {
        StreamId::from_bytes(self.name)
    }
}

impl Collection<'_> {
    /// A stream's header; zeros if it has none yet.
    pub fn header(&self) -> Header {
        let bytes = self.get(&StreamId::ZERO.to_bytes()).unwrap_or(&[0; 32]);
        Header { last: StreamId::from_bytes(bytes), deleted: StreamId::from_bytes(&bytes[16..]) }
    }

    /// Adds or replaces a stream's header.
    pub fn set_header(&mut self, Header { last, deleted }: Header) {
        self.put(&StreamId::ZERO.to_bytes(), [last.to_bytes(), deleted.to_bytes()].as_flattened());
    }

    /// The ranks of all entries.
    pub fn entries(&self) -> Range<usize> {
        self.rank_above(StreamId::ZERO)..self.len()
    }

    /// The rank of the first entry with this ID or a higher one.
    pub fn rank_from(&self, id: StreamId) -> usize {
        self.rank_of(large::key_of(Kind::Stream, &id.max(StreamId(1)).to_bytes()))
    }

    /// The rank of the first entry with a higher ID.
    pub fn rank_above(&self, id: StreamId) -> usize {
        id.0.checked_add(1).map_or(self.len(), |next| self.rank_from(StreamId(next)))
    }
}

/// Whether an element from outside is a header or an entry.
pub(super) fn is_valid(element: Element<'_>) -> bool {
    element.name.len() == 16
        && match element.id() {
            StreamId::ZERO => element.value.len() == 32,
            _ => arguments_of(element.value).is_some_and(|texts| texts.len() % 2 == 0),
        }
}
