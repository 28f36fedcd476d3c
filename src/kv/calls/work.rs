//! What commands pay the meter, and limits on what one command may do to large collections.
//!
//! The meter ends a call only where the call asks. A command asks by [`check`], in each loop whose length neither its
//! arguments nor its reply bound. The limits on elements and bytes bound the memory of results in the making.

use sunstar_base::{Rules, glob};
use sunstar_meter as meter;
use sunstar_meter::Terms;
use sunstar_store::collection::Collection;

use super::failure::{Failure, limit};

/// The most elements that one command may copy, sort, combine or remove one by one, and their most bytes.
const ELEMENTS_MAX: usize = 4_000_000;
const BYTES_MAX: usize = 1 << 30;

/// The limits on elements and bytes before cluster version 4, when the meter had no limit and these bounded a command's time too.
const FIRST_ELEMENTS_MAX: usize = 500_000;
const FIRST_BYTES_MAX: usize = 128 << 20;

/// Instructions of the simplest command, and of each argument.
const COMMAND_WORK: u64 = 30;
const ARGUMENT_WORK: u64 = 8;

/// The length of a number whose parsing is included in the price of a command.
const PREPAID_BYTES: usize = 64;

/// Comparing an element of a list is this many times cheaper than other work on one.
pub(crate) const SEARCH_DISCOUNT: usize = 32;

pub(crate) const FIRST_TERMS: Terms =
    Terms { elements_max: FIRST_ELEMENTS_MAX, bytes_max: FIRST_BYTES_MAX, has_surcharges: false };
const TERMS: Terms =
    Terms { elements_max: ELEMENTS_MAX, bytes_max: BYTES_MAX, has_surcharges: true };

/// The terms of a call under these rules.
#[inline]
pub(crate) const fn terms_of(rules: Rules) -> &'static Terms {
    if rules.meters_all_bytes() {
        &TERMS
    } else if rules.meters_calls() {
        &Terms { has_surcharges: false, ..TERMS }
    } else {
        &FIRST_TERMS
    }
}

/// Starts the meter for a call that may take `work_max` instructions, on these terms.
#[inline]
pub(crate) fn begin(work_max: u64, terms: &'static Terms) {
    meter::begin_call(work_max);
    meter::set_terms(terms);
}

pub(crate) fn check(elements: usize) -> Result<(), Failure> {
    if elements > meter::terms().elements_max {
        return Err(too_much());
    }
    if meter::is_exhausted() { Err(exhausted()) } else { Ok(()) }
}

pub(crate) fn check_bytes(bytes: usize) -> Result<(), Failure> {
    if bytes <= meter::terms().bytes_max { check(0) } else { Err(too_much()) }
}

/// Checks work on `count` elements of the collection's mean size.
pub(crate) fn check_share(collection: &Collection<'_>, count: usize) -> Result<(), Failure> {
    check(count)?;
    check_bytes(collection.size() / collection.len().max(1) * count)
}

/// Checks removing or keeping a range of `count` elements.
pub(crate) fn check_cut(collection: &Collection<'_>, count: usize) -> Result<(), Failure> {
    check_share(collection, count.min(collection.len() - count))
}

/// Charges what any command costs for these arguments.
#[inline]
pub(crate) fn charge_command(args: &[&[u8]]) {
    let bytes: usize = args.iter().map(|argument| argument.len()).sum();
    meter::charge_bytes(COMMAND_WORK + ARGUMENT_WORK * args.len() as u64, bytes);
}

/// Charges a text that is read byte by byte.
#[inline]
pub(crate) fn charge_parsing(text: &[u8]) {
    if text.len() > PREPAID_BYTES {
        meter::surcharge(text.len() as u64 / 2);
    }
}

/// Whether a text matches a glob. Once the call is exhausted none does, so the command must [`check`] before it replies.
pub(crate) fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let mut charge = |steps: u64| {
        meter::charge(8 + steps / 2);
        !meter::is_exhausted()
    };
    glob::matches_metered(pattern, text, &mut charge) == Some(true)
}

/// Sorts stably, in slices. How often the library compares is not the same in every build, so that counts for no limit.
pub(crate) fn sort_by<T>(items: &mut [T], mut order: impl FnMut(&T, &T) -> std::cmp::Ordering) {
    meter::charge(items.len() as u64 * u64::from(items.len().max(1).ilog2()) * 4);
    items.sort_by(|one, other| {
        meter::pace(4);
        order(one, other)
    });
}

#[cold]
pub(crate) fn exhausted() -> Failure {
    limit("ERR too much work for one call: do less in each transaction, script or command".into())
}

#[cold]
fn too_much() -> Failure {
    let Terms { elements_max: elements, bytes_max: bytes, .. } = meter::terms();
    limit(format!(
        "ERR too much work for one command (the limit is {elements} elements or {} MiB): \
         work on smaller ranges or keys",
        bytes >> 20
    ))
}
