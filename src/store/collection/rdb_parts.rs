//! Streams a collection from its transfer encoding to an RDB file, without building it in memory.

use std::io::{self, Write};

use sunstar_rdb::{self as rdb, CollectionSummary, CollectionWriter, StreamState, Writer};

use super::element::{Element, Kind};
use super::parts::CollectionPartDecoder;
use super::value::Collection;
use super::{deadlines, int_set, packed, score, stream};
use crate::tree::Item;

/// The most entries of a stream that are unpacked at a time.
const BATCH_ENTRIES_MAX: usize = 4_096;

/// A repeatable source that passes all encoded parts of one value to a callback, in order.
pub(crate) type ForEachValuePartFn<'a> =
    &'a dyn Fn(&mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()>;

/// Writes a collection to an RDB file. `ahead_ms` converts field expiries to Unix time. Returns whether it is a stream
/// whose encoding depends on the Redis version (see [`rdb::Element::differs_by_redis_version`]).
pub(crate) fn write_collection(
    writer: &mut Writer<impl Write>,
    key: &[u8],
    expiry_ms: Option<i64>,
    kind: Kind,
    parts: ForEachValuePartFn<'_>,
    ahead_ms: i64,
) -> io::Result<bool> {
    if kind == Kind::Stream {
        return write_stream(writer, key, expiry_ms, parts);
    }
    let mut summary = CollectionSummary::new(kind.to_rdb());
    read_items(kind, parts, &mut |items| {
        summary.add_elements(rdb_elements(kind, items, ahead_ms));
        Ok(())
    })?;
    let state = StreamState::default();
    let mut open = writer.begin_collection(key, &summary, &state, expiry_ms);
    read_items(kind, parts, &mut |items| {
        write_elements(&mut open, kind, rdb_elements(kind, items, ahead_ms))
    })?;
    open.end(&state).map(|()| false)
}

/// Writes a small collection, as it is stored, to an RDB file.
pub(crate) fn write_packed(
    writer: &mut Writer<impl Write>,
    key: &[u8],
    expiry_ms: Option<i64>,
    kind: Kind,
    value: &[u8],
) -> io::Result<()> {
    let decompressed = int_set::is_compressed(value).then(|| int_set::decompress(value));
    let elements = packed::elements(kind, decompressed.as_deref().unwrap_or(value))
        .map(|Element { name, value }| rdb::Element { name, value, deadline: 0 });
    let (mut summary, state) = (CollectionSummary::new(kind.to_rdb()), StreamState::default());
    summary.add_elements(elements.clone());
    let mut open = writer.begin_collection(key, &summary, &state, expiry_ms);
    write_elements(&mut open, kind, elements)?;
    open.end(&state)
}

/// Writes elements whose scores have their internal encoding.
fn write_elements<'a>(
    open: &mut CollectionWriter<'_, impl Write>,
    kind: Kind,
    mut elements: impl Iterator<Item = rdb::Element<'a>>,
) -> io::Result<()> {
    if kind != Kind::SortedSet {
        return open.write_elements(elements);
    }
    elements.try_for_each(|member| {
        let value = &score::decode(member.value).to_le_bytes();
        open.write_elements([rdb::Element { value, ..member }].into_iter())
    })
}

fn write_stream(
    writer: &mut Writer<impl Write>,
    key: &[u8],
    expiry_ms: Option<i64>,
    parts: ForEachValuePartFn<'_>,
) -> io::Result<bool> {
    // Load the stream's small header and metadata first: they hold the field names needed to decode entries.
    let mut rest = Collection::new(Kind::Stream);
    read_items(Kind::Stream, parts, &mut |items| {
        let others = items.iter().filter(|it| !stream::is_entry(it.name));
        others.for_each(|&it| rest.convert_to_large().put(it));
        Ok(())
    })?;
    let (mut summary, mut is_disputed) = (CollectionSummary::new(rdb::Type::Stream), false);
    read_entries(&rest, parts, &mut |batch| {
        summary.add_elements(batch.iter().copied());
        is_disputed |= batch.iter().any(rdb::Element::differs_by_redis_version);
        Ok(())
    })?;
    summary.set_last_id(rest.stream_header().last_id);
    let state = rest.stream_state();
    let mut open = writer.begin_collection(key, &summary, &state, expiry_ms);
    read_entries(&rest, parts, &mut |batch| open.write_elements(batch.iter().copied()))?;
    open.end(&state).map(|()| is_disputed)
}

fn read_items(
    kind: Kind,
    parts: ForEachValuePartFn<'_>,
    visit: &mut dyn FnMut(&[Item<'_>]) -> io::Result<()>,
) -> io::Result<()> {
    let mut reader = CollectionPartDecoder::new(kind);
    parts(&mut |part| reader.read(part, &mut *visit))
}

/// Passes a stream's entries to `visit` in batches. `rest` holds the stream's header and metadata records.
fn read_entries(
    rest: &Collection<'_>,
    parts: ForEachValuePartFn<'_>,
    visit: &mut dyn FnMut(&[rdb::Element<'_>]) -> io::Result<()>,
) -> io::Result<()> {
    read_items(Kind::Stream, parts, &mut |items| {
        items.chunks(BATCH_ENTRIES_MAX).try_for_each(|items| {
            let entries = rest.decode_entries(items);
            let plain: Vec<_> =
                entries.map(|it| (it.id.to_bytes(), it.fields.to_unpacked())).collect();
            let batch = plain.iter().map(|(name, value)| rdb::Element { name, value, deadline: 0 });
            visit(&batch.collect::<Vec<_>>())
        })
    })
}

/// Converts tree items to RDB elements. Scores keep their internal encoding.
fn rdb_elements<'a>(
    kind: Kind,
    items: &[Item<'a>],
    ahead_ms: i64,
) -> impl Iterator<Item = rdb::Element<'a>> {
    items.iter().map(move |&item| {
        let (Element { name, value }, deadline) = match kind {
            Kind::Hash => deadlines::split_deadline(item),
            _ => (item.into(), 0),
        };
        rdb::Element { name, value, deadline: rdb::shifted_expiry(deadline, ahead_ms) }
    })
}
