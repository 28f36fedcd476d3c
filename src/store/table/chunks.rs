//! A chunked copy-on-write vector: a clone copies references, and a write copies only its own chunk.
//!
//! This keeps writes cheap during a snapshot, even if a slot has many keys with large values.

use std::mem;
use std::rc::Rc;

/// The number of items per chunk. Nine entries and the reference counts exactly fill an allocator size class.
pub const CHUNK_LEN: usize = 9;

/// A dense vector stored in reference-counted chunks.
#[derive(Clone)]
pub(crate) struct ChunkedVec<T> {
    /// The chunks. All but the last are full, and none is empty.
    chunks: Vec<Rc<[T; CHUNK_LEN]>>,
    /// The number of items. The rest of the last chunk holds default values.
    len: usize,
}

impl<T> Default for ChunkedVec<T> {
    fn default() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }
}

impl<T: Clone + Default> ChunkedVec<T> {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(crate) fn get(&self, position: usize) -> Option<&T> {
        (position < self.len).then(|| &self.chunks[position / CHUNK_LEN][position % CHUNK_LEN])
    }

    #[inline]
    pub(crate) fn ref_count(&self, position: usize) -> usize {
        Rc::strong_count(&self.chunks[position / CHUNK_LEN])
    }

    /// Returns a mutable reference to the item at `position`.
    ///
    /// # Panics
    /// If there is none.
    #[inline]
    pub(crate) fn get_mut(&mut self, position: usize) -> &mut T {
        assert!(position < self.len, "item {position} of {}", self.len);
        &mut Rc::make_mut(&mut self.chunks[position / CHUNK_LEN])[position % CHUNK_LEN]
    }

    pub(crate) fn push(&mut self, item: T) {
        if self.len.is_multiple_of(CHUNK_LEN) {
            self.chunks.push(Rc::default());
        }
        self.len += 1;
        *self.get_mut(self.len - 1) = item;
    }

    pub(crate) const fn chunk_count(&self) -> usize {
        self.chunks.len()
    }

    /// Returns the items of chunk `number`, or an empty slice if it does not exist.
    #[inline]
    pub(crate) fn chunk(&self, number: usize) -> &[T] {
        let Some(chunk) = self.chunks.get(number) else { return &[] };
        &chunk[..(self.len - number * CHUNK_LEN).min(CHUNK_LEN)]
    }

    /// Returns whether `other` shares chunk `number`, which implies equal items because writes copy shared chunks.
    pub(crate) fn shares_chunk(&self, other: &Self, number: usize) -> bool {
        let (ours, theirs) = (self.chunks.get(number), other.chunks.get(number));
        ours.zip(theirs).is_some_and(|(ours, theirs)| Rc::ptr_eq(ours, theirs))
    }

    /// Drops the chunks that are not needed for the first `len` items.
    pub(crate) fn truncate_chunks(&mut self, len: usize) {
        self.chunks.truncate(len.div_ceil(CHUNK_LEN));
        self.len = self.len.min(self.chunks.len() * CHUNK_LEN);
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
        self.chunks.truncate(self.len.div_ceil(CHUNK_LEN));
        if self.chunks.len() * 4 < self.chunks.capacity() {
            self.chunks.shrink_to(self.chunks.len() * 2);
        }
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn a_write_copies_only_its_chunk() {
        let mut chunks = ChunkedVec::default();
        (0..3 * CHUNK_LEN).for_each(|number| chunks.push(number));
        let frozen = chunks.clone();
        *chunks.get_mut(CHUNK_LEN) = 0;
        let shared = |at: usize| Rc::ptr_eq(&chunks.chunks[at], &frozen.chunks[at]);
        assert_eq!([0, 1, 2].map(shared), [true, false, true]);
    }
}
