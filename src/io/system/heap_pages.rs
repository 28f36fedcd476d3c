//! How full mimalloc's pages are. A page holds blocks of one size, and is freed only when all of them are.
//!
//! | Blocks | Page | A page that was full, once its thread frees a block in it |
//! |---|---|---|
//! | *small*: up to 80 KiB | 64 or 512 KiB | is listed for that thread again |
//! | *large*: up to 512 KiB | 4 MiB | stays *abandoned*: no thread lists it, until one needs its free blocks |
//!
//! mimalloc's public functions see only listed pages. So a large block's page is looked up with two internal ones, and
//! `Cargo.toml` names the exact version. `.cargo/config.toml` turns the pages of 4 MiB on.
#![expect(unsafe_code, reason = "an allocator's interface is unsafe")]

use std::ffi::c_void;
use std::mem::MaybeUninit;
use std::ptr::null_mut;

use libmimalloc_sys::{
    mi_block_visit_fun, mi_heap_area_t, mi_heap_t, mi_theap_get_default, mi_theap_t,
    mi_unsafe_heap_page_is_under_utilized,
};
use sunstar_reactor::{BlockSelector, HeapBlock};

const SMALL_BLOCK_BYTES_MAX: usize = 80 << 10;

unsafe extern "C" {
    fn mi_theap_visit_blocks(
        thread_heap: *const mi_theap_t,
        visits_blocks: bool,
        visitor: mi_block_visit_fun,
        argument: *mut c_void,
    ) -> bool;
    #[link_name = "_mi_safe_ptr_page"]
    fn mi_page_of(address: *const c_void) -> *mut c_void;
    #[link_name = "_mi_heap_area_init"]
    fn mi_describe_page(area: *mut mi_heap_area_t, page: *mut c_void);
}

/// Selects the blocks in sparse pages. A copy goes into the page that the allocator is filling.
#[derive(Debug, Default)]
pub(crate) struct SparsePages {
    /// The most that is in use of a sparse page.
    used_percent_max: usize,
    includes_small_blocks: bool,
    /// The page of the large block that was last asked about.
    source_page: Option<*mut c_void>,
    pub(crate) moved_small_bytes: u64,
    pub(crate) moved_large_bytes: u64,
}

impl SparsePages {
    pub(crate) fn new(used_percent_max: usize, includes_small_blocks: bool) -> Self {
        Self { used_percent_max, includes_small_blocks, ..Self::default() }
    }
}

impl BlockSelector for SparsePages {
    fn should_move(&mut self, block: HeapBlock<'_>) -> bool {
        let percent = self.used_percent_max;
        if block.bytes() > SMALL_BLOCK_BYTES_MAX {
            let page = page_of(block);
            self.source_page = page.map(|it| it.blocks);
            return page.is_some_and(|it| {
                let was_full = it.committed == it.reserved;
                was_full && 100 * it.used * it.full_block_size <= percent * it.committed
            });
        }
        let address = block.address().cast_mut().cast();
        self.includes_small_blocks
            // SAFETY: as in `page_of`.
            && unsafe { mi_unsafe_heap_page_is_under_utilized(null_mut(), address, percent) }
    }

    fn block_bytes_min(&self) -> u64 {
        if self.includes_small_blocks { 0 } else { SMALL_BLOCK_BYTES_MAX as u64 + 1 }
    }

    fn on_moved(&mut self, block: HeapBlock<'_>) {
        if block.bytes() <= SMALL_BLOCK_BYTES_MAX {
            self.moved_small_bytes += block.bytes() as u64;
        } else if page_of(block).map(|it| it.blocks) != self.source_page {
            // A move within the page that is being filled is no progress. If it counted, passes would never end.
            self.moved_large_bytes += block.bytes() as u64;
        }
    }
}

/// Returns the bytes of the free small blocks in this thread's pages. Visits each page that is not full.
pub(crate) fn free_small_block_bytes() -> u64 {
    unsafe extern "C" fn add_page(
        _: *const mi_heap_t,
        page: *const mi_heap_area_t,
        _: *mut c_void,
        _: usize,
        sum: *mut c_void,
    ) -> bool {
        // SAFETY: mimalloc passes a valid description, and the argument that it was given below.
        let (page, sum) = unsafe { (&*page, &mut *sum.cast::<u64>()) };
        if page.full_block_size <= SMALL_BLOCK_BYTES_MAX {
            *sum += (page.committed - page.used * page.full_block_size) as u64;
        }
        true
    }
    let mut sum = 0_u64;
    // SAFETY: only this thread changes its lists of pages, and the visitor neither allocates nor frees.
    unsafe {
        mi_theap_visit_blocks(mi_theap_get_default(), false, add_page, (&raw mut sum).cast());
    }
    sum
}

/// Describes the page of `block`, unless another allocator gave it.
fn page_of(block: HeapBlock<'_>) -> Option<mi_heap_area_t> {
    let mut area = MaybeUninit::uninit();
    // SAFETY: the lookup takes any address, and a live block keeps its page alive. Another thread may have adopted the
    // page and be changing its counts. Those are single words, and a stale one costs no more than a poor choice.
    unsafe {
        let page = mi_page_of(block.address().cast());
        (!page.is_null()).then(|| {
            mi_describe_page(area.as_mut_ptr(), page);
            area.assume_init()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use libmimalloc_sys::{mi_free, mi_zalloc};

    use super::*;

    /// A block of mimalloc, which is not the global allocator of the tests.
    struct Allocation(*mut c_void, usize);

    impl Allocation {
        fn new(bytes: usize) -> Self {
            // SAFETY: the function takes any size.
            Self(unsafe { mi_zalloc(bytes) }, bytes)
        }

        fn block(&self) -> HeapBlock<'_> {
            // SAFETY: that many bytes were allocated and zeroed.
            HeapBlock::of(unsafe { std::slice::from_raw_parts(self.0.cast::<u8>(), self.1) })
        }
    }

    impl Drop for Allocation {
        fn drop(&mut self) {
            // SAFETY: nothing else frees the block.
            unsafe { mi_free(self.0) };
        }
    }

    /// Moves the blocks of sparse pages, and returns their bytes.
    fn pass(all: &mut [Allocation]) -> u64 {
        let mut selector = SparsePages::new(80, true);
        for allocation in all {
            if selector.should_move(allocation.block()) {
                *allocation = Allocation::new(allocation.1);
                selector.on_moved(allocation.block());
            }
        }
        selector.moved_small_bytes + selector.moved_large_bytes
    }

    fn page_count(all: &[Allocation]) -> usize {
        all.iter().map(|it| page_of(it.block()).unwrap().blocks).collect::<BTreeSet<_>>().len()
    }

    #[test]
    fn moving_the_selected_blocks_frees_the_sparse_pages_of_every_size() {
        let limit = SMALL_BLOCK_BYTES_MAX;
        for (bytes, count) in [(640, 4_000), (limit, 200), (limit + 1, 500)] {
            let mut all: Vec<_> = (0..count).map(|_| Allocation::new(bytes)).collect();
            assert_eq!(pass(&mut all), 0, "{bytes}: full pages");
            let (pages, free_before) = (page_count(&all), free_small_block_bytes());
            let mut kept: Vec<_> = all.drain(..).step_by(5).collect();
            fastrand::Rng::with_seed(1).shuffle(&mut kept);
            let is_seen = free_small_block_bytes() > free_before + (bytes * count / 2) as u64;
            assert_eq!(is_seen, bytes <= limit, "{bytes}");
            assert!((0..4).any(|_| pass(&mut kept) == 0), "{bytes}: the passes end");
            assert!(
                page_count(&kept) <= pages / 5 + 2,
                "{bytes}: {} of {pages}",
                page_count(&kept)
            );
        }
    }
}
