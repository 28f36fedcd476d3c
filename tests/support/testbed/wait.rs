//! Waiting for conditions.

use std::time::{Duration, Instant};

use crate::reservation::is_test_thread;

/// How long anything may take before it counts as failed: a small machine may be running several clusters at
/// once, on a disk in one of its slow spells.
pub const TIMEOUT: Duration = Duration::from_secs(90);

/// Waits until `condition` holds.
///
/// # Panics
/// If it does not within [`TIMEOUT`].
#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(what, || condition().then_some(()));
}

/// Waits until `attempt` yields something, and returns it.
///
/// # Panics
/// If it does not within [`TIMEOUT`].
#[track_caller]
pub fn wait_for<T>(what: &str, attempt: impl FnMut() -> Option<T>) -> T {
    let Some(found) = poll(TIMEOUT, attempt) else { panic!("{what}: not within {TIMEOUT:?}") };
    found
}

/// Repeats `attempt` until it yields something, or `timeout` has passed.
pub fn poll<T>(timeout: Duration, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let begun = Instant::now();
    let mut interval = Duration::from_millis(1);
    loop {
        let attempted_at = Instant::now();
        let found = attempt();
        if found.is_some() || begun.elapsed() >= timeout {
            return found;
        }
        // An attempt may run a program or ask every node. A test that waits must leave the CPUs to the others.
        let rest = if is_test_thread() {
            REST_MAX.min(4 * attempted_at.elapsed() + begun.elapsed() / 16)
        } else {
            Duration::ZERO
        };
        std::thread::sleep(interval.max(rest));
        interval = INTERVAL_MAX.min(interval * 2);
    }
}

const INTERVAL_MAX: Duration = Duration::from_millis(20);
const REST_MAX: Duration = Duration::from_millis(150);
