//! The types of collection, and the elements that all of them consist of.

use super::score;
use crate::tree::{Item, Key};

/// The type of a collection. The numbers are those of `schema/collections.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Values in the order that commands have given them.
    List = 0,
    /// Names without values.
    Set = 1,
    /// Names in the order of their scores.
    SortedSet = 2,
    /// Names with values.
    Hash = 3,
    /// Entries in the order of their IDs, after a [`Header`](super::Header).
    Stream = 16,
}

/// A field and its value, a member and its score, a member alone, or a list's value alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Element<'a> {
    /// The field, the member or the ID; empty in a list.
    pub name: &'a [u8],
    /// Empty in a set.
    pub value: &'a [u8],
}

impl Kind {
    /// Those that can be small, by number.
    pub(super) const PACKABLE: [Self; 4] = [Self::List, Self::Set, Self::SortedSet, Self::Hash];

    /// As `TYPE` reports it.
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
        score::read(self.value)
    }

    pub(super) fn by_score(&self) -> Key<'a> {
        (score::order(self.score()), self.name)
    }
}

impl<'a> From<Item<'a>> for Element<'a> {
    #[inline]
    fn from(Item { name, value, .. }: Item<'a>) -> Self {
        Self { name, value }
    }
}
