//! Counts the system calls with which a core waits, moves bytes and wakes others, for `/status`.

use std::cell::Cell;

thread_local! {
    static CALLS: Cell<u64> = const { Cell::new(0) };
}

/// Counts one system call of this thread.
pub(crate) fn count() {
    CALLS.set(CALLS.get() + 1);
}

/// How many system calls this thread has counted.
pub(crate) fn so_far() -> u64 {
    CALLS.get()
}
