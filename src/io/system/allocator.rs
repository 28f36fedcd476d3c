//! The server's allocator keeps freed pages for the thread that has freed them.

/// Gives this thread's free pages back to the system. It looks at every page that the thread has.
#[expect(unsafe_code, reason = "the allocator's safe wrapper has no such call")]
pub(crate) fn purge() {
    // SAFETY: it takes no pointer, and any thread may call it outside the allocator's own functions.
    unsafe { libmimalloc_sys::mi_collect(true) };
}
