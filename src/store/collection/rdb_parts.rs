//! Writes a large collection to an RDB file from its parts, without building it.

use std::io::{self, Write};

use sunstar_rdb::{self as rdb, Outline, StreamId, Writer};

use super::deadlines;
use super::element::{Element, Kind};
use super::parts::PartReader;
use super::value::Collection;
use crate::tree::Item;

/// Shows its argument all parts of one value in order, at each call.
pub(crate) type Parts<'a> = &'a dyn Fn(&mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()>;

/// `ahead_ms` turns the deadlines of fields into dates. Returns whether it is a [disputed](rdb::Element::is_disputed) stream.
pub(crate) fn write_parts(
    writer: &mut Writer<impl Write>,
    (key, expiry_ms): (&[u8], Option<i64>),
    (kind, parts): (Kind, Parts<'_>),
    ahead_ms: i64,
) -> io::Result<bool> {
    let (mut outline, mut is_disputed) = (Outline::new(kind.to_rdb()), false);
    // A stream's header and groups are small beside its entries, and the file has them in another order.
    let (mut rest, mut reader) = (Collection::new(Kind::Stream), PartReader::new(kind));
    parts(&mut |part| {
        reader.read(part, |items| {
            outline.add(elements(kind, items, ahead_ms));
            if kind == Kind::Stream {
                is_disputed |= elements(kind, items, ahead_ms).any(|it| it.is_disputed());
                items.iter().filter(|it| !is_entry(it)).for_each(|&it| rest.enlarge().put(it));
            }
            Ok(())
        })
    })?;
    outline.set_last(rest.header().last);
    let state = rest.stream_state();
    drop(rest);
    let mut open = writer.begin_collection(key, (&outline, &state), expiry_ms);
    reader = PartReader::new(kind);
    parts(&mut |part| {
        reader.read(part, |items| {
            let mut run = elements(kind, items, ahead_ms);
            if kind != Kind::SortedSet {
                return open.add(run);
            }
            run.try_for_each(|member| {
                let score = Element { name: member.name, value: member.value }.score();
                open.add([rdb::Element { value: &score.to_le_bytes(), ..member }].into_iter())
            })
        })
    })?;
    open.end(&state).map(|()| is_disputed)
}

/// Scores stay as they are stored.
fn elements<'a>(
    kind: Kind,
    items: &[Item<'a>],
    ahead_ms: i64,
) -> impl Iterator<Item = rdb::Element<'a>> {
    items.iter().filter(move |it| kind != Kind::Stream || is_entry(it)).map(move |&item| {
        let (Element { name, value }, deadline) =
            if kind == Kind::Hash { deadlines::split(item) } else { (item.into(), 0) };
        rdb::Element { name, value, deadline: rdb::postponed(deadline, ahead_ms) }
    })
}

/// Whether an item of a stream is neither its header nor a record of a group.
fn is_entry(item: &Item<'_>) -> bool {
    let header = StreamId::ZERO.to_bytes();
    item.name.len() == header.len() && item.name != header
}
