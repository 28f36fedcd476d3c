//! How many entries a group has read, and how many it has yet to read.
//!
//! Ranks could always tell the second. But Redis derives both from counters, and reports null where a deleted entry
//! makes those unreliable. Monitors and clients' tests expect the same numbers, so these are Redis 8's rules.

use sunstar_rdb::StreamId;

use super::entries::Header;
use super::group::Group;
use crate::collection::value::Collection;

/// What a stream's counters are at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Counters {
    /// Its header.
    pub header: Header,
    /// The ID of its first entry; zero if it has none.
    pub first: StreamId,
    /// How many entries it has.
    pub length: u64,
}

impl Collection<'_> {
    /// A stream's counters.
    pub fn counters(&self) -> Counters {
        let ranks = self.entries();
        let length = ranks.len() as u64;
        let first = self.ids_in(ranks, false).next().unwrap_or(StreamId::ZERO);
        Counters { header: self.header(), first, length }
    }
}

impl Counters {
    /// How many entries were ever added.
    pub const fn added(&self) -> u64 {
        self.header.removed.saturating_add(self.length)
    }

    /// Moves a group on to the next entry, which has this ID.
    pub fn advance(&self, group: &mut Group, id: StreamId) {
        let counted = self.reliable_count(group).filter(|_| group.last >= self.first);
        group.entries_read =
            counted.map(|it| it.saturating_add(1)).or_else(|| self.added_up_to(id));
        group.last = id;
    }

    /// How many entries are new to a group. It is negative if the group was told that it has read more than there were.
    pub fn lag(&self, group: &Group) -> Option<i64> {
        if self.length == 0 || group.last.max(self.header.deleted) < self.first {
            return Some(self.length.cast_signed());
        }
        let read = self.reliable_count(group).or_else(|| self.added_up_to(group.last))?;
        Some(self.added().wrapping_sub(read).cast_signed())
    }

    /// The group's own count, unless an entry was deleted that it may not have met.
    fn reliable_count(&self, group: &Group) -> Option<u64> {
        group.entries_read.filter(|_| self.header.deleted < group.last.max(StreamId(1)))
    }

    /// How many entries were ever added up to an ID. That is known at the ends of a stream that is not empty.
    fn added_up_to(&self, id: StreamId) -> Option<u64> {
        let Header { last, deleted, removed } = self.header;
        match id {
            _ if id != StreamId::ZERO && id < deleted => None,
            _ if id == last => Some(self.added()),
            _ if id > self.first || deleted >= self.first => None,
            _ => Some(removed.saturating_add((id == self.first).into())),
        }
    }
}
