//! Writes a collection in chunks of elements, so that it need not fit in memory.
//!
//! Every encoding begins with a count, and the choice of encoding depends on the elements. So there are two passes over
//! the chunks: first by [`CollectionSummary::add_elements`], and then by the writer.

use crate::output::{ByteSink, push_length, push_length_u64, push_string};
use crate::{StreamId, StreamState, Type, expiring_hash, stream, stream_state};

/// A collection's element. [`Type`] describes what its name and value hold.
#[derive(Clone, Copy, Debug)]
pub struct Element<'a> {
    /// The hash field, set member or stream entry ID.
    pub name: &'a [u8],
    /// The element's value, or its score in a sorted set.
    pub value: &'a [u8],
    /// When a field expires, in milliseconds since the Unix epoch; 0 for never.
    pub deadline: u64,
}

/// The summary of a collection that the writer needs before it writes the first element.
#[derive(Clone, Debug)]
pub struct CollectionSummary {
    kind: Type,
    len: usize,
    /// The earliest deadline among a hash's fields.
    min_expiry: Option<u64>,
    /// For a stream: the number of listpack nodes, the ID of the first entry, and the last ID.
    listpack_count: usize,
    first_id: StreamId,
    last_id: StreamId,
}

impl Element<'_> {
    /// Returns whether Redis 8.8 and other versions need different encodings of this stream entry.
    pub fn differs_by_redis_version(&self) -> bool {
        stream::differs_by_redis_version(self.value)
    }
}

impl CollectionSummary {
    /// Creates the summary of an empty collection.
    pub const fn new(kind: Type) -> Self {
        let (first_id, last_id) = (StreamId::ZERO, StreamId::ZERO);
        Self { kind, len: 0, min_expiry: None, listpack_count: 0, first_id, last_id }
    }

    /// Records the next chunk of elements. For a stream, the chunks must contain only entries.
    pub fn add_elements<'a>(&mut self, run: impl Iterator<Item = Element<'a>>) {
        let mut node_bytes = stream::LISTPACK_TARGET_BYTES;
        for Element { name, value, deadline } in run {
            if deadline != 0 {
                self.min_expiry = Some(self.min_expiry.map_or(deadline, |it| it.min(deadline)));
            }
            if self.kind == Type::Stream {
                if self.len == 0 {
                    self.first_id = StreamId::from_bytes(name);
                }
                if node_bytes >= stream::LISTPACK_TARGET_BYTES {
                    (self.listpack_count, node_bytes) = (self.listpack_count + 1, 0);
                }
                node_bytes += name.len() + value.len();
            }
            self.len += 1;
        }
    }

    /// Sets a stream's last ID.
    pub const fn set_last_id(&mut self, last: StreamId) {
        self.last_id = last;
    }

    pub(crate) const fn kind(&self) -> Type {
        self.kind
    }

    /// Returns the type code of the oldest encoding that can represent the collection.
    pub(crate) fn type_code(&self, state: &StreamState) -> u8 {
        match self.kind {
            Type::Stream => state.type_code(),
            _ if self.min_expiry.is_some() => expiring_hash::REDIS_HASH_TYPE,
            kind => kind as u8,
        }
    }

    pub(crate) fn write_start(&self, code: u8, out: &mut impl ByteSink) {
        if let (expiring_hash::REDIS_HASH_TYPE, Some(earliest)) = (code, self.min_expiry) {
            out.put(&earliest.to_le_bytes());
        }
        push_length(out, if self.kind == Type::Stream { self.listpack_count } else { self.len });
    }

    pub(crate) fn write_chunk<'a>(
        &self,
        code: u8,
        run: impl Iterator<Item = Element<'a>>,
        out: &mut impl ByteSink,
        is_for_redis_8_8: bool,
    ) {
        let run =
            run.inspect(|it| sunstar_meter::tick(4 + (it.name.len() + it.value.len()) as u64 / 8));
        if self.kind == Type::Stream {
            return stream::write_nodes(run, out, is_for_redis_8_8);
        }
        for element @ Element { name, value, .. } in run {
            if let Some(earliest) = self.min_expiry {
                expiring_hash::write_field(element, code, earliest, out);
                continue;
            }
            push_string(out, if self.kind == Type::List { value } else { name });
            match self.kind {
                Type::Hash => push_string(out, value),
                Type::SortedSet => out.put(value),
                _ => {}
            }
        }
    }

    pub(crate) fn write_end(&self, code: u8, state: &StreamState, out: &mut impl ByteSink) {
        if self.kind == Type::Stream {
            let (length, [ms, sequence]) = (self.len as u64, self.last_id.parts());
            for number in [length, ms, sequence] {
                push_length_u64(out, number);
            }
            stream_state::write_stream_state(state, code, length, self.first_id, out);
        }
    }
}
