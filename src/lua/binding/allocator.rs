//! The memory of one Lua state. Small blocks that a run frees go to the next run, while they are still in the processor's
//! caches. Each block comes from the global allocator by itself, so a list that is full can give any block back.

use std::alloc::{self, Layout};
use std::ffi::c_void;
use std::ptr::{self, null_mut};

/// Small blocks have a multiple of this size. Also the alignment of all blocks.
const GRAIN: usize = 8;

const SMALL_MAX: usize = 256;

/// Bytes that are kept of each size, at most.
const LIST_BYTES_MAX: usize = 16 << 10;

/// Free blocks of one size. Each begins with the address of the next.
#[derive(Clone, Copy)]
struct List {
    first: *mut u8,
    bytes: usize,
}

pub(super) struct Allocator {
    /// By size in grains.
    lists: [List; SMALL_MAX / GRAIN + 1],
    /// Zero under stress, so that Valgrind sees every block freed.
    pub(super) list_bytes_max: usize,
}

impl Allocator {
    pub(super) const fn new() -> Self {
        Self { lists: [List { first: null_mut(), bytes: 0 }; _], list_bytes_max: LIST_BYTES_MAX }
    }

    /// Lua's `lua_Alloc`. Returns null if there is no memory, and Lua then aborts.
    ///
    /// # Safety
    /// `context` is an allocator that nobody else uses meanwhile. `block` is null, or one of its blocks of `old_size` bytes.
    pub(super) unsafe extern "C" fn reallocate(
        context: *mut c_void,
        block: *mut u8,
        old_size: usize,
        size: usize,
    ) -> *mut u8 {
        // SAFETY: the caller's promise.
        let this = unsafe { &mut *context.cast::<Self>() };
        if block.is_null() {
            return if size == 0 { null_mut() } else { this.allocate(size) };
        }
        if size == 0 {
            // SAFETY: the caller's promise.
            unsafe { this.free(block, old_size) };
            return null_mut();
        }
        // SAFETY: the caller's promise.
        unsafe { this.resize(block, old_size, size) }
    }

    /// `size` is not zero.
    #[inline]
    fn allocate(&mut self, size: usize) -> *mut u8 {
        let Some(layout) = layout_of(size) else { return null_mut() };
        match self.lists.get_mut(layout.size() / GRAIN) {
            Some(list) if !list.first.is_null() => {
                let block = list.first;
                // SAFETY: `free` has written the next address there.
                list.first = unsafe { block.cast::<*mut u8>().read_unaligned() };
                list.bytes -= layout.size();
                block
            }
            // SAFETY: the size is not zero.
            _ => unsafe { alloc::alloc(layout) },
        }
    }

    /// # Safety
    /// `block` was allocated with `size`, and is not used again.
    #[inline]
    unsafe fn free(&mut self, block: *mut u8, size: usize) {
        let layout = layout_of(size).expect("it was allocated");
        match self.lists.get_mut(layout.size() / GRAIN) {
            Some(list) if list.bytes < self.list_bytes_max => {
                // SAFETY: a block has at least one grain, and is ours now.
                unsafe { block.cast::<*mut u8>().write_unaligned(list.first) };
                *list = List { first: block, bytes: list.bytes + layout.size() };
            }
            // SAFETY: every block comes from the global allocator with this layout.
            _ => unsafe { alloc::dealloc(block, layout) },
        }
    }

    /// # Safety
    /// As for `free`, and `size` is not zero.
    #[inline(never)]
    unsafe fn resize(&mut self, block: *mut u8, old_size: usize, size: usize) -> *mut u8 {
        let (Some(old), Some(new)) = (layout_of(old_size), layout_of(size)) else {
            return null_mut();
        };
        if old_size.min(size) > SMALL_MAX {
            // SAFETY: the block has the old layout, and the new size is that of a layout.
            return unsafe { alloc::realloc(block, old, new.size()) };
        }
        let moved = self.allocate(size);
        if !moved.is_null() {
            // SAFETY: both blocks have the smaller size, and the old one is not free yet, so they differ.
            unsafe {
                ptr::copy_nonoverlapping(block, moved, old_size.min(size));
                self.free(block, old_size);
            }
        }
        moved
    }
}

impl Drop for Allocator {
    fn drop(&mut self) {
        self.list_bytes_max = 0;
        for grains in 1..self.lists.len() {
            while !self.lists[grains].first.is_null() {
                let block = self.allocate(grains * GRAIN);
                // SAFETY: allocated just now, with this size.
                unsafe { self.free(block, grains * GRAIN) };
            }
        }
    }
}

#[inline]
fn layout_of(size: usize) -> Option<Layout> {
    Layout::from_size_align(size, GRAIN).ok().map(|layout| layout.pad_to_align())
}
