//! How a core's thread shares its CPU with others.

use std::io;

use rustix::thread::{CpuSet, sched_setaffinity};

/// Keeps this thread, and those that it starts, on one CPU.
pub(crate) fn pin_to(cpu: usize) -> io::Result<()> {
    let mut cpus = CpuSet::new();
    cpus.set(cpu);
    Ok(sched_setaffinity(None, &cpus)?)
}

/// Keeps a thread that this one wakes from preempting it in the middle of a turn.
///
/// Cores that share CPUs (`--overprovisioned`) wake each other with every message they send. By
/// default the one that is woken may run at once: in the middle of the other's turn, on the little
/// that has been sent so far. `SCHED_BATCH` (sched(7)) leaves the turn whole, so that the other one
/// finds all of it: turns are larger, and a write costs less CPU time.
///
/// # Errors
/// If the system refuses; nothing depends on it but efficiency.
#[expect(unsafe_code, reason = "no safe wrapper among our libraries sets a scheduling policy")]
pub(crate) fn finish_turns_undisturbed() -> io::Result<()> {
    let this_thread = 0;
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: `parameters` lives through the call, which only reads it, and concerns this thread.
    let result =
        unsafe { libc::sched_setscheduler(this_thread, libc::SCHED_BATCH, &raw const parameters) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
