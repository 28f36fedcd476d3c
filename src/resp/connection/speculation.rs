//! Speculative reads, which let a long pipeline of reads share one round although the sizes of their replies are unknown.
//!
//! A batch has few ordinary reads, because all their replies are in memory at once and each may be large. If recent replies
//! were small, many more reads follow them *speculatively*. Such a read is sent only once. If it gets no result, or the
//! batch's replies have grown too large, it is *abandoned* with all later ones: their replies are dropped, and their
//! bytes go back into the connection's input. A read has no effect, so the client cannot tell.

use std::cell::Cell;
use std::rc::Rc;

/// The most speculative reads in one batch.
pub(super) const SPECULATIVE_READS_MAX: usize = 4_096;

/// The most speculative reads of all of a core's connections. Other clients wait for at most so many more reads.
const CORE_SPECULATIVE_READS_MAX: usize = 2 * SPECULATIVE_READS_MAX;

/// The speculative reads at the end of a batch.
#[derive(Debug)]
pub(crate) struct Speculation {
    /// The bytes of the reads that are not abandoned. `Pending::command_input_offset` points into them.
    pub(crate) raw_commands: Vec<u8>,
    /// The number of reads that were begun, and how many of them are abandoned.
    pub(super) count: usize,
    pub(super) abandoned_count: usize,
    /// The sum of `count` over the core's connections.
    core_count: Rc<Cell<usize>>,
}

impl Speculation {
    pub(crate) const fn new(core_count: Rc<Cell<usize>>) -> Self {
        Self { raw_commands: Vec::new(), count: 0, abandoned_count: 0, core_count }
    }

    /// Returns how many more reads the core's limit allows.
    pub(crate) fn room(&self) -> usize {
        CORE_SPECULATIVE_READS_MAX - self.core_count.get()
    }

    pub(crate) fn record_reads(&mut self, count: usize, raw_commands: &[u8]) {
        self.raw_commands.extend_from_slice(raw_commands);
        self.count += count;
        self.core_count.set(self.core_count.get() + count);
    }
}

impl Drop for Speculation {
    fn drop(&mut self) {
        self.core_count.set(self.core_count.get() - self.count);
    }
}
