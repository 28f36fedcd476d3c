//! Ends the process when a node that was told to stop by a signal does not.
//!
//! Cores stop by themselves, in order and within a few seconds. One that still recovers, or hangs,
//! does not notice the signal, and the sender of SIGTERM must not wait for it for ever. What was
//! acknowledged is durable, so the process may end at any time.

use std::io;
use std::process;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use sunstar_base::{Micros, Time};

use crate::ring::{Node, STOP_TIME};
use crate::system::threads;

/// How often the thread checks whether the process is overdue.
const INTERVAL: Duration = Duration::from_millis(50);

/// The time that cores may take to stop beyond their own timeouts.
const GRACE: Micros = Micros::from_secs(3);

/// The exit code of a process whose cores did not stop.
const EXIT_STUCK: i32 = 1;

/// Starts a thread that ends the process if it has not stopped by itself in time.
///
/// # Errors
/// If the system refuses a thread.
pub(super) fn begin(node: Arc<Node>) -> io::Result<()> {
    let since = node.clock.now();
    let wait = move || {
        loop {
            end_if_overdue(&node, since);
            pause();
        }
    };
    threads::spawn("last resort", wait).map(drop)
}

fn end_if_overdue(node: &Node, since: Time) {
    let progress = &node.starting.progress;
    if progress.nobody_serves() {
        tracing::info!("stopped before any core had recovered");
        process::exit(0);
    }
    let waited = node.clock.now().since(since);
    if waited < stop_timeout(node.config.election_timeout) {
        return;
    }
    if !progress.is_loaded() {
        tracing::info!("stopped while cores recovered");
        process::exit(0);
    }
    tracing::error!(waited_ms = waited.0 / 1_000, "bug: a core does not stop: the process ends");
    process::exit(EXIT_STUCK);
}

/// How long a node may take to stop: it hands over, and then finishes what is in flight.
fn stop_timeout(election_timeout: Micros) -> Micros {
    Micros(election_timeout.0 * 2 + STOP_TIME.0 + GRACE.0)
}

#[expect(clippy::disallowed_methods, reason = "cores that hang tell nobody")]
fn pause() {
    thread::sleep(INTERVAL);
}
