//! A value for each slot, found by its number. Only runs of slots that were written take memory.

use sunstar_base::{SLOT_COUNT, Slot};

/// Slots whose values are allocated together.
const RUN: usize = 64;

/// A slot that was never written has the default.
#[derive(Default)]
pub(crate) struct BySlot<T> {
    /// Empty until something is written.
    runs: Vec<Option<Box<[T; RUN]>>>,
}

impl<T: Copy + Default> BySlot<T> {
    #[inline]
    pub(crate) fn get(&self, slot: Slot) -> T {
        let run = self.runs.get(slot.position() / RUN).and_then(Option::as_ref);
        run.map_or_else(T::default, |run| run[slot.position() % RUN])
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, slot: Slot) -> &mut T {
        if self.runs.is_empty() {
            self.runs.resize(usize::from(SLOT_COUNT) / RUN, None);
        }
        let run = &mut self.runs[slot.position() / RUN];
        &mut run.get_or_insert_with(|| Box::new([T::default(); RUN]))[slot.position() % RUN]
    }
}
