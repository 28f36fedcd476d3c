//! What clients have sent to a feed and received from it.

use std::collections::BTreeMap;

use sunstar_base::Time;

/// A feed under test.
#[derive(Clone, Debug)]
pub struct Feed {
    /// The prefix of its keys, which nobody but the feed's clients may use.
    pub prefix: String,
    /// Its `MAXBYTES`.
    pub bytes_max: u64,
    /// A reader that is no more than this many revisions behind must not get `GAP`.
    pub revisions_kept_min: u64,
}

/// A request and its result.
#[derive(Clone, Debug)]
pub(super) struct Observation {
    pub(super) began: Time,
    pub(super) ended: Time,
    pub(super) result: Observed,
}

#[derive(Clone, Debug)]
pub(super) enum Observed {
    Write(Write, WriteOutcome),
    Listing { prefix: String, cursor: Cursor, keys: Keys },
    Page { read: Read, next: Cursor, revisions: Vec<Revision> },
    Gap(Read),
}

#[derive(Clone, Debug)]
pub(super) struct Write {
    /// The string that this write stores, and no other.
    pub(super) value: String,
    /// The events that it causes. A `del` comes only if its key exists.
    pub(super) events: Vec<Event>,
    pub(super) has_ttl: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Acknowledged,
    Refused,
    Unknown,
}

#[derive(Clone, Debug)]
pub(super) struct Read {
    /// The feed's prefix, or a longer one.
    pub(super) prefix: String,
    pub(super) from: Cursor,
    /// Whether `from` is a cursor of another feed.
    pub(super) is_foreign: bool,
    pub(super) count_max: usize,
    pub(super) blocks: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) number: u64,
    pub(super) text: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Revision {
    pub(super) cursor: Cursor,
    pub(super) events: Vec<Event>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) key: String,
    pub(super) change: Change,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Set(Content),
    Deleted,
    Expired,
}

/// What a feed tells of a key's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Content {
    String(String),
    Hash,
}

pub(super) type Keys = BTreeMap<String, Content>;

/// More than any revision of these clients takes in a history.
const REVISION_BYTES_MAX: u64 = 1 << 10;

impl Feed {
    /// Returns a feed that keeps a long history, and one that soon trims it. Each tag has its braces.
    pub fn long_and_short([long_tag, short_tag]: [&str; 2]) -> [Self; 2] {
        [(long_tag, 4 << 20), (short_tag, 4 << 10)].map(|(tag, bytes_max)| Self {
            prefix: format!("{tag}feed/"),
            bytes_max,
            revisions_kept_min: bytes_max / REVISION_BYTES_MAX,
        })
    }
}
