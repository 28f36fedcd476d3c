//! Counts a core's system calls for waiting, I/O and wake-ups, as shown in `/status`.

use std::cell::Cell;

thread_local! {
    static CALLS: Cell<u64> = const { Cell::new(0) };
}

pub(crate) fn count_syscall() {
    CALLS.set(CALLS.get() + 1);
}

/// How many system calls this thread has counted.
pub(crate) fn syscall_total() -> u64 {
    CALLS.get()
}
