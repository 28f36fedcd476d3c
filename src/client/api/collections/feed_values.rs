//! The values that a feed returns.

use std::fmt;

use super::decode::{Decode, fixed_array};
use crate::api::reply::Reply;

/// A position in the history of a feed. Store it as text, to continue from it after a restart.
///
/// The cursors of one history are ordered by their revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cursor {
    revision: u64,
    hash: u64,
}

/// The keys under a prefix at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing {
    /// The position from which to watch for later changes.
    pub cursor: Cursor,
    /// The keys in ascending order, each as the [`ChangeKind::Set`] that would create it.
    pub keys: Vec<Change>,
}

/// The changes of one command, transaction or script.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Revision {
    /// The position just after these changes.
    pub cursor: Cursor,
    /// The changes. Apply them in order, because a key may have several.
    pub changes: Vec<Change>,
}

/// An event of a feed: the change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// What has happened to the key.
    pub kind: ChangeKind,
    /// The whole key, with its prefix.
    pub key: Vec<u8>,
    /// The key's type afterwards, as Redis' `TYPE` names it.
    pub type_name: String,
    /// The new value, if that is a string of up to 64 KiB.
    pub value: Option<Vec<u8>>,
}

/// What has happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChangeKind {
    /// The key was created or changed.
    Set,
    /// A command has removed the key.
    Deleted,
    /// The key's time to live has ended.
    Expired,
    /// The key was removed to free memory.
    Evicted,
}

impl Cursor {
    /// Parses the text of a cursor, such as `7-00c0ffee00c0ffee`.
    pub fn parse(text: impl AsRef<[u8]>) -> Option<Self> {
        let (revision, hash) = str::from_utf8(text.as_ref()).ok()?.split_once('-')?;
        if hash.len() != 16 || text.as_ref().contains(&b'+') {
            return None;
        }
        Some(Self { revision: revision.parse().ok()?, hash: u64::from_str_radix(hash, 16).ok()? })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.revision, self.hash)
    }
}

impl ChangeKind {
    /// Returns the event's name in the replies of `FEED READ`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Deleted => "del",
            Self::Expired => "expired",
            Self::Evicted => "evicted",
        }
    }
}

impl Decode for Cursor {
    fn decode(reply: Reply) -> Option<Self> {
        Self::parse(Vec::<u8>::decode(reply)?)
    }
}

impl Decode for Listing {
    fn decode(reply: Reply) -> Option<Self> {
        let [cursor, Reply::Array(keys)] = fixed_array(reply)? else { return None };
        let keys = keys.into_iter().map(|it| decode_change(ChangeKind::Set, fixed_array(it)?));
        Some(Self { cursor: Cursor::decode(cursor)?, keys: keys.collect::<Option<_>>()? })
    }
}

impl Decode for Revision {
    fn decode(reply: Reply) -> Option<Self> {
        let (cursor, changes) = Decode::decode(reply)?;
        Some(Self { cursor, changes })
    }
}

impl Decode for Change {
    fn decode(reply: Reply) -> Option<Self> {
        use ChangeKind::{Deleted, Evicted, Expired, Set};
        let [Reply::Bulk(name), rest @ ..] = fixed_array::<4>(reply)? else { return None };
        let mut kinds = [Set, Deleted, Expired, Evicted].into_iter();
        decode_change(kinds.find(|kind| kind.name().as_bytes() == name)?, rest)
    }
}

fn decode_change(kind: ChangeKind, [key, type_name, value]: [Reply; 3]) -> Option<Change> {
    let type_name = String::from_utf8(Decode::decode(type_name)?).ok()?;
    Some(Change { kind, key: Decode::decode(key)?, type_name, value: Decode::decode(value)? })
}
