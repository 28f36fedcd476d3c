//! Writes a large collection to an RDB file from its parts, without building it.

use std::io::{self, Write};

use sunstar_rdb::{self as rdb, Outline, StreamState, Writer};

use super::element::{Element, Kind};
use super::parts::PartReader;
use super::value::Collection;
use super::{deadlines, stream};
use crate::tree::Item;

/// The most entries of a stream that are unpacked at a time.
const RUN_ENTRIES: usize = 4_096;

/// Shows its argument all parts of one value in order, at each call.
pub(crate) type Parts<'a> = &'a dyn Fn(&mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()>;

/// `ahead_ms` turns the deadlines of fields into dates. Returns whether it is a [disputed](rdb::Element::is_disputed) stream.
pub(crate) fn write_parts(
    writer: &mut Writer<impl Write>,
    key: &[u8],
    expiry_ms: Option<i64>,
    kind: Kind,
    parts: Parts<'_>,
    ahead_ms: i64,
) -> io::Result<bool> {
    if kind == Kind::Stream {
        return write_stream(writer, key, expiry_ms, parts);
    }
    let mut outline = Outline::new(kind.to_rdb());
    read(kind, parts, &mut |items| {
        outline.add(elements(kind, items, ahead_ms));
        Ok(())
    })?;
    let state = StreamState::default();
    let mut open = writer.begin_collection(key, &outline, &state, expiry_ms);
    read(kind, parts, &mut |items| {
        let mut run = elements(kind, items, ahead_ms);
        if kind != Kind::SortedSet {
            return open.add(run);
        }
        run.try_for_each(|member| {
            let score = Element { name: member.name, value: member.value }.score();
            open.add([rdb::Element { value: &score.to_le_bytes(), ..member }].into_iter())
        })
    })?;
    open.end(&state).map(|()| false)
}

fn write_stream(
    writer: &mut Writer<impl Write>,
    key: &[u8],
    expiry_ms: Option<i64>,
    parts: Parts<'_>,
) -> io::Result<bool> {
    // The header and the records are small beside the entries, which need the names of their fields from them.
    let mut rest = Collection::new(Kind::Stream);
    read(Kind::Stream, parts, &mut |items| {
        let others = items.iter().filter(|it| !stream::is_entry(it.name));
        others.for_each(|&it| rest.enlarge().put(it));
        Ok(())
    })?;
    let (mut outline, mut is_disputed) = (Outline::new(rdb::Type::Stream), false);
    read_entries(&rest, parts, &mut |run| {
        outline.add(run.iter().copied());
        is_disputed |= run.iter().any(rdb::Element::is_disputed);
        Ok(())
    })?;
    outline.set_last(rest.header().last);
    let state = rest.stream_state();
    let mut open = writer.begin_collection(key, &outline, &state, expiry_ms);
    read_entries(&rest, parts, &mut |run| open.add(run.iter().copied()))?;
    open.end(&state).map(|()| is_disputed)
}

fn read(
    kind: Kind,
    parts: Parts<'_>,
    visit: &mut dyn FnMut(&[Item<'_>]) -> io::Result<()>,
) -> io::Result<()> {
    let mut reader = PartReader::new(kind);
    parts(&mut |part| reader.read(part, &mut *visit))
}

/// Shows `visit` a stream's entries in runs. `rest` has its other elements.
fn read_entries(
    rest: &Collection<'_>,
    parts: Parts<'_>,
    visit: &mut dyn FnMut(&[rdb::Element<'_>]) -> io::Result<()>,
) -> io::Result<()> {
    read(Kind::Stream, parts, &mut |items| {
        items.chunks(RUN_ENTRIES).try_for_each(|items| {
            let plain: Vec<_> =
                rest.entries_of(items).map(|it| (it.id.to_bytes(), it.fields.to_plain())).collect();
            let run = plain.iter().map(|(name, value)| rdb::Element { name, value, deadline: 0 });
            visit(&run.collect::<Vec<_>>())
        })
    })
}

/// Scores stay as they are stored.
fn elements<'a>(
    kind: Kind,
    items: &[Item<'a>],
    ahead_ms: i64,
) -> impl Iterator<Item = rdb::Element<'a>> {
    items.iter().map(move |&item| {
        let (Element { name, value }, deadline) =
            if kind == Kind::Hash { deadlines::split(item) } else { (item.into(), 0) };
        rdb::Element { name, value, deadline: rdb::postponed(deadline, ahead_ms) }
    })
}
