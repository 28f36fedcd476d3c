//! Block-aligned buffers, as `O_DIRECT` requires.

use std::ops::{Index, IndexMut, RangeTo};

use sunstar_wal::BLOCK;

/// A buffer whose address is a multiple of [`BLOCK`]. Moving the value does not move its bytes.
#[derive(Default)]
pub(crate) struct AlignedBuffer {
    storage: Vec<u8>,
    /// Where in `storage` the first block begins.
    start: usize,
}

impl AlignedBuffer {
    /// Reuses the allocation of `bytes` if it is aligned, and otherwise copies it. The server's allocator aligns a
    /// buffer of whole blocks.
    pub(crate) fn from_vec(bytes: Vec<u8>) -> Self {
        if bytes.as_ptr().addr().is_multiple_of(BLOCK) {
            return Self { storage: bytes, start: 0 };
        }
        let mut storage = Vec::<u8>::with_capacity(bytes.len() + BLOCK);
        let start = storage.as_ptr().align_offset(BLOCK);
        storage.resize(start, 0);
        storage.extend_from_slice(&bytes);
        Self { storage, start }
    }

    /// Ensures that the buffer holds `length` bytes. Growing replaces its contents with zeros.
    pub(crate) fn ensure_len(&mut self, length: usize) {
        if self.storage.len() < self.start + length {
            self.storage = vec![0; length + BLOCK];
            self.start = self.storage.as_ptr().align_offset(BLOCK);
        }
    }

    pub(crate) fn capacity(&self) -> usize {
        self.storage.len()
    }
}

impl Index<RangeTo<usize>> for AlignedBuffer {
    type Output = [u8];

    fn index(&self, range: RangeTo<usize>) -> &[u8] {
        &self.storage[self.start..][range]
    }
}

impl IndexMut<RangeTo<usize>> for AlignedBuffer {
    fn index_mut(&mut self, range: RangeTo<usize>) -> &mut [u8] {
        &mut self.storage[self.start..][range]
    }
}
