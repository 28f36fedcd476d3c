//! SIGTERM and SIGINT: the first stops the node in order, the second at once. SIGHUP ends nothing.

use std::io;
use std::process;
use std::sync::Arc;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::{Handle, Signals};

use super::last_resort;
use crate::ring::Node;
use crate::system::{service_manager, threads};

/// The exit code of a process that was interrupted twice.
const EXIT_INTERRUPTED: i32 = 130;

/// Watches for signals until closed.
///
/// # Errors
/// If the system refuses a thread or a handler.
pub(super) fn watch(node: Arc<Node>) -> io::Result<Handle> {
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let handle = signals.handle();
    threads::spawn("signals", move || {
        for signal in signals.forever() {
            if node.is_stopping() {
                process::exit(EXIT_INTERRUPTED);
            }
            tracing::info!(signal, "stopping; a second signal stops at once");
            service_manager::stopping();
            node.stop();
            if let Err(error) = last_resort::begin(node.clone()) {
                tracing::warn!(%error, "nobody sees to it that the node stops in time");
            }
        }
    })?;
    Ok(handle)
}

/// Ends the process at the first signal, until closed. For a node that has no data and no clients yet.
///
/// # Errors
/// If the system refuses a thread or a handler.
pub(super) fn exit_at_once() -> io::Result<Handle> {
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let handle = signals.handle();
    threads::spawn("signals", move || {
        if let Some(signal) = signals.forever().next() {
            tracing::info!(signal, "stopped before any core had begun");
            process::exit(0);
        }
    })?;
    Ok(handle)
}

/// Calls `read_anew` at every SIGHUP from now on. Otherwise that signal would end the process, and
/// waiting clients would lose their answers.
///
/// # Errors
/// If the system refuses a thread or a handler.
pub fn on_hangup(read_anew: impl Fn() + Send + 'static) -> io::Result<()> {
    let mut signals = Signals::new([SIGHUP])?;
    let take = move || signals.forever().for_each(|_| read_anew());
    threads::spawn("hangups", take)?;
    Ok(())
}
