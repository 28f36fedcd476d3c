//! The types of collection, and the elements that all of them consist of.

use super::score;
use crate::tree::{Item, Key};

/// The type of a collection. The numbers are those of `schema/collections.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A list. Its elements have values but no names.
    List = 0,
    /// A set. Its elements have names but no values.
    Set = 1,
    /// A sorted set: member names ordered by score.
    SortedSet = 2,
    /// A hash: field names with values.
    Hash = 3,
    /// A stream: entries in ID order, after a [`StreamHeader`](super::StreamHeader).
    Stream = 16,
}

/// A collection element: a hash field and value, a sorted set member and score, a set member, or a list value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Element<'a> {
    /// The field, the member or the ID; empty in a list.
    pub name: &'a [u8],
    /// A hash field's value, a sorted set member's score, or a list element. Empty for a set member.
    pub value: &'a [u8],
}

impl Kind {
    /// The types that have a packed representation, indexed by their number.
    pub(super) const PACKABLE: [Self; 4] = [Self::List, Self::Set, Self::SortedSet, Self::Hash];

    /// Returns the type's name, as `TYPE` reports it.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Hash => "hash",
            Self::Stream => "stream",
        }
    }
}

impl<'a> Element<'a> {
    /// The score of a sorted set's element.
    #[inline]
    pub fn score(&self) -> f64 {
        score::decode(self.value)
    }

    /// Compares names. Those of one collection often share their length and beginning, so the last bytes spare most calls.
    #[inline]
    pub(super) fn has_name(&self, name: &[u8]) -> bool {
        self.name.len() == name.len() && self.name.last() == name.last() && self.name == name
    }

    pub(super) fn sort_key_by_score(&self) -> Key<'a> {
        (score::sort_key(self.score()), self.name)
    }
}

impl<'a> From<Item<'a>> for Element<'a> {
    #[inline]
    fn from(Item { name, value, .. }: Item<'a>) -> Self {
        Self { name, value }
    }
}
