//! A chunked copy-on-write vector: a clone copies references, and a write copies only its own chunk.
//!
//! This keeps writes cheap during a snapshot, even if a slot has many keys with large values.
//!
//! ```text
//! ChunkedVec ─┬ sections ── Section (Rc) ── 254 chunks (Rc)     only in a large vector
//!             └ tail ────────────────── up to 254 chunks (Rc)
//! ```
//!
//! Each reference that is cloned or dropped costs a cache miss. Without sections, the first write to a slot with
//! millions of keys would stop its core for that, and so would the end of the snapshot.

use std::rc::Rc;
use std::{array, mem};

use crate::cache::{prefetch, prefetch_count};
use crate::relocation::Relocation;
use crate::tree::LazyFreeHandle;

/// The number of items per chunk. Nine entries and the reference counts exactly fill an allocator size class.
pub const CHUNK_LEN: usize = 9;

/// The number of chunks per section, which also fills a size class.
const SECTION_CHUNKS: usize = 254;

/// The number of items per section.
pub(crate) const SECTION_LEN: usize = SECTION_CHUNKS * CHUNK_LEN;

/// A chunk or a section is `None` only after [`ChunkedVec::release_chunks_before`].
type Chunk<T> = Option<Rc<[T; CHUNK_LEN]>>;
type Section<T> = Option<Rc<[Chunk<T>; SECTION_CHUNKS]>>;

const RELEASED_PANIC_MSG: &str = "released items are not written";

/// A dense vector stored in reference-counted chunks. All chunks but the last are full, and none is empty.
#[derive(Clone, Default)]
pub(crate) struct ChunkedVec<T: 'static> {
    sections: Box<[Section<T>]>,
    /// The chunks after the last section.
    tail: Vec<Chunk<T>>,
    /// The number of items. The rest of the last chunk holds default values.
    len: usize,
    /// The queue that frees the sections once the vector is dropped.
    pub(super) lazy_free: LazyFreeHandle,
}

impl<T: Clone + Default> ChunkedVec<T> {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(crate) fn get(&self, position: usize) -> Option<&T> {
        let chunk = self.chunk_ref(position / CHUNK_LEN).filter(|_| position < self.len)?;
        Some(&chunk[position % CHUNK_LEN])
    }

    #[inline]
    pub(crate) fn prefetch_chunk_address(&self, position: usize) {
        self.chunk_place(position / CHUNK_LEN).into_iter().for_each(prefetch);
    }

    #[inline]
    pub(crate) fn prefetch_chunk_count(&self, position: usize) {
        self.chunk_ref(position / CHUNK_LEN).into_iter().for_each(|it| prefetch_count(&**it));
    }

    /// Returns a mutable reference to the item at `position`.
    ///
    /// # Panics
    /// If there is none.
    #[inline]
    pub(crate) fn get_mut(&mut self, position: usize) -> &mut T {
        assert!(position < self.len, "item {position} of {}", self.len);
        let chunk = self.chunk_mut(position / CHUNK_LEN).as_mut().expect(RELEASED_PANIC_MSG);
        &mut Rc::make_mut(chunk)[position % CHUNK_LEN]
    }

    pub(crate) fn push(&mut self, item: T) {
        if self.len.is_multiple_of(CHUNK_LEN) {
            if self.tail.len() == SECTION_CHUNKS {
                self.move_tail_into_section();
            }
            self.tail.push(Some(Rc::default()));
        }
        self.len += 1;
        *self.get_mut(self.len - 1) = item;
    }

    pub(crate) const fn chunk_count(&self) -> usize {
        self.len.div_ceil(CHUNK_LEN)
    }

    /// Returns the items of chunk `number`, or an empty slice if it does not exist.
    #[inline]
    pub(crate) fn chunk(&self, number: usize) -> &[T] {
        let Some(chunk) = self.chunk_ref(number) else { return &[] };
        &chunk[..(self.len - number * CHUNK_LEN).min(CHUNK_LEN)]
    }

    /// Returns whether `other` shares chunk `number`, which implies equal items because writes copy shared chunks.
    pub(crate) fn shares_chunk(&self, other: &Self, number: usize) -> bool {
        let (ours, theirs) = (self.chunk_ref(number), other.chunk_ref(number));
        ours.zip(theirs).is_some_and(|(ours, theirs)| Rc::ptr_eq(ours, theirs))
    }

    /// Drops the chunks below `number`, which must exist. All other items keep their positions.
    pub(crate) fn release_chunks_before(&mut self, number: usize) {
        let section = number / SECTION_CHUNKS;
        let held = self.sections[..section].iter_mut().rev().map_while(Option::take);
        held.for_each(drop);
        (section * SECTION_CHUNKS..number).for_each(|number| *self.chunk_mut(number) = None);
    }

    /// Drops the chunks that are not needed for the first `len` items.
    pub(crate) fn truncate_chunks(&mut self, len: usize) {
        let count = len.div_ceil(CHUNK_LEN);
        while count < self.tail_start() {
            self.replace_tail_with_section();
        }
        self.tail.truncate(count - self.tail_start());
        self.len = self.len.min(count * CHUNK_LEN);
    }

    /// Removes the item at `position`; the last one takes its place.
    ///
    /// # Panics
    /// If there is none.
    pub(crate) fn swap_remove(&mut self, position: usize) -> T {
        let mut item = mem::take(self.get_mut(self.len - 1));
        self.len -= 1;
        if position != self.len {
            assert!(position < self.len, "item {position} of {}", self.len + 1);
            mem::swap(self.get_mut(position), &mut item);
        }
        self.truncate_chunks(self.len);
        if self.tail.len() * 4 < self.tail.capacity() {
            self.tail.shrink_to(self.tail.len() * 2);
        }
        item
    }

    /// Returns the number of the tail's first chunk.
    #[inline]
    const fn tail_start(&self) -> usize {
        // Every lookup comes here, so skip the overflow check.
        self.sections.len().wrapping_mul(SECTION_CHUNKS)
    }

    #[inline]
    fn chunk_ref(&self, number: usize) -> Option<&Rc<[T; CHUNK_LEN]>> {
        self.chunk_place(number)?.as_ref()
    }

    #[inline]
    fn chunk_place(&self, number: usize) -> Option<&Chunk<T>> {
        match number.checked_sub(self.tail_start()) {
            Some(in_tail) => self.tail.get(in_tail),
            None => Some(
                &self.sections.get(number / SECTION_CHUNKS)?.as_ref()?[number % SECTION_CHUNKS],
            ),
        }
    }

    /// Returns the reference to chunk `number` for writing. First copies its section if a clone shares that.
    #[inline]
    fn chunk_mut(&mut self, number: usize) -> &mut Chunk<T> {
        match number.checked_sub(self.tail_start()) {
            Some(in_tail) => &mut self.tail[in_tail],
            None => self.section_chunk_mut(number),
        }
    }

    #[inline(never)]
    fn section_chunk_mut(&mut self, number: usize) -> &mut Chunk<T> {
        let section = self.sections[number / SECTION_CHUNKS].as_mut().expect(RELEASED_PANIC_MSG);
        &mut Rc::make_mut(section)[number % SECTION_CHUNKS]
    }

    #[cold]
    fn move_tail_into_section(&mut self) {
        let mut sections = mem::take(&mut self.sections).into_vec();
        sections.reserve_exact(1);
        sections.push(Some(Rc::new(array::from_fn(|at| self.tail[at].take()))));
        (self.sections, self.tail) = (sections.into(), Vec::new());
    }

    #[cold]
    fn replace_tail_with_section(&mut self) {
        let mut sections = mem::take(&mut self.sections).into_vec();
        let last = sections.pop().flatten().map_or([const { None }; _], Rc::unwrap_or_clone);
        (self.sections, self.tail) = (sections.into(), last.into());
    }

    /// Relocates chunk `number`, which must exist, and what leads to it. Returns its items unless a clone shares them.
    pub(super) fn relocate_chunk(
        &mut self,
        number: usize,
        step: &mut Relocation<'_>,
    ) -> Option<&mut [T]> {
        if number == 0 {
            step.visit_slice(&mut self.sections);
            step.visit_vec(&mut self.tail);
        }
        let chunk = if let Some(in_tail) = number.checked_sub(self.tail_start()) {
            &mut self.tail[in_tail]
        } else {
            let section = self.sections[number / SECTION_CHUNKS].as_mut()?;
            &mut step.visit_rc(section, || [const { None }; _])?[number % SECTION_CHUNKS]
        };
        let items = step.visit_rc(chunk.as_mut()?, Default::default)?;
        Some(&mut items[..(self.len - number * CHUNK_LEN).min(CHUNK_LEN)])
    }
}

/// The last holder of a large table may be a snapshot, a backup, an export or a transaction. None of them frees it at once.
impl<T> Drop for ChunkedVec<T> {
    fn drop(&mut self) {
        let sections = mem::take(&mut self.sections).into_iter().flatten();
        let unshared: Vec<_> = sections.filter(|it| Rc::strong_count(it) == 1).collect();
        if !unshared.is_empty() {
            let chunks = unshared.into_iter().filter_map(Rc::into_inner).flat_map(Vec::from);
            self.lazy_free.discard_in_steps(Box::new(chunks.map(|_| CHUNK_LEN)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::LazyFreeQueue;

    fn collect_items(chunks: &ChunkedVec<String>) -> Vec<String> {
        (0..chunks.len()).map(|at| chunks.get(at).expect("below len").clone()).collect()
    }

    #[test]
    fn matches_a_vector_and_clones_are_unaffected() {
        let mut rng = fastrand::Rng::with_seed(3);
        let (mut chunks, mut model) = (ChunkedVec::default(), Vec::new());
        let mut frozen = (chunks.clone(), model.clone());
        for step in 0..4_000 {
            let grows = step / 500 % 2 == 0;
            match rng.u8(..8) {
                0..4 if grows => {
                    chunks.push(step.to_string());
                    model.push(step.to_string());
                }
                0..6 if !model.is_empty() => {
                    let at = rng.usize(..model.len());
                    chunks.swap_remove(at);
                    model.swap_remove(at);
                }
                6 if !model.is_empty() => {
                    let at = rng.usize(..model.len());
                    chunks.get_mut(at).push('x');
                    model[at].push('x');
                }
                _ => {}
            }
            assert_eq!(chunks.get(model.len()), None);
            if step % 64 == 0 {
                assert_eq!(collect_items(&chunks), model, "step {step}");
                assert_eq!(collect_items(&frozen.0), frozen.1, "step {step}");
                frozen = (chunks.clone(), model.clone());
            }
        }
    }

    #[test]
    fn items_keep_their_positions_while_sections_come_and_go() {
        let mut rng = fastrand::Rng::with_seed(4);
        let (mut chunks, mut model) = (ChunkedVec::default(), Vec::new());
        for len in [SECTION_LEN + 1, SECTION_LEN, 3 * SECTION_LEN, SECTION_LEN - 9, 5_000, 0] {
            let frozen = (chunks.clone(), model.clone());
            while model.len() < len {
                model.push(rng.u32(..).to_string());
                chunks.push(model[chunks.len()].clone());
            }
            while model.len() > len {
                let at = rng.usize(..model.len());
                assert_eq!(chunks.swap_remove(at), model.swap_remove(at));
            }
            assert_eq!((collect_items(&chunks), chunks.get(len)), (model.clone(), None));
            assert_eq!(collect_items(&frozen.0), frozen.1);
        }
    }

    #[test]
    fn overwritten_items_are_freed_when_released_and_in_steps_when_dropped() {
        let (old, queue) = (Rc::new(()), LazyFreeQueue::default());
        let kept = || Rc::strong_count(&old) - 1;
        let mut chunks = ChunkedVec::default();
        (0..=4 * SECTION_LEN).for_each(|_| chunks.push(Some(old.clone())));
        chunks.lazy_free = queue.lazy_free_handle();
        let mut frozen = chunks.clone();
        (0..chunks.len()).for_each(|at| *chunks.get_mut(at) = None);
        for number in [0, 5, SECTION_CHUNKS - 1, 2 * SECTION_CHUNKS] {
            frozen.release_chunks_before(number);
            assert_eq!(kept(), chunks.len() - number * CHUNK_LEN);
        }
        drop(frozen);
        assert!(queue.free_some(90));
        assert_eq!(kept(), 2 * SECTION_LEN - 90);
        assert!(!queue.free_some(usize::MAX));
        assert_eq!(kept(), 0);
    }

    #[test]
    fn a_write_copies_only_its_chunk() {
        let mut chunks = ChunkedVec::default();
        (0..3 * CHUNK_LEN).for_each(|number| chunks.push(number));
        let frozen = chunks.clone();
        *chunks.get_mut(CHUNK_LEN) = 0;
        let shared = |at: usize| chunks.shares_chunk(&frozen, at);
        assert_eq!([0, 1, 2].map(shared), [true, false, true]);
    }
}
