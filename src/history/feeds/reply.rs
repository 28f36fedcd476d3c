//! Decodes the replies of `FEED LIST` and `FEED READ`. Each function returns `None` for a malformed one.

use super::observation::{Change, Content, Cursor, Event, Keys, Revision};

/// The result of a feed client's request, whichever library has carried it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FeedReply {
    /// A string, or an integer in decimal.
    Text(String),
    /// The null reply.
    Null,
    /// Replies in order.
    Array(Vec<Self>),
    /// An error that no fault explains.
    Error(String),
    /// A fault kept the request from running.
    Refused,
    /// The request may have run, or may still run.
    Unknown,
}

impl FeedReply {
    pub(super) fn to_listing(&self) -> Option<(Cursor, Keys)> {
        let (cursor, keys) = self.to_cursor_and_list(|entry| match entry.elements()? {
            [Self::Text(key), kind, value] => Some((key.clone(), content_of(kind, value)?)),
            _ => None,
        })?;
        keys.is_sorted_by(|one, next| one.0 < next.0).then(|| (cursor, keys.into_iter().collect()))
    }

    pub(super) fn to_page(&self) -> Option<(Cursor, Vec<Revision>)> {
        self.to_cursor_and_list(|revision| {
            let (cursor, events) = revision.to_cursor_and_list(Self::to_event)?;
            (!events.is_empty()).then_some(Revision { cursor, events })
        })
    }

    fn to_cursor_and_list<T>(&self, decode: fn(&Self) -> Option<T>) -> Option<(Cursor, Vec<T>)> {
        let [Self::Text(text), Self::Array(list)] = self.elements()? else { return None };
        let cursor = Cursor { number: text.split_once('-')?.0.parse().ok()?, text: text.clone() };
        Some((cursor, list.iter().map(decode).collect::<Option<_>>()?))
    }

    fn to_event(&self) -> Option<Event> {
        let [Self::Text(name), Self::Text(key), kind, value] = self.elements()? else {
            return None;
        };
        let change = match (name.as_str(), value) {
            ("set", _) => Change::Set(content_of(kind, value)?),
            ("del", Self::Null) => Change::Deleted,
            ("expired", Self::Null) => Change::Expired,
            _ => return None,
        };
        Some(Event { key: key.clone(), change })
    }

    fn elements(&self) -> Option<&[Self]> {
        if let Self::Array(elements) = self { Some(elements) } else { None }
    }
}

fn content_of(kind: &FeedReply, value: &FeedReply) -> Option<Content> {
    let FeedReply::Text(kind) = kind else { return None };
    match (kind.as_str(), value) {
        ("string", FeedReply::Text(value)) => Some(Content::String(value.clone())),
        ("hash", FeedReply::Null) => Some(Content::Hash),
        _ => None,
    }
}
