//! Checks a small collection that comes from a disk or a peer, in either of its stored forms.

use sunstar_base::limits::VALUE_MAX;

use super::element::{Element, Kind};
use super::packed::{ELEMENTS_MAX, HEADER_BYTES, element_count, elements};
use super::{int_set, score};

/// Returns whether untrusted bytes are a well-formed packed collection.
pub(super) fn is_valid_packed(kind: Kind, bytes: &[u8]) -> bool {
    if int_set::is_compressed(bytes) {
        return kind == Kind::Set && is_valid_packed(kind, &int_set::decompress(bytes));
    }
    if !(HEADER_BYTES..=VALUE_MAX / 2).contains(&bytes.len())
        || !(1..=ELEMENTS_MAX).contains(&element_count(bytes))
    {
        return false;
    }
    let mut iter = elements(kind, bytes);
    let mut all: Vec<_> = iter.by_ref().take(element_count(bytes)).collect();
    let is_sorted = kind != Kind::SortedSet
        || all.iter().all(|it| score::is_valid(it.value))
            && all.is_sorted_by_key(Element::sort_key_by_score);
    if kind != Kind::List {
        all.sort_unstable_by_key(|it| it.name);
        all.dedup_by_key(|it| it.name);
    }
    is_sorted && all.len() == element_count(bytes) && iter.rest.is_empty()
}
