//! Keeps background threads off the CPU of a pinned host, which they would inherit.

use rustix::process::getpid;
use rustix::thread::{sched_getaffinity, sched_getcpu, sched_setaffinity};

/// Moves a new thread that has inherited a single CPU to the main thread's other CPUs.
pub(super) fn leave_pinned_cpu() {
    if sched_getaffinity(None).is_ok_and(|inherited| inherited.count() == 1)
        && let Ok(mut cpus) = sched_getaffinity(Some(getpid()))
    {
        cpus.unset(sched_getcpu());
        // If there is no other CPU, this fails and the thread stays.
        _ = sched_setaffinity(None, &cpus);
    }
}
