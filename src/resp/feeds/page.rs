//! The reply to `FEED READ`, split into its revisions and events, so that one reply can serve different readers.

use sunstar_client::collections::Cursor;
use sunstar_wire::resp::{Protocol, Reader, Token, Writer, elements_of};

pub(super) struct Page<'a> {
    /// The cursor that the read has named.
    start: Cursor,
    pub(super) next: Cursor,
    revisions: Vec<(Cursor, Vec<Event<'a>>)>,
}

struct Event<'a> {
    key: &'a [u8],
    encoded: &'a [u8],
}

impl<'a> Page<'a> {
    pub(super) fn parse(start: Cursor, reply: &'a [u8]) -> Option<Self> {
        let event = |encoded| Some(Event { key: bulk_of(elements_of(encoded)?.get(1)?)?, encoded });
        let (next, revisions) = parse_pair(reply, |revision| parse_pair(revision, event))?;
        Some(Self { start, next, revisions })
    }

    /// Returns the position of the first revision after `cursor`, or `None` if the page does not have that cursor.
    pub(super) fn position_after(&self, cursor: Cursor) -> Option<usize> {
        let cursors = self.revisions.iter().map(|(cursor, _)| *cursor);
        std::iter::once(self.start).chain(cursors).position(|it| it == cursor)
    }

    pub(super) fn revision_count(&self) -> usize {
        self.revisions.len()
    }

    /// Encodes the reply with up to `count` revisions from `position` on. `None` if no event is under `prefix`.
    pub(super) fn select(&self, position: usize, prefix: &[u8], count: usize) -> Option<Vec<u8>> {
        let revisions = self.revisions[position..].iter().filter_map(|(cursor, events)| {
            let events: Vec<_> = events.iter().filter(|it| it.key.starts_with(prefix)).collect();
            (!events.is_empty()).then_some((*cursor, events))
        });
        let revisions: Vec<_> = revisions.take(count).collect();
        let (last, _) = revisions.last()?;
        Some(encode(if revisions.len() == count { *last } else { self.next }, &revisions))
    }
}

/// Encodes a reply without revisions.
pub(crate) fn empty_page(next: Cursor) -> Vec<u8> {
    encode(next, &[])
}

/// Returns the next cursor of a reply, provided that it has no revisions.
pub(super) fn cursor_if_empty(reply: &[u8]) -> Option<Cursor> {
    let mut reader = Reader::new(reply);
    match [reader.token().ok()?, reader.token().ok()?, reader.token().ok()?] {
        [Token::Array(2), Token::Bulk(cursor), Token::Array(0)] => Cursor::parse(cursor),
        _ => None,
    }
}

/// Parses a cursor followed by an array, which is the form of both a reply and a revision.
fn parse_pair<'a, T>(
    encoded: &'a [u8],
    parse_element: impl Fn(&'a [u8]) -> Option<T>,
) -> Option<(Cursor, Vec<T>)> {
    let [cursor, elements] = elements_of(encoded)?[..] else { return None };
    let elements = elements_of(elements)?.into_iter().map(parse_element).collect::<Option<_>>()?;
    Some((Cursor::parse(bulk_of(cursor)?)?, elements))
}

fn bulk_of(encoded: &[u8]) -> Option<&[u8]> {
    if let Ok(Token::Bulk(bytes)) = Reader::new(encoded).token() { Some(bytes) } else { None }
}

fn encode(next: Cursor, revisions: &[(Cursor, Vec<&Event<'_>>)]) -> Vec<u8> {
    let mut reply = Vec::new();
    let mut writer = Writer::new(&mut reply, Protocol::Resp3);
    writer.array(2);
    writer.text(&next.to_string());
    writer.array(revisions.len());
    for (cursor, events) in revisions {
        writer.array(2);
        writer.text(&cursor.to_string());
        writer.array(events.len());
        for event in events {
            writer.encoded(event.encoded);
        }
    }
    reply.shrink_to_fit();
    reply
}
