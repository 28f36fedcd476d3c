//! Memory as `O_DIRECT` wants it: whole blocks, beginning at a multiple of their size.

use std::ops::{Index, IndexMut, RangeTo};

use sunstar_wal::BLOCK;

/// Bytes that begin at a multiple of [`BLOCK`]. Never moved: the storage stays where it is.
#[derive(Default)]
pub(crate) struct BlockMemory {
    storage: Vec<u8>,
    /// Where in `storage` the first block begins.
    aligned: usize,
}

impl BlockMemory {
    /// Takes `bytes` over if they are aligned, and otherwise copies them. The server's allocator aligns a buffer of
    /// whole blocks.
    pub(crate) fn holding(bytes: Vec<u8>) -> Self {
        if bytes.as_ptr().addr().is_multiple_of(BLOCK) {
            return Self { storage: bytes, aligned: 0 };
        }
        let mut storage = Vec::<u8>::with_capacity(bytes.len() + BLOCK);
        let aligned = storage.as_ptr().align_offset(BLOCK);
        storage.resize(aligned, 0);
        storage.extend_from_slice(&bytes);
        Self { storage, aligned }
    }

    /// Makes room for `length` bytes, which are zeros or what was there before.
    pub(crate) fn make_room(&mut self, length: usize) {
        if self.storage.len() < self.aligned + length {
            self.storage = vec![0; length + BLOCK];
            self.aligned = self.storage.as_ptr().align_offset(BLOCK);
        }
    }

    /// The bytes that are allocated.
    pub(crate) fn capacity(&self) -> usize {
        self.storage.len()
    }
}

impl Index<RangeTo<usize>> for BlockMemory {
    type Output = [u8];

    fn index(&self, range: RangeTo<usize>) -> &[u8] {
        &self.storage[self.aligned..][range]
    }
}

impl IndexMut<RangeTo<usize>> for BlockMemory {
    fn index_mut(&mut self, range: RangeTo<usize>) -> &mut [u8] {
        &mut self.storage[self.aligned..][range]
    }
}
