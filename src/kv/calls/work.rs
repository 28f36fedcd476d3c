//! Limits on what one command may do to large collections. Its core serves nobody else meanwhile, on every replica.

use super::failure::{Failure, worded};
use crate::collection::Collection;

/// Elements that one command may copy, sort, combine or remove one by one, and their bytes.
const ELEMENTS_MAX: usize = 500_000;
const BYTES_MAX: usize = 128 << 20;

/// Comparing an element of a list is so many times cheaper.
pub(super) const SEARCH_DISCOUNT: usize = 32;

pub(super) fn check(elements: usize) -> Result<(), Failure> {
    if elements <= ELEMENTS_MAX { Ok(()) } else { Err(too_much()) }
}

pub(super) fn check_bytes(bytes: usize) -> Result<(), Failure> {
    if bytes <= BYTES_MAX { Ok(()) } else { Err(too_much()) }
}

/// Checks work on `count` elements of the collection's mean size.
pub(super) fn check_share(collection: &Collection<'_>, count: usize) -> Result<(), Failure> {
    check(count)?;
    check_bytes(collection.size() / collection.len().max(1) * count)
}

/// Checks removing or keeping a range of `count` elements.
pub(super) fn check_cut(collection: &Collection<'_>, count: usize) -> Result<(), Failure> {
    check_share(collection, count.min(collection.len() - count))
}

#[cold]
fn too_much() -> Failure {
    worded(format!(
        "ERR too much work for one command (the limit is {ELEMENTS_MAX} elements or {} MiB): \
         work on smaller ranges or keys",
        BYTES_MAX >> 20
    ))
}
