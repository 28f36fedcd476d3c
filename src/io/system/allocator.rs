//! The server's allocator, mimalloc. It keeps freed pages for the thread that has freed them.
#![expect(unsafe_code, reason = "an allocator's interface is unsafe")]

use std::alloc::{GlobalAlloc, Layout, System};

use mimalloc::MiMalloc;

/// mimalloc, but for blocks that are aligned to a page, which the system's allocator gives.
///
/// glommio registers such a block of 64 KiB with three rings. Within one of mimalloc's huge pages, that would lock 6 MiB
/// of the 8 that all processes of a user usually share.
#[derive(Debug)]
pub struct Allocator;

/// Calls the allocator that owns the blocks of `$layout`.
macro_rules! delegate {
    ($layout:ident, $($call:tt)+) => {
        // SAFETY: the caller's promises are passed on unchanged.
        unsafe { if $layout.align() < 4_096 { MiMalloc.$($call)+ } else { System.$($call)+ } }
    };
}

// SAFETY: a block keeps its alignment for life, so it always returns to the allocator that gave it.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        delegate!(layout, alloc(layout))
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        delegate!(layout, alloc_zeroed(layout))
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        delegate!(layout, dealloc(block, layout));
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        delegate!(layout, realloc(block, layout, size))
    }
}

/// Gives this thread's free pages back to the system. It looks at every page that the thread has.
pub(crate) fn purge() {
    // SAFETY: it takes no pointer, and any thread may call it outside the allocator's own functions.
    unsafe { libmimalloc_sys::mi_collect(true) };
}
