//! Signal handling. The first SIGTERM or SIGINT stops the node gracefully, and a second one immediately. SIGHUP does
//! not stop it.

use std::io;
use std::process;
use std::sync::{Arc, OnceLock};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::{Handle, Signals};

use super::last_resort;
use crate::ring::StateSharedByCores;
use crate::system::{exit, service_manager, threads};

/// The exit code of a process that was interrupted twice.
const EXIT_INTERRUPTED: i32 = 130;

/// The handler of stop signals that is in force until a node's cores take over.
static EARLY_HANDLER: OnceLock<Handle> = OnceLock::new();

/// Handles SIGTERM and SIGINT until the returned handle is closed.
///
/// # Errors
/// If the thread or the signal handler cannot be set up.
pub(super) fn watch_stop_signals(node: Arc<StateSharedByCores>) -> io::Result<Handle> {
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    EARLY_HANDLER.get().inspect(|early| early.close());
    let handle = signals.handle();
    threads::spawn("signals", move || {
        for signal in signals.forever() {
            if node.is_stopping() {
                process::exit(EXIT_INTERRUPTED);
            }
            tracing::info!(signal, "stopping; a second signal stops at once");
            service_manager::notify_stopping();
            node.stop();
            if let Err(error) = last_resort::start_watchdog(node.clone()) {
                tracing::warn!(%error, "nobody sees to it that the node stops in time");
            }
        }
    })?;
    Ok(handle)
}

/// Exits on the first signal, until [`watch_stop_signals`] is called. The signals' default action would not do: process 1
/// of a container gets only the signals that it handles.
///
/// # Errors
/// If the thread or the signal handler cannot be set up.
pub(super) fn exit_on_signal() -> io::Result<()> {
    if EARLY_HANDLER.get().is_some() {
        return Ok(());
    }
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    _ = EARLY_HANDLER.set(signals.handle());
    threads::spawn("signals", move || {
        if let Some(signal) = signals.forever().next() {
            tracing::info!(signal, "stopped before any core had begun");
            exit(0);
        }
    })?;
    Ok(())
}

/// Calls `reload` at every SIGHUP from now on. Otherwise that signal would end the process, and waiting clients would
/// lose their answers.
///
/// # Errors
/// If the thread or the signal handler cannot be set up.
pub fn on_sighup(reload: impl Fn() + Send + 'static) -> io::Result<()> {
    let mut signals = Signals::new([SIGHUP])?;
    let take = move || signals.forever().for_each(|_| reload());
    threads::spawn("hangups", take)?;
    Ok(())
}
