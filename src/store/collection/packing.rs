//! Whether a small collection takes another element, and where.

use sunstar_base::decimal;

use super::element::{Element, Kind};
use super::int_set::{compare, has_only_integers};
use super::packed::{
    ELEMENTS_MAX, LIST_BYTES_MAX, SET_MEMBERS_MAX, STRING_BYTES_MAX, element_count, elements,
};

/// Returns whether the collection still fits the packed encoding after adding the element.
pub(super) fn fits_after_adding(kind: Kind, bytes: &[u8], new: Element<'_>) -> bool {
    let is_short = new.name.len().max(new.value.len()) <= STRING_BYTES_MAX;
    let (fits, count_max) = match kind {
        Kind::List => (bytes.len() + new.value.len() <= LIST_BYTES_MAX, ELEMENTS_MAX),
        Kind::Stream => return false,
        Kind::Hash => (is_short, ELEMENTS_MAX),
        Kind::Set if is_integer(new) && has_only_integers(bytes) => (true, ELEMENTS_MAX),
        Kind::Set | Kind::SortedSet => (is_short, SET_MEMBERS_MAX),
    };
    fits && element_count(bytes) < count_max
}

/// Returns a new element's position in a sorted set or integer set, which stay sorted. `None` means append.
pub(super) fn sorted_insert_rank(kind: Kind, bytes: &[u8], new: Element<'_>) -> Option<usize> {
    let mut all = elements(kind, bytes);
    match kind {
        Kind::SortedSet => all.position(|it| it.sort_key_by_score() > new.sort_key_by_score()),
        Kind::Set if is_integer(new) && has_only_integers(bytes) => {
            all.position(|it| compare(it.name, new.name).is_gt())
        }
        _ => None,
    }
}

fn is_integer(member: Element<'_>) -> bool {
    decimal::read(member.name).is_some()
}
