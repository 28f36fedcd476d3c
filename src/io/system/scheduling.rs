//! How a core's thread shares its CPU with others.

use std::io;

/// Selects `SCHED_BATCH` (sched(7)), so that a woken core does not preempt another in the middle of an event-loop turn.
///
/// Cores that share CPUs (`--overprovisioned`) wake each other with every message. By default the woken core may run
/// immediately, and process only the few messages sent so far. Letting the sender finish its turn yields larger batches
/// and less CPU time per write.
///
/// # Errors
/// If the policy cannot be set, which only affects efficiency.
#[expect(unsafe_code, reason = "no safe wrapper among our libraries sets a scheduling policy")]
pub(crate) fn use_batch_scheduling() -> io::Result<()> {
    let this_thread = 0;
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: `parameters` lives through the call, which only reads it, and concerns this thread.
    let result =
        unsafe { libc::sched_setscheduler(this_thread, libc::SCHED_BATCH, &raw const parameters) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
