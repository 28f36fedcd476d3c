//! Commands on estimates of distinct elements.

use super::Command;

pub(super) const ROWS: &[Command] = &[
    Command::call("pfadd", "hyperloglog", "2.8.9", "Adds elements to an estimate."),
    Command::call("pfcount", "hyperloglog", "2.8.9", "Estimates the distinct elements."),
    Command::call("pfdebug", "hyperloglog", "2.8.9", "Shows how an estimate is stored."),
    Command::call("pfmerge", "hyperloglog", "2.8.9", "Stores the union of estimates."),
    Command::call("pfselftest", "hyperloglog", "2.8.9", "Tests the estimator."),
];
