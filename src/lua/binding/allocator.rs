//! The allocator of one Lua state. Freed small blocks are reused by the next script run, while they are still in the
//! CPU cache. Each block is a separate global allocation, so a full free list can release any block.

use std::alloc::{self, Layout};
use std::ffi::c_void;
use std::ptr::{self, null_mut};

/// The size granularity of small blocks, and the alignment of all blocks.
const SIZE_GRANULARITY: usize = 8;

const SMALL_BLOCK_BYTES_MAX: usize = 256;

const FREE_LIST_BYTES_MAX: usize = 16 << 10;

/// Free blocks of one size. Each begins with the address of the next.
#[derive(Clone, Copy)]
struct FreeList {
    first: *mut u8,
    bytes: usize,
}

pub(super) struct Allocator {
    /// The free lists, indexed by block size divided by `SIZE_GRANULARITY`.
    free_lists: [FreeList; SMALL_BLOCK_BYTES_MAX / SIZE_GRANULARITY + 1],
    /// The maximum bytes per free list. Zero in stress tests, so that Valgrind sees every block freed.
    pub(super) list_bytes_max: usize,
}

impl Allocator {
    pub(super) const fn new() -> Self {
        let empty = FreeList { first: null_mut(), bytes: 0 };
        Self { free_lists: [empty; _], list_bytes_max: FREE_LIST_BYTES_MAX }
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
        // SAFETY: the caller guarantees that `context` is an allocator that nothing else is using.
        let this = unsafe { &mut *context.cast::<Self>() };
        if block.is_null() {
            return if size == 0 { null_mut() } else { this.allocate(size) };
        }
        if size == 0 {
            // SAFETY: the caller guarantees that `block` is from this allocator and has `old_size` bytes.
            unsafe { this.free(block, old_size) };
            return null_mut();
        }
        // SAFETY: the caller guarantees that `block` is from this allocator and has `old_size` bytes.
        unsafe { this.resize(block, old_size, size) }
    }

    /// Allocates `size` bytes, which must not be zero, preferring a free list.
    #[inline]
    fn allocate(&mut self, size: usize) -> *mut u8 {
        let Some(layout) = layout_of(size) else { return null_mut() };
        match self.free_lists.get_mut(layout.size() / SIZE_GRANULARITY) {
            Some(list) if !list.first.is_null() => {
                let block = list.first;
                // SAFETY: `free` stored the next block's address at the start of this block.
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
        match self.free_lists.get_mut(layout.size() / SIZE_GRANULARITY) {
            Some(list) if list.bytes < self.list_bytes_max => {
                // SAFETY: every block is large enough for a pointer, and the caller has given this one up.
                unsafe { block.cast::<*mut u8>().write_unaligned(list.first) };
                *list = FreeList { first: block, bytes: list.bytes + layout.size() };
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
        if old_size.min(size) > SMALL_BLOCK_BYTES_MAX {
            // SAFETY: the block was allocated with the old layout, and the new size comes from a valid `Layout`.
            return unsafe { alloc::realloc(block, old, new.size()) };
        }
        let moved = self.allocate(size);
        if !moved.is_null() {
            // SAFETY: both blocks have at least the copied size, and cannot overlap because the old one is still allocated.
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
        for size_class in 1..self.free_lists.len() {
            while !self.free_lists[size_class].first.is_null() {
                let block = self.allocate(size_class * SIZE_GRANULARITY);
                // SAFETY: allocated just now, with this size.
                unsafe { self.free(block, size_class * SIZE_GRANULARITY) };
            }
        }
    }
}

#[inline]
fn layout_of(size: usize) -> Option<Layout> {
    Layout::from_size_align(size, SIZE_GRANULARITY).ok().map(|layout| layout.pad_to_align())
}
