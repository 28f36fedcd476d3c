//! The allowed differences in TTLs: at most the time between the two servers' executions of a command.

use super::Case;
use crate::reply::{integer, number};

/// Each server reads its clock in whole milliseconds, and the time that passed is rounded down too.
const ROUNDING_MS: i64 = 2;

/// The probe is Redis' reply in milliseconds, so that seconds are compared after the same rounding.
pub(super) fn differ_by_elapsed_time(name: &str, case: &Case<'_>) -> bool {
    let exact = case.probes.first().and_then(|probe| integer(probe));
    let (Some(ours @ 0..), Some(0..), Some(exact @ 0..)) =
        (integer(case.ours), integer(case.theirs), exact)
    else {
        return false;
    };
    let elapsed = case.elapsed_ms + ROUNDING_MS;
    let (earlier, later) = match name {
        "ttl" | "pttl" => (elapsed, elapsed),
        _ if is_given_date(exact, case) => return false,
        // The node was asked first.
        _ => (elapsed, ROUNDING_MS),
    };
    let in_unit = |ms: i64| if name.starts_with('p') { ms } else { ms.saturating_add(500) / 1_000 };
    (in_unit(exact - earlier)..=in_unit(exact.saturating_add(later))).contains(&ours)
}

/// The node cannot round up a date that is within half a second of the largest one.
pub(super) fn is_last_date(case: &Case<'_>) -> bool {
    const SECONDS: i64 = i64::MAX / 1_000;
    (integer(case.ours), integer(case.theirs)) == (Some(SECONDS), Some(SECONDS + 1))
}

/// Returns whether a command gave this absolute expiry, in either unit, so that no clock affects it.
fn is_given_date(ms: i64, case: &Case<'_>) -> bool {
    let mut numbers = case.earlier.iter().flatten().filter_map(|word| number::<i64>(word));
    numbers.any(|given| given == ms || given.checked_mul(1_000) == Some(ms))
}
