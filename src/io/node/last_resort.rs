//! A watchdog that terminates the process if a graceful shutdown takes too long.
//!
//! Cores normally stop within a few seconds. A core that is recovering or hung does not notice the signal, and the
//! sender of SIGTERM must not wait forever. Acknowledged writes are durable, so the process may exit at any time.

use std::io;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use sunstar_base::{Micros, Time};

use crate::ring::{SHUTDOWN_TIME_MAX, StateSharedByCores};
use crate::system::{exit, threads};

const WATCHDOG_INTERVAL: Duration = Duration::from_millis(50);

/// The extra time, beyond the cores' own shutdown timeouts, before the watchdog terminates the process.
const SHUTDOWN_GRACE: Micros = Micros::from_secs(3);

/// The exit code of a process whose cores did not stop.
const EXIT_STUCK: i32 = 1;

/// Starts a thread that terminates the process if the shutdown times out.
///
/// # Errors
/// If the thread cannot be spawned.
#[expect(clippy::disallowed_methods, reason = "cores that hang tell nobody")]
pub(super) fn start_watchdog(node: Arc<StateSharedByCores>) -> io::Result<()> {
    let since = node.clock.now();
    let wait = move || {
        loop {
            exit_on_stop_timeout(&node, since);
            thread::sleep(WATCHDOG_INTERVAL);
        }
    };
    threads::spawn("last resort", wait).map(drop)
}

fn exit_on_stop_timeout(node: &StateSharedByCores, since: Time) {
    let progress = &node.startup_reporter.progress;
    if progress.no_core_loaded() {
        tracing::info!("stopped before any core had recovered");
        exit(0);
    }
    let waited = node.clock.now().since(since);
    if waited < stop_timeout(node.config.election_timeout) {
        return;
    }
    if !progress.is_loaded() {
        tracing::info!("stopped while cores recovered");
        exit(0);
    }
    tracing::error!(waited_ms = waited.0 / 1_000, "bug: a core does not stop: the process ends");
    exit(EXIT_STUCK);
}

/// Returns the shutdown timeout, which covers leadership transfer and draining requests.
fn stop_timeout(election_timeout: Micros) -> Micros {
    Micros(election_timeout.0 * 2 + SHUTDOWN_TIME_MAX.0 + SHUTDOWN_GRACE.0)
}
