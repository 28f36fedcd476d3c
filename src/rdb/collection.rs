//! Hashes, lists, sets and sorted sets, decoded from any of their encodings and written in the plainest.

use std::io::BufRead;
use std::iter;
use std::ops::RangeInclusive;

use sunstar_meter::append_with_yields;

use crate::input::{Input, StringEncoding};
use crate::{
    CollectionSummary, Element, Error, StreamId, StreamState, Value, expiring_hash, packed, payload,
};

/// The type of a collection. The numbers are the codes of the encodings that are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// A list. Its elements have a value but no name.
    List = 1,
    /// A set. Its elements have a name but no value.
    Set = 2,
    /// A hash. Its elements have a name and a value.
    Hash = 4,
    /// A sorted set. An element's value is its score, as a little-endian double.
    SortedSet = 5,
    /// A stream. An element's name is an entry ID, and its value is the entry's fields and values, encoded like command
    /// arguments. The first element is not an entry: its name is the ID 0, and its value is the stream's last ID.
    Stream = 15,
}

/// A decoded collection. One that was read from a file may be empty, or have duplicate names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collection {
    kind: Type,
    /// The lengths of each element's name and value, which are concatenated in `bytes`.
    lengths: Vec<[usize; 2]>,
    bytes: Vec<u8>,
    /// The expiry times of a hash's fields in milliseconds, up to the last field that has one; 0 for none.
    field_expiries: Vec<u64>,
    /// A stream's counters and consumer groups, unless they are empty.
    stream_state: Option<Box<StreamState>>,
}

/// The maximum size of one listpack or other packed encoding, unless the limit on elements is higher.
pub(crate) const PACKED_BYTES_MAX: usize = 16 << 20;

/// The sizes of a packed collection that may stay undecoded. A shorter one may be empty, which `RESTORE` refuses. A longer one
/// may take over 256 KiB when it is decoded.
const UNDECODED_BYTES: RangeInclusive<usize> = 12..=16 << 10;

/// What precedes a packed node of a list.
const PACKED_CONTAINER: u8 = 2;

/// A collection of so many elements and bytes is read without growing.
const SMALL_ELEMENTS: usize = 16;
const SMALL_BYTES: usize = 256;

impl Collection {
    /// Creates an empty collection.
    pub const fn new(kind: Type) -> Self {
        Self {
            kind,
            lengths: Vec::new(),
            bytes: Vec::new(),
            field_expiries: Vec::new(),
            stream_state: None,
        }
    }

    /// Returns the collection's type.
    pub const fn kind(&self) -> Type {
        self.kind
    }

    /// Returns the bytes of memory that the collection takes.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.bytes.len()
            + size_of_val(self.lengths.as_slice())
            + size_of_val(self.field_expiries.as_slice())
            + self.stream_state.as_deref().map_or(0, StreamState::memory_bytes)
    }

    /// Returns the bytes of all names and values.
    pub const fn data_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Appends an element.
    #[inline]
    pub fn push(&mut self, name: &[u8], value: &[u8]) {
        append_with_yields(&mut self.bytes, name);
        self.push_value(name.len(), value);
    }

    /// Completes the element whose name ends the bytes.
    #[inline]
    fn push_value(&mut self, name_len: usize, value: &[u8]) {
        self.lengths.push([name_len, value.len()]);
        append_with_yields(&mut self.bytes, value);
    }

    /// Appends a field that expires at `deadline`, in milliseconds since the Unix epoch, unless that is 0.
    pub fn push_field_with_expiry(&mut self, name: &[u8], value: &[u8], deadline: u64) {
        if deadline != 0 {
            self.field_expiries.resize(self.lengths.len(), 0);
            self.field_expiries.push(deadline);
        }
        self.push(name, value);
    }

    /// Returns each element's expiry time, or 0 if it has none.
    pub fn field_expiries(&self) -> impl Iterator<Item = u64> {
        self.field_expiries.iter().copied().chain(iter::repeat(0)).take(self.lengths.len())
    }

    /// Whether any hash field has an expiry time.
    pub const fn has_field_ttls(&self) -> bool {
        !self.field_expiries.is_empty()
    }

    /// Adds `by_ms` to all field expiry times, clamped to the range that Redis accepts.
    pub fn shift_expiries(&mut self, by_ms: i64) {
        for deadline in &mut self.field_expiries {
            *deadline = expiring_hash::shifted_expiry(*deadline, by_ms);
        }
    }

    /// Each element's name and value.
    pub fn elements(&self) -> impl ExactSizeIterator<Item = [&[u8]; 2]> {
        let mut rest = &self.bytes[..];
        let lengths = self.lengths.iter();
        lengths.map(move |sizes| sizes.map(|size| rest.split_off(..size).unwrap_or_default()))
    }

    /// A stream's counters and groups.
    pub fn stream_state(&self) -> &StreamState {
        self.stream_state.as_deref().unwrap_or(const { &StreamState::EMPTY })
    }

    /// Sets a stream's counters and consumer groups.
    pub fn set_stream_state(&mut self, state: StreamState) {
        self.stream_state = (state != StreamState::EMPTY).then(|| Box::new(state));
    }

    /// Returns the elements with their expiry times; for a stream, only its entries.
    pub(crate) fn elements_with_expiries(&self) -> impl Iterator<Item = Element<'_>> {
        let all = self.elements().zip(self.field_expiries());
        let written = all.skip(usize::from(self.kind == Type::Stream));
        written.map(|([name, value], deadline)| Element { name, value, deadline })
    }

    pub(crate) fn summary(&self) -> CollectionSummary {
        let mut outline = CollectionSummary::new(self.kind);
        outline.add_elements(self.elements_with_expiries());
        if let (Type::Stream, Some([_, last])) = (self.kind, self.elements().next()) {
            outline.set_last_id(StreamId::from_bytes(last));
        }
        outline
    }

    /// Decodes the score from the value of a sorted set's element.
    pub fn score(value: &[u8]) -> f64 {
        value.try_into().map_or(f64::NAN, f64::from_le_bytes)
    }

    pub(crate) fn first_value_mut(&mut self) -> &mut [u8] {
        let [name, value] = self.lengths[0];
        &mut self.bytes[name..name + value]
    }
}

/// Returns the collection type for an RDB type code, or `None` if this module does not decode it.
pub(crate) const fn collection_type(code: u8) -> Option<Type> {
    Some(match code {
        1 | 10 | 14 | 18 => Type::List,
        2 | 11 | 20 => Type::Set,
        4 | 9 | 13 | 16 => Type::Hash,
        3 | 5 | 12 | 17 => Type::SortedSet,
        _ => return None,
    })
}

/// Reads a collection with the type code `code`. Returns `Value::TooLarge` if it exceeds `total_bytes_max` bytes.
pub(crate) fn read_collection(
    input: &mut Input<impl BufRead>,
    code: u8,
    kind: Type,
    total_bytes_max: usize,
) -> Result<Value, Error> {
    let mut builder = CollectionBuilder {
        collection: Some(Collection::new(kind)),
        open_name_len: None,
        string_bytes_max: input.string_bytes_max,
        total_bytes_max,
    };
    let string = &mut Vec::new();
    let count = if matches!(code, 1..=5 | 14 | 18) { input.read_len()? } else { 1 };
    for _ in 0..count {
        // With each decoder: how a value begins that has only this one packed string.
        let (unpack, head): (packed::DecodeFn, &[u8]) = match code {
            9 => (packed::decode_zipmap, &[code]),
            10 | 12 | 13 => (packed::decode_ziplist, &[code]),
            11 => (packed::decode_intset, &[code]),
            14 => (packed::decode_ziplist, &[code, 1]),
            16 | 17 | 20 => (input.listpack_decoder, &[code]),
            18 if input.read_len()? == PACKED_CONTAINER.into() => {
                (input.listpack_decoder, &[code, 1, PACKED_CONTAINER])
            }
            _ => (packed::decode_unpacked, &[]),
        };
        let encoding = input.read_encoding()?;
        if input.keeps_packed
            && count == 1
            && !head.is_empty()
            && let Some(body) =
                input.copy_stored(head, encoding, UNDECODED_BYTES, payload::FOOTER_BYTES)?
        {
            return Ok(Value::Dump(payload::append_footer(body, payload::VERSION)));
        }
        builder.read(input, encoding, unpack, string)?;
        match code {
            3 => builder.push(&input.read_score_text()?).ok_or(INVALID_COLLECTION)?,
            4 => {
                let encoding = input.read_encoding()?;
                builder.read(input, encoding, packed::decode_unpacked, string)?;
            }
            5 => builder
                .push_score(f64::from_le_bytes(input.read_array()?))
                .ok_or(INVALID_COLLECTION)?,
            _ => {}
        }
    }
    match builder {
        CollectionBuilder { collection: None, .. } => Ok(Value::TooLarge),
        CollectionBuilder { collection: Some(collection), open_name_len: None, .. } => {
            Ok(Value::Collection(collection))
        }
        _ => Err(INVALID_COLLECTION),
    }
}

const INVALID_COLLECTION: Error = Error::Invalid("collection");

/// Builds a collection from a flat sequence of names and values.
struct CollectionBuilder {
    /// The collection so far; `None` once it is too large, after which the rest is skipped.
    collection: Option<Collection>,
    /// The length of the name at the end of the collection's bytes, if that still waits for its value or score.
    open_name_len: Option<usize>,
    string_bytes_max: usize,
    total_bytes_max: usize,
}

impl CollectionBuilder {
    fn read(
        &mut self,
        input: &mut Input<impl BufRead>,
        encoding: StringEncoding,
        unpack: packed::DecodeFn,
        string: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let Some(collection) = &mut self.collection else { return input.skip_body(encoding) };
        if !input.read_body_into(encoding, input.packed_bytes_max(PACKED_BYTES_MAX), string)? {
            self.collection = None;
            return Ok(());
        }
        if collection.lengths.capacity() == 0 {
            collection.lengths.reserve(SMALL_ELEMENTS);
            collection.bytes.reserve(string.len().clamp(SMALL_BYTES, *UNDECODED_BYTES.end()));
        }
        unpack(string, &mut |text| self.push(text)).ok_or(INVALID_COLLECTION)
    }

    #[inline]
    fn push(&mut self, text: &[u8]) -> Option<()> {
        let Some(collection) = &mut self.collection else { return Some(()) };
        let whole_bytes = collection.memory_bytes() - self.open_name_len.unwrap_or(0);
        if text.len() > self.string_bytes_max || whole_bytes > self.total_bytes_max {
            self.collection = None;
            return Some(());
        }
        match (collection.kind, self.open_name_len) {
            (Type::List, _) => collection.push(&[], text),
            (Type::Set, _) => collection.push(text, &[]),
            (_, None) => {
                append_with_yields(&mut collection.bytes, text);
                self.open_name_len = Some(text.len());
            }
            (Type::Hash | Type::Stream, Some(_)) => {
                collection.push_value(self.open_name_len.take()?, text);
            }
            (Type::SortedSet, Some(_)) => {
                self.push_score(str::from_utf8(text).ok()?.parse().ok()?)?;
            }
        }
        Some(())
    }

    #[inline]
    fn push_score(&mut self, score: f64) -> Option<()> {
        if let Some(collection) = &mut self.collection {
            collection.push_value(self.open_name_len.take()?, &score.to_le_bytes());
        }
        (!score.is_nan()).then_some(())
    }
}
