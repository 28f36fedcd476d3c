//! The work costs of commands, and limits on what one command may do to large collections.
//!
//! Metering is cooperative: a command calls [`check_work_limits`] in each loop whose length is bounded by neither its arguments nor
//! its reply. The limits on elements and bytes bound the memory of intermediate results.

use sunstar_base::{ReplayRules, glob};
use sunstar_meter as meter;
use sunstar_meter::CommandWorkLimits;
use sunstar_store::collection::Collection;

use super::failure::{Failure, Outcome, limit_error};

/// The limits on the elements, and their total bytes, that one command may copy, sort, combine or remove singly.
const ELEMENTS_PER_COMMAND_MAX: usize = 4_000_000;
const BYTES_PER_COMMAND_MAX: usize = 1 << 30;

/// The most elements and bytes that one command may process before cluster version 4. Those versions have no
/// instruction limit, so these also bound a command's running time.
const LEGACY_ELEMENTS_PER_COMMAND_MAX: usize = 500_000;
const LEGACY_BYTES_PER_COMMAND_MAX: usize = 128 << 20;

/// The base cost of a command and of each argument, in metered instructions.
const COMMAND_BASE_COST: u64 = 30;
const ARGUMENT_COST: u64 = 8;

/// The length up to which parsing a number is included in a command's base cost.
const UNMETERED_PARSE_BYTES: usize = 64;

/// The factor by which comparing a list element is cheaper than other per-element work.
pub(crate) const LIST_SEARCH_COST_DIVISOR: usize = 32;

pub(crate) const LEGACY_COMMAND_WORK_LIMITS: CommandWorkLimits = CommandWorkLimits {
    elements_max: LEGACY_ELEMENTS_PER_COMMAND_MAX,
    bytes_max: LEGACY_BYTES_PER_COMMAND_MAX,
    counts_version_gated_work: false,
};
const COMMAND_WORK_LIMITS: CommandWorkLimits = CommandWorkLimits {
    elements_max: ELEMENTS_PER_COMMAND_MAX,
    bytes_max: BYTES_PER_COMMAND_MAX,
    counts_version_gated_work: true,
};

#[inline]
pub(crate) const fn command_work_limits(rules: ReplayRules) -> &'static CommandWorkLimits {
    if rules.meters_all_bytes() {
        &COMMAND_WORK_LIMITS
    } else if rules.meters_calls() {
        &CommandWorkLimits { counts_version_gated_work: false, ..COMMAND_WORK_LIMITS }
    } else {
        &LEGACY_COMMAND_WORK_LIMITS
    }
}

#[inline]
pub(crate) fn start_meter(work_max: u64, policy: &'static CommandWorkLimits) {
    meter::begin_call(work_max);
    meter::set_work_limits(policy);
}

pub(crate) fn check_work_limits(elements: usize) -> Outcome {
    if elements > meter::work_limits().elements_max {
        return Err(command_work_error());
    }
    if meter::is_over_limit() { Err(call_work_error()) } else { Ok(()) }
}

pub(crate) fn check_byte_limit(bytes: usize) -> Outcome {
    let bytes_max = meter::work_limits().bytes_max;
    if bytes <= bytes_max { check_work_limits(0) } else { Err(command_work_error()) }
}

/// Checks the work limits for processing `count` elements of the collection's average size.
pub(crate) fn check_work_for_elements(collection: &Collection<'_>, count: usize) -> Outcome {
    check_work_limits(count)?;
    check_byte_limit(collection.data_bytes() / collection.len().max(1) * count)
}

/// Checks the work limits for removing or keeping a range of `count` elements.
pub(crate) fn check_trim_work_limits(collection: &Collection<'_>, count: usize) -> Outcome {
    check_work_for_elements(collection, count.min(collection.len() - count))
}

/// Counts a command's base CPU cost, which grows with the number and size of its arguments, against the work limit.
#[inline]
pub(crate) fn charge_command(args: &[&[u8]]) {
    let bytes: usize = args.iter().map(|argument| argument.len()).sum();
    meter::charge_bytes(COMMAND_BASE_COST + ARGUMENT_COST * args.len() as u64, bytes);
}

#[inline]
pub(crate) fn charge_parsing(text: &[u8]) {
    if text.len() > UNMETERED_PARSE_BYTES {
        meter::charge_version_gated(text.len() as u64 / 2);
    }
}

/// Matches `text` against a glob. Returns false once the work budget is spent, so call [`check_work_limits`] before replying.
pub(crate) fn matches_glob(pattern: &[u8], text: &[u8]) -> bool {
    let mut charge = |steps: u64| {
        meter::charge(8 + steps / 2);
        !meter::is_over_limit()
    };
    glob::matches_metered(pattern, text, &mut charge) == Some(true)
}

/// Sorts stably, yielding periodically. The charge depends only on the length: comparison counts vary between builds.
pub(crate) fn sort_by<T>(items: &mut [T], mut order: impl FnMut(&T, &T) -> std::cmp::Ordering) {
    meter::charge(items.len() as u64 * u64::from(items.len().max(1).ilog2()) * 4);
    items.sort_by(|one, other| {
        meter::tick(4);
        order(one, other)
    });
}

#[cold]
pub(crate) fn call_work_error() -> Failure {
    limit_error(
        "ERR too much work for one call: do less in each transaction, script or command".into(),
    )
}

#[cold]
fn command_work_error() -> Failure {
    let CommandWorkLimits { elements_max: elements, bytes_max: bytes, .. } = meter::work_limits();
    limit_error(format!(
        "ERR too much work for one command (the limit is {elements} elements or {} MiB): \
         work on smaller ranges or keys",
        bytes >> 20
    ))
}
