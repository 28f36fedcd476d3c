//! The server's allocator, mimalloc. It keeps freed pages for the thread that has freed them.
#![expect(unsafe_code, reason = "an allocator's interface is unsafe")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::c_long;

use libmimalloc_sys::{
    mi_heap_new, mi_heap_t, mi_malloc, mi_option_arena_purge_min_size, mi_option_arena_purge_mult,
    mi_option_set_default, mi_theap_collect, mi_theap_t, mi_zalloc,
};
use mimalloc::MiMalloc;

unsafe extern "C" {
    /// Returns the calling thread's part of `heap`, which it creates if need be. The crate lacks this public function.
    fn mi_heap_theap(heap: *mut mi_heap_t) -> *mut mi_theap_t;
}

/// The alignment of every mimalloc block. Requesting it explicitly would use a slower path that pads the block.
const MIN_ALIGN: usize = 8;

/// The least that mimalloc returns to the OS at once: its smallest page.
const PURGE_KIB_MIN: c_long = 64;

const PATIENT_PURGE_SECONDS: c_long = 60;

/// The global allocator: mimalloc, except that page-aligned blocks come from the system allocator.
///
/// glommio registers such a block of 64 KiB with three rings. Within one of mimalloc's huge pages, that would lock 6 MiB
/// of the 8 that all processes of a user usually share.
#[derive(Debug)]
pub struct Allocator;

/// Forwards a call to mimalloc, or to the system allocator if `$layout` is aligned to 4 KiB or more.
macro_rules! delegate {
    ($layout:ident, $($call:tt)+) => {
        // SAFETY: the caller upholds the `GlobalAlloc` contract, and the arguments are forwarded unchanged.
        unsafe { if $layout.align() < 4_096 { MiMalloc.$($call)+ } else { System.$($call)+ } }
    };
}

// SAFETY: a block keeps its alignment for life, so it always returns to the allocator that gave it.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= MIN_ALIGN {
            // SAFETY: the function takes any size, and `MiMalloc` frees and resizes its blocks.
            return unsafe { mi_malloc(layout.size()) }.cast();
        }
        delegate!(layout, alloc(layout))
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= MIN_ALIGN {
            // SAFETY: the function takes any size, and `MiMalloc` frees and resizes its blocks.
            return unsafe { mi_zalloc(layout.size()) }.cast();
        }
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

/// Has mimalloc keep free pages for a minute, and then return them to the OS without waiting for a whole huge page to be free.
///
/// That splits the huge pages around them, which slows every later lookup. And a busy node needs the pages again, at its next
/// snapshot if not before.
pub(crate) fn purge_patiently() {
    // SAFETY: the function takes any value, and the options are read anew for each purge.
    unsafe {
        mi_option_set_default(mi_option_arena_purge_mult, PATIENT_PURGE_SECONDS);
        mi_option_set_default(mi_option_arena_purge_min_size, PURGE_KIB_MIN);
    }
}

/// Has mimalloc keep free pages for only a second from now on. The RAM that a full node plans with has no room for more.
pub(crate) fn purge_promptly() {
    // SAFETY: the option is one word, so a purge on another thread reads either value.
    unsafe { mi_option_set_default(mi_option_arena_purge_mult, 1) };
}

/// Returns this thread's free pages to the OS. Scans all of the thread's pages.
pub(crate) fn release_free_pages() {
    // SAFETY: `mi_collect` takes no pointer, and any thread may call it from outside the allocator.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

/// Returns to the OS the pages that all threads have already given up, which mimalloc would keep for a while.
pub(crate) fn skip_purge_delay() {
    thread_local! {
        // SAFETY: the function takes no argument.
        static EMPTY_HEAP: *mut mi_heap_t = unsafe { mi_heap_new() };
    }
    // Collecting any heap does that. Collecting the thread's own would also walk its lists of free blocks, and
    // `mi_heap_collect` does just that for a heap that has never allocated.
    let heap = EMPTY_HEAP.with(|it| *it);
    if !heap.is_null() {
        // SAFETY: the heap is never deleted.
        unsafe { mi_theap_collect(mi_heap_theap(heap), true) };
    }
}

/// Keeps the kernel from making further transparent huge pages for the process. Those that exist stay.
///
/// They make lookups faster. But once free pages lie between used ones, `khugepaged` would make all of them resident again.
pub fn stop_using_huge_pages() {
    purge_promptly();
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "transparent huge pages stay in use");
    }
}

#[cfg(test)]
mod tests {
    use sunstar_wal::BLOCK;

    use super::*;

    /// The addresses and usable sizes of several blocks that are allocated at one time.
    fn sample_allocations(size: usize, alignment: usize) -> [(usize, usize); 9] {
        let layout = Layout::from_size_align(size, alignment).unwrap();
        // SAFETY: no size is zero, and each block is freed once, after its last use.
        unsafe {
            std::array::from_fn(|_| Allocator.alloc(layout)).map(|block| {
                let usable = libmimalloc_sys::mi_usable_size(block.cast());
                Allocator.dealloc(block, layout);
                (block.addr(), usable)
            })
        }
    }

    #[test]
    fn words_are_aligned_without_padding() {
        for size in [8, 48, 80, 1_280, 20 << 10, 96 << 10] {
            let blocks = sample_allocations(size, MIN_ALIGN);
            assert_eq!(blocks.map(|it| (it.0 % MIN_ALIGN, it.1)), [(0, size); 9]);
        }
    }

    /// mimalloc's arenas double in size, and have 16 GiB once a node holds 120 GiB. This touches none of it.
    #[test]
    fn an_arena_of_the_largest_size_can_be_made() {
        let mut arena = std::ptr::null_mut();
        // SAFETY: `arena` is valid for a write. The arena is exclusive, so no other test allocates in it.
        let error = unsafe {
            libmimalloc_sys::mi_reserve_os_memory_ex(16 << 30, false, false, true, &raw mut arena)
        };
        assert_eq!(error, 0);
    }

    /// Without block alignment, every log write would need an extra copy.
    #[test]
    fn a_buffer_of_whole_disk_blocks_is_aligned_for_the_disk() {
        for count in (1..40).chain([100, 129, 1_000]) {
            assert_eq!(
                sample_allocations(count * BLOCK, 1).map(|it| it.0 % BLOCK),
                [0; 9],
                "{count}"
            );
        }
    }
}
