//! Records the commands that clients ran, and checks that history for linearizability.
//!
//! A history holds one [`Record`] for each command of any client: its operation, times and outcome. An answer may
//! include its *place* (log position). All times come from one clock, and every key was absent before the first
//! command. A correct cluster can only give rise to histories that are *linearizable*: each answered command happened
//! at one moment between its beginning and its end, and the answers are those of one store executing them in that
//! order.
//!
//! ```text
//!            ┌ order     places are one order, and that extends the order of time     O(n log n)
//!  records ──┼ replay    the specification, in that order, gives these answers        O(n log n)
//!            ├ search    some order gives these answers (places not looked at)        bounded
//!            └ appends, counters   each acknowledged command once, unknown at most once
//! ```
//!
//! Each check answers with a [`CheckReport`] that names the records which contradict each other. The checks are
//! independent, so that one catches a bug in another. Their assumptions:
//!
//! | check | trusts | does not cover |
//! |---|---|---|
//! | [`check_order`] | nothing | values, and answers whose places are not known: it counts them |
//! | [`check_replay`] | places | answers amid many open writes, and keys that changed their group or whose places are not known: it counts them |
//! | [`search_for_linearization`] | nothing | keys at which it gives up: that is failure |
//! | [`check_appends`], [`check_counters`] | nothing | other keys |
//!
//! A write of *unknown* outcome stays *open* forever: it may have happened at any time after it began, once, or never.
//! Absent on purpose: sessions' internals, and initial states other than empty.
//!
//! [`feeds`] has the clients and the check of feeds.

mod appends;
mod check_report;
mod counters;
mod dependent_writes;
pub mod feeds;
mod file;
mod generate;
mod keys;
mod order;
mod possible_states;
mod prefix_constraint;
mod record;
mod replay;
mod search;
mod specification;
#[cfg(test)]
mod tests;
mod unknown_writes;

pub use appends::check_appends;
pub use check_report::{CheckReport, Contradiction};
pub use counters::check_counters;
pub use file::{History, HistoryError, Writer};
pub use generate::{HistoryParams, generate};
pub use keys::RecordsByKey;
pub use order::check_order;
pub use record::{Answer, Begun, Operation, Outcome, Place, Record, Status};
pub use replay::check_replay;
pub use search::{SEARCH_STEPS_MAX, search_for_linearization};
pub use specification::{ExpectedResult, KeyEffect, ReferenceStore};

/// A function that checks one property of a history.
pub type CheckFn = fn(&RecordsByKey<'_>) -> CheckReport;

/// All checks, starting with the fast ones that use log positions.
pub const CHECKS: [CheckFn; 5] = [
    check_order,
    check_replay,
    |keys| search_for_linearization(keys, SEARCH_STEPS_MAX),
    check_appends,
    check_counters,
];

/// Runs all checks on `records`.
pub fn check(records: &[Record]) -> Vec<CheckReport> {
    let keys = RecordsByKey::from_records(records);
    CHECKS.iter().map(|check| check(&keys)).collect()
}
