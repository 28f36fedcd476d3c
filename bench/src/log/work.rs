//! The batches that each of the three logs is given.

use crate::error::BenchError;

/// Something that batches are appended to.
pub(super) trait Appender {
    /// Appends `batches` batches of `work`, `depth` of them under way at any time; returns once all
    /// are durable.
    fn append(&mut self, work: Work, batches: u64, depth: usize) -> Result<(), BenchError>;
}

/// What a batch holds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    /// An entry of each.
    pub(super) groups: u32,
    pub(super) entry_size: usize,
}

impl Work {
    /// Bytes that a batch takes in our log.
    pub(super) fn batch_bytes(self) -> usize {
        const HEADER: usize = 64;
        const DESCRIPTOR: usize = 40;
        let entries = self.groups as usize * (DESCRIPTOR + self.entry_size);
        (HEADER + entries).next_multiple_of(sunstar::wal::BLOCK)
    }
}
