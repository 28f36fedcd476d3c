//! Writing a collection in runs of elements, so that none needs to be in memory as a whole.
//!
//! Every encoding begins with a count, and the encoding itself depends on the elements. So the runs are seen twice: first
//! by [`Outline::add`], and then by the writer.

use crate::output::{Output, push_length, push_number, push_string};
use crate::{StreamId, StreamState, Type, fields, groups, stream};

/// An element, as [`Type`] describes it.
#[derive(Clone, Copy, Debug)]
pub struct Element<'a> {
    /// The field, the member or the ID.
    pub name: &'a [u8],
    /// The value or the score.
    pub value: &'a [u8],
    /// When a field expires, in milliseconds since the Unix epoch; 0 for never.
    pub deadline: u64,
}

/// What must be known of a collection before its first element is written.
#[derive(Clone, Debug)]
pub struct Outline {
    kind: Type,
    len: usize,
    /// The earliest deadline among a hash's fields.
    earliest: Option<u64>,
    /// The nodes that a stream's entries fill, the ID of its first entry, and its last ID.
    nodes: usize,
    first: StreamId,
    last: StreamId,
}

impl Element<'_> {
    /// Whether Redis 8.8 and other versions need different encodings of this entry of a stream.
    pub fn is_disputed(&self) -> bool {
        stream::is_disputed(self.value)
    }
}

impl Outline {
    /// That of a collection without elements.
    pub const fn new(kind: Type) -> Self {
        Self { kind, len: 0, earliest: None, nodes: 0, first: StreamId::ZERO, last: StreamId::ZERO }
    }

    /// Takes note of the next run. The runs of a stream have only its entries.
    pub fn add<'a>(&mut self, run: impl Iterator<Item = Element<'a>>) {
        let mut node_bytes = stream::NODE_BYTES;
        for Element { name, value, deadline } in run {
            if deadline != 0 {
                self.earliest = Some(self.earliest.map_or(deadline, |it| it.min(deadline)));
            }
            if self.kind == Type::Stream {
                if self.len == 0 {
                    self.first = StreamId::from_bytes(name);
                }
                if node_bytes >= stream::NODE_BYTES {
                    (self.nodes, node_bytes) = (self.nodes + 1, 0);
                }
                node_bytes += name.len() + value.len();
            }
            self.len += 1;
        }
    }

    /// Sets a stream's last ID.
    pub const fn set_last(&mut self, last: StreamId) {
        self.last = last;
    }

    pub(crate) const fn kind(&self) -> Type {
        self.kind
    }

    /// The code of the oldest encoding that holds all of it.
    pub(crate) fn code(&self, state: &StreamState) -> u8 {
        match self.kind {
            Type::Stream => state.code(),
            _ if self.earliest.is_some() => fields::OF_REDIS,
            kind => kind as u8,
        }
    }

    pub(crate) fn write_start(&self, code: u8, out: &mut impl Output) {
        if let (fields::OF_REDIS, Some(earliest)) = (code, self.earliest) {
            out.put(&earliest.to_le_bytes());
        }
        push_length(out, if self.kind == Type::Stream { self.nodes } else { self.len });
    }

    pub(crate) fn write_run<'a>(
        &self,
        code: u8,
        run: impl Iterator<Item = Element<'a>>,
        out: &mut impl Output,
        is_for_redis_8_8: bool,
    ) {
        let run =
            run.inspect(|it| sunstar_meter::pace(4 + (it.name.len() + it.value.len()) as u64 / 8));
        if self.kind == Type::Stream {
            return stream::write_nodes(run, out, is_for_redis_8_8);
        }
        for element @ Element { name, value, .. } in run {
            if let Some(earliest) = self.earliest {
                fields::write(element, code, earliest, out);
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

    pub(crate) fn write_end(&self, code: u8, state: &StreamState, out: &mut impl Output) {
        if self.kind == Type::Stream {
            let (length, [ms, sequence]) = (self.len as u64, self.last.parts());
            for number in [length, ms, sequence] {
                push_number(out, number);
            }
            groups::write(state, code, length, self.first, out);
        }
    }
}
