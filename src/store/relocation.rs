//! Moves allocations to new addresses, so that the allocator can free pages that are nearly empty.
//!
//! The store only walks its structures. A [`BlockSelector`], which knows the allocator, says which blocks to move.
//!
//! **Invariant:** a relocation changes nothing but addresses, and is not metered. It leaves alone whatever a clone
//! shares: a copy would take more memory, and exports and estimates recognize what is unchanged by its address.

use std::marker::PhantomData;
use std::mem;
use std::ops::Deref;
use std::rc::Rc;

/// Copying this many bytes takes about as long as visiting one block, which is the unit of a step's budget.
const BYTES_PER_VISIT: usize = 256;

/// Larger blocks never move, which bounds a step. The server's allocator gives each of them a page of its own.
const MOVED_BYTES_MAX: usize = 512 << 10;

/// An allocation that is live for `'a`.
#[derive(Clone, Copy, Debug)]
pub struct HeapBlock<'a> {
    address: *const u8,
    bytes: usize,
    lifetime: PhantomData<&'a ()>,
}

/// Chooses the blocks that move.
pub trait BlockSelector {
    /// Returns whether `block` should move.
    fn should_move(&mut self, block: HeapBlock<'_>) -> bool;

    /// Returns the size below which no block is selected. A walk leaves out what is too small to hold such a block.
    fn block_bytes_min(&self) -> u64 {
        0
    }

    /// Reports the new place of the block that was last asked about, if it could move.
    fn on_moved(&mut self, _block: HeapBlock<'_>) {}
}

/// Where a walk over a group's keys continues. The keys may change in between: some are then missed or visited twice.
#[derive(Clone, Copy, Debug, Default)]
pub struct RelocationCursor {
    pub(crate) slot: usize,
    /// The position in the slot's table.
    pub(crate) entry: usize,
    /// The position within a large collection or a long string.
    pub(crate) part: usize,
}

/// One step of a walk, with its budget and its results.
pub struct Relocation<'a> {
    selector: &'a mut dyn BlockSelector,
    visits_left: usize,
    /// The number of blocks that have moved.
    pub moved_blocks: u64,
    /// The number of blocks that the selector has left in place.
    pub kept_blocks: u64,
    /// The number of keys of which a block has moved. A large value counts in each step that visits it.
    pub moved_keys: u64,
    /// The number of keys of which no block has moved.
    pub kept_keys: u64,
    /// Whether something was left out because it is shared or in use, so that a later walk may move more.
    pub has_skipped: bool,
}

impl<'a> HeapBlock<'a> {
    /// Returns the allocation that holds `content`.
    pub const fn of<T: ?Sized>(content: &'a T) -> Self {
        let address = std::ptr::from_ref(content).cast();
        Self { address, bytes: size_of_val(content), lifetime: PhantomData }
    }

    /// Returns an address within the block.
    pub const fn address(self) -> *const u8 {
        self.address
    }

    /// Returns the block's size, without any reference counts.
    pub const fn bytes(self) -> usize {
        self.bytes
    }
}

impl<'a> Relocation<'a> {
    /// Begins a step that ends after about `visits_max` blocks, or fewer if it copies them.
    pub fn new(selector: &'a mut dyn BlockSelector, visits_max: usize) -> Self {
        Self {
            selector,
            visits_left: visits_max.max(1),
            moved_blocks: 0,
            kept_blocks: 0,
            moved_keys: 0,
            kept_keys: 0,
            has_skipped: false,
        }
    }

    /// Lets the step go on for about `visits` more blocks.
    pub const fn extend(&mut self, visits: usize) {
        self.visits_left += visits;
    }

    pub(crate) fn block_bytes_min(&self) -> u64 {
        self.selector.block_bytes_min()
    }

    pub(crate) const fn is_spent(&self) -> bool {
        self.visits_left == 0
    }

    pub(crate) const fn spend(&mut self, visits: usize) {
        self.visits_left = self.visits_left.saturating_sub(visits);
    }

    /// Visits a reference-counted node, and returns it unless it is shared. `empty` makes what is left behind to be
    /// freed, which spares a clone of all that the node refers to.
    pub(crate) fn visit_rc<'n, T>(
        &mut self,
        node: &'n mut Rc<T>,
        empty: impl FnOnce() -> T,
    ) -> Option<&'n mut T> {
        let Some(content) = Rc::get_mut(node) else {
            self.spend(1);
            self.has_skipped = true;
            return None;
        };
        if self.should_move(HeapBlock::of(content)) {
            *node = Rc::new(mem::replace(content, empty()));
            self.record_move(HeapBlock::of(&**node));
        }
        Rc::get_mut(node)
    }

    /// Visits bytes that have their reference count in the same block.
    pub(crate) fn visit_counted_bytes<P>(&mut self, bytes: &mut P, ref_count: fn(&P) -> usize)
    where
        P: Deref<Target = [u8]> + for<'b> From<&'b [u8]>,
    {
        // Ask the selector first: reading the reference count misses the cache.
        if !self.should_move(HeapBlock::of(&**bytes)) {
            return;
        }
        if ref_count(bytes) == 1 {
            *bytes = P::from(&**bytes);
            self.record_move(HeapBlock::of(&**bytes));
        } else {
            self.has_skipped = true;
        }
    }

    pub(crate) fn visit_box<T>(&mut self, node: &mut Box<T>, empty: impl FnOnce() -> T) {
        if self.should_move(HeapBlock::of(&**node)) {
            let moved = Box::new(mem::replace(&mut **node, empty()));
            *node = moved;
            self.record_move(HeapBlock::of(&**node));
        }
    }

    pub(crate) fn visit_slice<T: Clone>(&mut self, items: &mut Box<[T]>) {
        if self.should_move(HeapBlock::of(&**items)) {
            *items = Box::from(&**items);
            self.record_move(HeapBlock::of(&**items));
        }
    }

    pub(crate) fn visit_vec<T>(&mut self, items: &mut Vec<T>) {
        let bytes = items.capacity() * size_of::<T>();
        if self.should_move(HeapBlock { bytes, ..HeapBlock::of(items.as_slice()) }) {
            let mut moved = Vec::with_capacity(items.capacity());
            moved.append(items);
            *items = moved;
            self.record_move(HeapBlock { bytes, ..HeapBlock::of(items.as_slice()) });
        }
    }

    fn should_move(&mut self, block: HeapBlock<'_>) -> bool {
        self.spend(1);
        if !(1..=MOVED_BYTES_MAX).contains(&block.bytes) {
            return false;
        }
        let should_move = self.selector.should_move(block);
        self.kept_blocks += u64::from(!should_move);
        should_move
    }

    fn record_move(&mut self, block: HeapBlock<'_>) {
        self.spend(1 + block.bytes / BYTES_PER_VISIT);
        self.moved_blocks += 1;
        self.selector.on_moved(block);
    }
}
