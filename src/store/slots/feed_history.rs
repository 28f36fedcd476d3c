//! The format of a feed's history (`schema/feeds.md`): a list of revisions, of which the oldest is only a cursor.

use std::fmt;

use sunstar_base::call::{call_of, push_argument, split_argument};

use crate::collection::{Collection, Kind};
use crate::string::StrRef;
use crate::table::Entry;

/// The longest string that comes along with its event.
const EVENT_VALUE_BYTES_MAX: usize = 64 << 10;

/// The most bytes that trimming frees beyond the need, so that not every revision trims.
const TRIM_AHEAD_BYTES_MAX: usize = 16 << 10;

const CURSOR_BYTES: usize = 16;

/// A position in a feed. The hash tells apart histories that have reached the same number, as after a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeedCursor {
    pub(super) number: u64,
    pub(super) hash: u64,
}

/// The events of one call.
#[derive(Clone, Copy)]
pub struct FeedRevision<'a> {
    /// The position after this revision.
    pub cursor: FeedCursor,
    encoded_events: &'a [u8],
}

/// What a call has done to one key.
#[derive(Clone, Copy)]
pub struct FeedEvent<'a> {
    /// `set`, `del`, `expired` or `evicted`.
    pub word: &'a [u8],
    /// The whole key.
    pub key: &'a [u8],
    /// The key's type afterwards, as `TYPE` reports it.
    pub type_name: &'a [u8],
    /// The key's value afterwards, if it is a string that is short enough.
    pub value: Option<&'a [u8]>,
}

/// The revisions that a feed keeps.
pub struct FeedHistory<'a> {
    /// The feed's `MAXBYTES`.
    pub bytes_max: usize,
    /// Never empty.
    pub(super) list: Collection<'a>,
}

impl FeedCursor {
    /// Parses the text that `Display` writes.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (number, hash) = str::from_utf8(text).ok()?.split_once('-')?;
        let cursor =
            Self { number: number.parse().ok()?, hash: u64::from_str_radix(hash, 16).ok()? };
        (cursor.to_string().as_bytes() == text).then_some(cursor)
    }

    pub(super) fn to_bytes(self) -> [u8; CURSOR_BYTES] {
        (u128::from(self.hash) << 64 | u128::from(self.number)).to_le_bytes()
    }
}

impl fmt::Display for FeedCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.number, self.hash)
    }
}

impl<'a> FeedRevision<'a> {
    fn decode(element: &'a [u8]) -> Self {
        let (cursor, encoded_events) = element.split_at(CURSOR_BYTES);
        let [number, hash] = [0, 1].map(|at| u64::from_le_bytes(cursor.as_chunks().0[at]));
        Self { cursor: FeedCursor { number, hash }, encoded_events }
    }

    /// Returns the revision's stored size.
    pub const fn bytes(self) -> usize {
        CURSOR_BYTES + self.encoded_events.len()
    }

    /// Returns the events in order.
    pub fn events(self) -> impl Iterator<Item = FeedEvent<'a>> + Clone {
        let mut rest = self.encoded_events;
        std::iter::from_fn(move || {
            let event;
            (event, rest) = split_argument(rest)?;
            FeedEvent::decode(event)
        })
    }
}

impl<'a> FeedEvent<'a> {
    /// Returns the event that sets a key to what `entry` holds.
    pub fn set(entry: &'a Entry) -> Self {
        let value = entry.as_string().filter(|it| it.len() <= EVENT_VALUE_BYTES_MAX);
        let (type_name, value) = (entry.type_name().as_bytes(), value.and_then(StrRef::as_short));
        Self { word: b"set", key: entry.key(), type_name, value }
    }

    pub(super) const fn removal(word: &'a str, key: &'a [u8]) -> Self {
        Self { word: word.as_bytes(), key, type_name: b"none", value: None }
    }

    pub(super) fn encode(self, out: &mut Vec<u8>) {
        let fields = [self.word, self.key, self.type_name].into_iter().chain(self.value);
        push_argument(out, &call_of(fields));
    }

    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (word, rest) = split_argument(bytes)?;
        let (key, rest) = split_argument(rest)?;
        let (type_name, rest) = split_argument(rest)?;
        Some(Self { word, key, type_name, value: split_argument(rest).map(|it| it.0) })
    }
}

impl FeedHistory<'_> {
    /// Returns the earliest cursor from which a reader can continue.
    pub fn oldest_cursor(&self) -> FeedCursor {
        cursor_at(&self.list, 0)
    }

    /// Returns the cursor of the keys as they are now.
    pub fn newest_cursor(&self) -> FeedCursor {
        cursor_at(&self.list, self.revision_count())
    }

    /// Returns the number of revisions that can be read.
    pub fn revision_count(&self) -> usize {
        self.list.len() - 1
    }

    /// Returns the size that counts against `bytes_max`.
    pub fn bytes(&self) -> usize {
        self.list.data_bytes()
    }

    /// Returns the revisions after `cursor`, or `None` if it is not in this history.
    pub fn revisions_after(
        &self,
        cursor: FeedCursor,
    ) -> Option<impl Iterator<Item = FeedRevision<'_>>> {
        let rank = usize::try_from(cursor.number.checked_sub(self.oldest_cursor().number)?).ok()?;
        let is_known = rank < self.list.len() && cursor_at(&self.list, rank) == cursor;
        let later = is_known.then(|| self.list.range(rank + 1..self.list.len()))?;
        Some(later.map(|element| FeedRevision::decode(element.value)))
    }
}

/// Returns a history that is at `cursor` and has no revisions.
pub(super) fn new_history<'a>(cursor: FeedCursor) -> Collection<'a> {
    let mut list = Collection::new(Kind::List);
    list.insert(0, &cursor.to_bytes());
    list
}

/// Removes the oldest revisions of a history that exceeds `bytes_max`. The newest stays if it fits by itself.
pub(super) fn trim(list: &mut Collection<'_>, bytes_max: usize) {
    let mut bytes = list.data_bytes();
    if bytes <= bytes_max {
        return;
    }
    let goal = bytes_max - (bytes_max / 8).min(TRIM_AHEAD_BYTES_MAX);
    let mut removed = 0;
    for revision in list.iter().skip(1) {
        let is_newest = removed + 2 == list.len();
        if bytes <= goal || is_newest && CURSOR_BYTES + revision.value.len() <= bytes_max {
            break;
        }
        bytes -= revision.value.len();
        removed += 1;
    }
    let oldest = cursor_at(list, removed);
    let replaced = 1 + removed;
    list.remove_range(0..replaced);
    list.insert(0, &oldest.to_bytes());
}

pub(super) fn cursor_at(list: &Collection<'_>, rank: usize) -> FeedCursor {
    FeedRevision::decode(list.at(rank).value).cursor
}
