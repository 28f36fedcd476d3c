//! A queue of snapshot chunks on the disk, for a transfer that would otherwise hold a second state in memory.
//!
//! ```text
//!   push ─▶ being written ─▶ stored ──read_ahead──▶ being read ─▶ ready ─▶ pop
//! ```

use sunstar_pool::{SpoolId, SpoolResult, SpoolTask};

use std::collections::VecDeque;

/// The chunks that are read or written ahead, so that the disk works while the core does.
pub(super) const CHUNKS_AHEAD_MAX: usize = 4;

/// The reactor's side of a spool. Its owner must call [`Spool::remove`], or the file stays until the next start.
pub(crate) struct Spool {
    pub id: SpoolId,
    /// The lengths of the chunks that are being written, oldest first.
    writing: VecDeque<usize>,
    /// The total bytes of the chunks whose writes have completed.
    written_bytes: u64,
    /// How many chunks are on the disk, and not yet asked for.
    stored_count: usize,
    /// How many chunks are being read.
    reading_count: usize,
    /// The chunks that were read back, oldest first.
    ready: VecDeque<Vec<u8>>,
}

impl Spool {
    pub(crate) fn new(id: SpoolId) -> Self {
        let (writing, ready) = (VecDeque::new(), VecDeque::new());
        Self { id, writing, written_bytes: 0, stored_count: 0, reading_count: 0, ready }
    }

    pub(super) fn push(&mut self, chunk: Vec<u8>, tasks: &mut Vec<SpoolTask>) {
        self.writing.push_back(chunk.len());
        tasks.push(SpoolTask::Push(self.id, chunk));
    }

    pub(super) fn read_ahead(&mut self, tasks: &mut Vec<SpoolTask>) {
        while self.stored_count > 0 && self.reading_count + self.ready.len() < CHUNKS_AHEAD_MAX {
            self.stored_count -= 1;
            self.reading_count += 1;
            tasks.push(SpoolTask::Pop(self.id));
        }
    }

    /// Takes the oldest chunk, if it has been read back.
    pub(super) fn pop(&mut self) -> Option<Vec<u8>> {
        self.ready.pop_front()
    }

    /// Records the result of the oldest task. Returns false if the spool has lost a chunk, and is of no more use.
    pub(crate) fn complete_task(&mut self, result: SpoolResult) -> bool {
        match result {
            SpoolResult::Pushed => {
                self.written_bytes += self.writing.pop_front().expect("a chunk was pushed") as u64;
                self.stored_count += 1;
            }
            SpoolResult::Popped(chunk) => {
                self.reading_count -= 1;
                self.ready.push_back(chunk);
            }
            SpoolResult::Failed => return false,
        }
        true
    }

    pub(super) fn remove(self, tasks: &mut Vec<SpoolTask>) {
        tasks.push(SpoolTask::Remove(self.id));
    }

    pub(super) const fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    pub(super) fn writing_count(&self) -> usize {
        self.writing.len()
    }

    pub(super) fn has_ready_chunk(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Whether every chunk that was pushed has been popped.
    pub(super) fn is_empty(&self) -> bool {
        self.writing.len() + self.stored_count + self.reading_count + self.ready.len() == 0
    }

    /// The bytes of the chunks that are in memory on their way to or from the disk.
    pub(super) fn memory_bytes(&self) -> usize {
        self.writing.iter().copied().chain(self.ready.iter().map(Vec::len)).sum()
    }
}
