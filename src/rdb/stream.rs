//! Reads and writes streams. Each is written in the oldest encoding that can represent it.
//!
//! ```text
//! stream:  (base ID, node)*   length   last ID   [more counters]   groups   [producers]
//! node:    a listpack of   live  deleted  n  field×n  0   entry*
//! entry:   flags  ms − base  sequence − base   (value×n | m (field value)×m)   its number of texts
//! ```

use std::io::BufRead;

use sunstar_base::call::{arguments_of, call_of, push_argument};
use sunstar_base::decimal;
use sunstar_base::limits::VALUE_MAX;

use crate::input::Input;
use crate::output::{ByteSink, push_string};
use crate::packed::{self, Listpack};
use crate::{Collection, Element, Error, StreamId, Type, TypeName, Value, stream_state};

// The flags of a stream entry.
const FLAG_DELETED: u64 = 1;
const FLAG_SAME_FIELDS: u64 = 2;

/// The target size of a written listpack node, and the size limit of a node that is read, which fits any valid entry.
pub(crate) const LISTPACK_TARGET_BYTES: usize = 4 << 10;
const LISTPACK_BYTES_MAX: usize = 4 * VALUE_MAX;

const INVALID_STREAM: Error = Error::Invalid("stream");

/// Reads a stream with type code 15, 19, 21, 26 or 27.
pub(crate) fn read_stream(
    input: &mut Input<impl BufRead>,
    code: u8,
    total_bytes_max: usize,
) -> Result<Value, Error> {
    let mut stream = Collection::new(Type::Stream);
    stream.push(&[0; 16], &[0; 16]);
    let (last_entry_id, string_bytes_max) = (StreamId::ZERO, input.string_bytes_max);
    let mut decoder =
        Decoder { stream, last_entry_id, string_bytes_max, total_bytes_max, is_too_large: false };
    for _ in 0..input.read_len()? {
        let base =
            input.read_string_up_to(16)?.filter(|id| id.len() == 16).ok_or(INVALID_STREAM)?;
        let limit =
            if decoder.is_too_large { 0 } else { input.packed_bytes_max(LISTPACK_BYTES_MAX) };
        match input.read_string_up_to(limit)? {
            Some(node) => {
                let base = StreamId::from_bytes(&base);
                decoder.read_node(base, &node, input.listpack_decoder).ok_or(INVALID_STREAM)?;
            }
            None => decoder.is_too_large = true,
        }
    }
    let (length, last) = (input.read_len()?, StreamId::new(input.read_len()?, input.read_len()?));
    if input.rules.has_consumer_groups() {
        let budget = total_bytes_max.saturating_sub(decoder.stream.memory_bytes());
        match stream_state::read_stream_state(input, code, length, budget)? {
            Some(mut state) => {
                if code == stream_state::STREAM_V1 && input.rules.estimates_entries_read() {
                    let first =
                        decoder.stream.elements().nth(1).map(|[id, _]| StreamId::from_bytes(id));
                    for group in &mut state.groups {
                        group.entries_read =
                            estimate_entries_read(group.last_id, first, last, length);
                    }
                }
                decoder.stream.set_stream_state(state);
            }
            None => decoder.is_too_large = true,
        }
    } else if stream_state::skip_stream_state(input, code)? > 0 {
        return Ok(Value::Unsupported(TypeName("stream with consumer groups".to_owned())));
    }
    let Decoder { mut stream, last_entry_id, is_too_large: false, .. } = decoder else {
        return Ok(Value::TooLarge);
    };
    if last < last_entry_id || length != stream.elements().len() as u64 - 1 {
        return Err(INVALID_STREAM);
    }
    stream.first_value_mut().copy_from_slice(&last.to_bytes());
    Ok(Value::Collection(stream))
}

/// Estimates how many entries a consumer group at `id` has read, which Redis 5 and 6 do not store. Like Redis, it
/// assumes that no entry was ever removed, and returns a count only at the ends of the stream.
fn estimate_entries_read(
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
    last_entry_id: StreamId,
    string_bytes_max: usize,
    total_bytes_max: usize,
    /// Whether the stream has exceeded a size limit, in which case its remaining entries are skipped.
    is_too_large: bool,
}

impl Decoder {
    fn read_node(&mut self, base: StreamId, node: &[u8], listpack: packed::DecodeFn) -> Option<()> {
        let mut flat = Vec::new();
        listpack(node, &mut |text| {
            push_argument(&mut flat, text);
            Some(())
        })?;
        let texts = arguments_of(&flat)?;
        let (rest, [ms, sequence]) = (&mut texts.get(2..)?, base.parts());
        let names = read_count_prefixed_strings(rest, 1)?;
        read_number(rest)?;
        while !rest.is_empty() && !self.is_too_large {
            let (flags, ms) = (read_number(rest)?, ms.wrapping_add(read_number(rest)?));
            let id = StreamId::new(ms, sequence.wrapping_add(read_number(rest)?));
            let fields: Vec<&[u8]> = if flags & FLAG_SAME_FIELDS == 0 {
                read_count_prefixed_strings(rest, 2)?.to_vec()
            } else {
                let values = rest.split_off(..names.len())?;
                names.iter().zip(values).flat_map(|(&name, &value)| [name, value]).collect()
            };
            read_number(rest)?;
            if flags & FLAG_DELETED == 0 {
                self.push_entry(id, &call_of(fields))?;
            }
        }
        // Count each listpack node against the size limit. Otherwise nodes of deleted entries could be decompressed
        // without bound.
        self.total_bytes_max = self.total_bytes_max.saturating_sub(node.len());
        self.is_too_large |= self.total_bytes_max == 0;
        Some(())
    }

    fn push_entry(&mut self, id: StreamId, fields: &[u8]) -> Option<()> {
        self.last_entry_id = (id > self.last_entry_id && !fields.is_empty()).then_some(id)?;
        // Count CPU work for the decoded size too. Only the encoded size was counted so far, and that can be much
        // smaller because entries share their field names.
        sunstar_meter::tick(fields.len() as u64 / 8);
        self.stream.push(&id.to_bytes(), fields);
        self.is_too_large = fields.len() > self.string_bytes_max
            || self.stream.memory_bytes() > self.total_bytes_max;
        Some(())
    }
}

fn read_number(texts: &mut &[&[u8]]) -> Option<u64> {
    decimal::read(texts.split_off_first()?).map(i64::cast_unsigned)
}

/// Reads a count, followed by `each` strings per counted item.
fn read_count_prefixed_strings<'a>(
    texts: &mut &'a [&'a [u8]],
    each: usize,
) -> Option<&'a [&'a [u8]]> {
    let count = usize::try_from(read_number(texts)?).ok()?.checked_mul(each)?;
    texts.split_off(..count)
}

/// Returns whether Redis 8.8 and other versions encode an entry with these fields differently.
pub(crate) fn differs_by_redis_version(fields: &[u8]) -> bool {
    arguments_of(fields).into_iter().flatten().any(packed::differs_by_redis_version)
}

/// Writes stream entries as listpack nodes, as many as [`CollectionSummary::add_elements`](crate::CollectionSummary::add_elements) counted.
pub(crate) fn write_nodes<'a>(
    entries: impl Iterator<Item = Element<'a>>,
    out: &mut impl ByteSink,
    is_for_redis_8_8: bool,
) {
    let mut entries = entries.peekable();
    while entries.peek().is_some() {
        let (mut node, mut size) = (Vec::new(), 0);
        while size < LISTPACK_TARGET_BYTES
            && let Some(Element { name: id, value: fields, .. }) = entries.next()
        {
            size += id.len() + fields.len();
            node.push((StreamId::from_bytes(id), arguments_of(fields).unwrap_or_default()));
        }
        push_string(out, &node[0].0.to_bytes());
        build_listpack_node(&node, is_for_redis_8_8).write(out);
    }
}

fn build_listpack_node<'a>(
    entries: &[(StreamId, Vec<&'a [u8]>)],
    is_for_redis_8_8: bool,
) -> Listpack<'a> {
    let mut node = Listpack::new(is_for_redis_8_8);
    let ([base_ms, base_sequence], names) = (entries[0].0.parts(), entries[0].1.iter().step_by(2));
    node.push_numbers(&[entries.len() as u64, 0, names.len() as u64]);
    node.push_strings(names.clone().copied());
    node.push_numbers(&[0]);
    for (id, fields) in entries {
        let ([ms, sequence], pairs) = (id.parts(), fields.len() as u64 / 2);
        let (ms, sequence) = (ms.wrapping_sub(base_ms), sequence.wrapping_sub(base_sequence));
        if fields.iter().step_by(2).eq(names.clone()) {
            node.push_numbers(&[FLAG_SAME_FIELDS, ms, sequence]);
            node.push_strings(fields.iter().skip(1).step_by(2).copied());
            node.push_numbers(&[3 + pairs]);
        } else {
            node.push_numbers(&[0, ms, sequence, pairs]);
            node.push_strings(fields.iter().copied());
            node.push_numbers(&[4 + 2 * pairs]);
        }
    }
    node
}
