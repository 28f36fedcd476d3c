//! A sparse array indexed by slot. Memory is allocated only for blocks of slots that were written.

use sunstar_base::{SLOT_COUNT, Slot};

use crate::cache::prefetch;

const SLOTS_PER_BLOCK: usize = 64;

/// One value per slot. Unwritten slots have the default value.
#[derive(Default)]
pub(crate) struct SlotArray<T> {
    /// The per-slot values, in lazily allocated blocks of `SLOTS_PER_BLOCK`. Empty until the first write.
    value_blocks: Vec<Option<Box<[T; SLOTS_PER_BLOCK]>>>,
}

impl<T: Copy + Default> SlotArray<T> {
    #[inline]
    pub(crate) fn get(&self, slot: Slot) -> T {
        let block =
            self.value_blocks.get(slot.position() / SLOTS_PER_BLOCK).and_then(Option::as_ref);
        block.map_or_else(T::default, |block| block[slot.position() % SLOTS_PER_BLOCK])
    }

    #[inline]
    pub(crate) fn prefetch(&self, slot: Slot) {
        if let Some(Some(block)) = self.value_blocks.get(slot.position() / SLOTS_PER_BLOCK) {
            prefetch(&block[slot.position() % SLOTS_PER_BLOCK]);
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, slot: Slot) -> &mut T {
        if self.value_blocks.is_empty() {
            self.value_blocks.resize(usize::from(SLOT_COUNT) / SLOTS_PER_BLOCK, None);
        }
        let block = &mut self.value_blocks[slot.position() / SLOTS_PER_BLOCK];
        &mut block.get_or_insert_with(|| Box::new([T::default(); SLOTS_PER_BLOCK]))
            [slot.position() % SLOTS_PER_BLOCK]
    }
}
