//! The result types of stream commands.

use std::fmt;
use std::time::Duration;

use super::decode::{Decode, fixed_array};
use super::handles::Field;
use crate::api::reply::Reply;

/// The ID of a stream's entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct EntryId {
    /// Usually the date at which the entry was added, in milliseconds since the Unix epoch.
    pub ms: u64,
    /// Orders the entries of one millisecond.
    pub sequence: u64,
}

/// An entry of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The entry's ID.
    pub id: EntryId,
    /// The entry's fields. Empty if the entry is still pending but was removed from the stream.
    pub fields: Vec<Field>,
}

/// An entry that was delivered, and not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pending {
    /// The entry's ID.
    pub id: EntryId,
    /// The consumer that owns the entry. Empty if the entry was released.
    pub consumer: Vec<u8>,
    /// The time since the entry's last delivery. `None` if the entry was released.
    pub idle: Option<Duration>,
    /// The number of times the entry was delivered.
    pub deliveries: u64,
}

/// The result of claiming idle entries with `XAUTOCLAIM`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Claimed {
    /// The ID at which to continue the scan, or `None` if the scan is complete.
    pub next: Option<EntryId>,
    /// The claimed entries.
    pub entries: Vec<Entry>,
    /// IDs that are no longer pending, because their entries were removed.
    pub gone: Vec<EntryId>,
}

/// The state of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupInfo {
    /// The group's name.
    pub name: Vec<u8>,
    /// The number of consumers in the group.
    pub consumers: u64,
    /// How many entries are pending.
    pub pending: u64,
    /// The ID of the last entry delivered to the group.
    pub last: EntryId,
    /// The number of entries not yet delivered to the group, if known.
    pub lag: Option<u64>,
}

impl EntryId {
    /// The ID `0-0`, which is lower than that of any entry.
    pub const ZERO: Self = Self::new(0, 0);

    /// The ID `ms-sequence`.
    pub const fn new(ms: u64, sequence: u64) -> Self {
        Self { ms, sequence }
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.sequence)
    }
}

impl Decode for EntryId {
    fn decode(reply: Reply) -> Option<Self> {
        let text = String::from_utf8(Vec::decode(reply)?).ok()?;
        let (ms, sequence) = text.split_once('-')?;
        Some(Self::new(ms.parse().ok()?, sequence.parse().ok()?))
    }
}

impl Decode for Entry {
    fn decode(reply: Reply) -> Option<Self> {
        let (id, strings): (_, Vec<Vec<u8>>) = Decode::decode(reply)?;
        let mut strings = strings.into_iter();
        let fields = std::iter::from_fn(|| strings.next().zip(strings.next())).collect();
        Some(Self { id, fields })
    }
}

impl Decode for Pending {
    fn decode(reply: Reply) -> Option<Self> {
        let [id, consumer, idle, deliveries] = fixed_array(reply)?;
        Some(Self {
            id: EntryId::decode(id)?,
            consumer: Vec::decode(consumer)?,
            idle: u64::decode(idle).map(Duration::from_millis),
            deliveries: u64::decode(deliveries)?,
        })
    }
}

impl Decode for Claimed {
    fn decode(reply: Reply) -> Option<Self> {
        let [next, entries, deleted] = fixed_array(reply)?;
        let next = Some(EntryId::decode(next)?).filter(|&id| id != EntryId::ZERO);
        Some(Self { next, entries: Vec::decode(entries)?, gone: Vec::decode(deleted)? })
    }
}

impl Decode for GroupInfo {
    fn decode(reply: Reply) -> Option<Self> {
        let Reply::Map(fields) = reply else { return None };
        let field = |name: &str| {
            fields.iter().find(|it| it.0 == Reply::Bulk(name.into())).map(|it| it.1.clone())
        };
        Some(Self {
            name: Vec::decode(field("name")?)?,
            consumers: u64::decode(field("consumers")?)?,
            pending: u64::decode(field("pending")?)?,
            last: EntryId::decode(field("last-delivered-id")?)?,
            lag: u64::decode(field("lag")?),
        })
    }
}
