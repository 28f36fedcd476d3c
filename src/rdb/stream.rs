//! Streams, written in the oldest encoding that holds all of them.
//!
//! ```text
//! stream:  (base ID, node)*   length   last ID   [more counters]   groups   [producers]
//! node:    a listpack of   live  deleted  n  field×n  0   entry*
//! entry:   flags  ms − base  sequence − base   (value×n | m (field value)×m)   its number of texts
//! ```

use std::io::Read;

use sunstar_base::call::{arguments_of, call_of, push_argument};
use sunstar_base::decimal;
use sunstar_base::limits::VALUE_MAX;

use crate::input::Input;
use crate::output::{Output, push_string};
use crate::packed::{self, Listpack};
use crate::{Collection, Element, Error, Kind, StreamId, Type, Value, groups};

// An entry's flags.
const DELETED: u64 = 1;
const SAME_FIELDS: u64 = 2;

/// A node that is written ends after so many bytes. One that is read has room for any entry that fits a value.
pub(crate) const NODE_BYTES: usize = 4 << 10;
const NODE_BYTES_MAX: usize = 4 * VALUE_MAX;

const INVALID: Error = Error::Invalid("stream");

/// Reads the encoding of code 15, 19, 21, 26 or 27.
pub(crate) fn read(
    input: &mut Input<impl Read>,
    code: u8,
    size_max: usize,
) -> Result<Value, Error> {
    let mut stream = Collection::new(Type::Stream);
    stream.push(&[0; 16], &[0; 16]);
    let (top, text_max) = (StreamId::ZERO, input.text_max);
    let mut decoder = Decoder { stream, top, text_max, size_max, is_too_large: false };
    for _ in 0..input.length()? {
        let base = input.string_within(16)?.filter(|id| id.len() == 16).ok_or(INVALID)?;
        let limit = if decoder.is_too_large { 0 } else { input.packed_max(NODE_BYTES_MAX) };
        match input.string_within(limit)? {
            Some(node) => {
                decoder.node(StreamId::from_bytes(&base), &node, input.listpack).ok_or(INVALID)?;
            }
            None => decoder.is_too_large = true,
        }
    }
    let (length, last) = (input.length()?, StreamId::new(input.length()?, input.length()?));
    if input.rules.has_consumer_groups() {
        let room = size_max.saturating_sub(decoder.stream.size());
        match groups::read(input, code, length, room)? {
            Some(mut state) => {
                if code == groups::PLAIN && input.rules.estimates_entries_read() {
                    let first =
                        decoder.stream.elements().nth(1).map(|[id, _]| StreamId::from_bytes(id));
                    for group in &mut state.groups {
                        group.entries_read = entries_up_to(group.last, first, last, length);
                    }
                }
                decoder.stream.set_stream_state(state);
            }
            None => decoder.is_too_large = true,
        }
    } else if groups::skip_all(input, code)? > 0 {
        return Ok(Value::Unsupported(Kind("stream with consumer groups".to_owned())));
    }
    let Decoder { mut stream, top, is_too_large: false, .. } = decoder else {
        return Ok(Value::TooLarge);
    };
    if last < top || length != stream.elements().len() as u64 - 1 {
        return Err(INVALID);
    }
    stream.first_value_mut().copy_from_slice(&last.to_bytes());
    Ok(Value::Collection(stream))
}

/// How many entries a group has read that stands at `id`, for the encoding of Redis 5 and 6, which does not say. Like Redis,
/// it assumes that no entry was ever removed, and knows the count only at the ends of the stream.
fn entries_up_to(
    id: StreamId,
    first: Option<StreamId>,
    last: StreamId,
    length: u64,
) -> Option<u64> {
    match first {
        None => Some(0),
        Some(_) if id == last => Some(length),
        Some(first) => (id <= first).then_some((id == first).into()),
    }
}

struct Decoder {
    stream: Collection,
    /// The ID of the last entry in `stream`.
    top: StreamId,
    text_max: usize,
    size_max: usize,
    /// Once it is, the rest is skipped.
    is_too_large: bool,
}

impl Decoder {
    fn node(&mut self, base: StreamId, node: &[u8], listpack: packed::Unpack) -> Option<()> {
        let mut flat = Vec::new();
        listpack(node, &mut |text| {
            push_argument(&mut flat, text);
            Some(())
        })?;
        let texts = arguments_of(&flat)?;
        let (rest, [ms, sequence]) = (&mut texts.get(2..)?, base.parts());
        let names = counted(rest, 1)?;
        number(rest)?;
        while !rest.is_empty() && !self.is_too_large {
            let (flags, ms) = (number(rest)?, ms.wrapping_add(number(rest)?));
            let id = StreamId::new(ms, sequence.wrapping_add(number(rest)?));
            let fields: Vec<&[u8]> = if flags & SAME_FIELDS == 0 {
                counted(rest, 2)?.to_vec()
            } else {
                let values = rest.split_off(..names.len())?;
                names.iter().zip(values).flat_map(|(&name, &value)| [name, value]).collect()
            };
            number(rest)?;
            if flags & DELETED == 0 {
                self.entry(id, &call_of(fields))?;
            }
        }
        // Nodes of deleted entries add nothing, and must not be expanded without end.
        self.size_max = self.size_max.saturating_sub(node.len());
        self.is_too_large |= self.size_max == 0;
        Some(())
    }

    fn entry(&mut self, id: StreamId, fields: &[u8]) -> Option<()> {
        self.top = (id > self.top && !fields.is_empty()).then_some(id)?;
        // Only the bytes of the payload are charged, and there entries share their names.
        sunstar_meter::pace(fields.len() as u64 / 8);
        self.stream.push(&id.to_bytes(), fields);
        self.is_too_large = fields.len() > self.text_max || self.stream.size() > self.size_max;
        Some(())
    }
}

fn number(texts: &mut &[&[u8]]) -> Option<u64> {
    decimal::read(texts.split_off_first()?).map(i64::cast_unsigned)
}

/// A count, and `each` texts for each.
fn counted<'a>(texts: &mut &'a [&'a [u8]], each: usize) -> Option<&'a [&'a [u8]]> {
    let count = usize::try_from(number(texts)?).ok()?.checked_mul(each)?;
    texts.split_off(..count)
}

/// Whether Redis 8.8 and other versions differ on an entry with these fields.
pub(crate) fn is_disputed(fields: &[u8]) -> bool {
    arguments_of(fields).into_iter().flatten().any(packed::is_disputed)
}

/// Writes as many nodes as [`Outline::add`](crate::Outline::add) has counted for these entries.
pub(crate) fn write_nodes<'a>(
    entries: impl Iterator<Item = Element<'a>>,
    out: &mut impl Output,
    is_for_redis_8_8: bool,
) {
    let mut entries = entries.peekable();
    while entries.peek().is_some() {
        let (mut node, mut size) = (Vec::new(), 0);
        while size < NODE_BYTES
            && let Some(Element { name: id, value: fields, .. }) = entries.next()
        {
            size += id.len() + fields.len();
            node.push((StreamId::from_bytes(id), arguments_of(fields).unwrap_or_default()));
        }
        push_string(out, &node[0].0.to_bytes());
        node_of(&node, is_for_redis_8_8).write(out);
    }
}

fn node_of<'a>(entries: &[(StreamId, Vec<&'a [u8]>)], is_for_redis_8_8: bool) -> Listpack<'a> {
    let mut node = Listpack::new(is_for_redis_8_8);
    let ([base_ms, base_sequence], names) = (entries[0].0.parts(), entries[0].1.iter().step_by(2));
    node.numbers(&[entries.len() as u64, 0, names.len() as u64]);
    node.strings(names.clone().copied());
    node.numbers(&[0]);
    for (id, fields) in entries {
        let ([ms, sequence], pairs) = (id.parts(), fields.len() as u64 / 2);
        let (ms, sequence) = (ms.wrapping_sub(base_ms), sequence.wrapping_sub(base_sequence));
        if fields.iter().step_by(2).eq(names.clone()) {
            node.numbers(&[SAME_FIELDS, ms, sequence]);
            node.strings(fields.iter().skip(1).step_by(2).copied());
            node.numbers(&[3 + pairs]);
        } else {
            node.numbers(&[0, ms, sequence, pairs]);
            node.strings(fields.iter().copied());
            node.numbers(&[4 + 2 * pairs]);
        }
    }
    node
}
