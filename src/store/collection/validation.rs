//! Checks a small collection that comes from a disk or a peer, in either of its stored forms.

use sunstar_base::limits::VALUE_MAX;

use super::element::Kind;
use super::packed::{ELEMENTS_MAX, HEADER_BYTES, element_count, elements};
use super::{int_set, score};
use crate::encoding::content_hash;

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
    let (mut iter, count) = (elements(kind, bytes), element_count(bytes));
    if iter.by_ref().take(count).count() != count || !iter.rest.is_empty() {
        return false;
    }
    let all = || elements(kind, bytes).take(count);
    let is_sorted = kind != Kind::SortedSet
        || all().all(|it| score::is_valid(it.value))
            && all().is_sorted_by_key(|it| it.sort_key_by_score());
    is_sorted && (kind == Kind::List || !repeats_a_name(kind, bytes))
}

/// Returns whether two elements of a packed collection have one name. Only names with similar hashes are compared.
pub(super) fn repeats_a_name(kind: Kind, bytes: &[u8]) -> bool {
    let mut seen = [0_u64; 64];
    elements(kind, bytes).enumerate().any(|(rank, element)| {
        let [word, bit, ..] =
            content_hash::of_bytes(0, element.name).to_le_bytes().map(|it| it % 64);
        let word = &mut seen[usize::from(word)];
        std::mem::replace(word, *word | 1 << bit) >> bit & 1 == 1
            && elements(kind, bytes).take(rank).any(|it| it.has_name(element.name))
    })
}
