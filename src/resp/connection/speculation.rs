//! Speculative reads, which let a long pipeline of reads share one round although the sizes of their replies are unknown.
//!
//! A batch has few ordinary reads, because all their replies are in memory at once and each may be large. More reads follow
//! them *speculatively*: as many as fit the connection's window (`read_window.rs`), judging by recent replies. Such a read
//! is sent only once. If it gets no result, or the batch's replies have grown too large, it is *abandoned* with all later
//! ones (`dispatch/abandoning.rs`).
//!
//! A read is not speculative if it is a script, may block, or has keys in several groups. Nor is it on a connection with
//! client-side caching, or during `MONITOR`. With over 32 groups, its batch must be ordered and keep to one group.
//!
//! The link is idle for one round trip between two batches, so a long pipeline gets a little over half of 1 Gbit/s at 80
//! ms. Replies above 2 MiB from another node take one more round trip. Batches start again at 1 MiB after a pause of a
//! second.

use std::cell::Cell;
use std::rc::Rc;

use sunstar_base::limits::READ_WINDOW_BYTES_MAX;
use sunstar_wire::client::REPLY_VALUES_MAX;

use super::input::READ_AHEAD_MAX;
use super::read_window::REPLY_BYTES_TARGET;

/// The most speculative reads in one batch, unless it is wide. All of a core's connections together have twice a batch's
/// limit, so other clients wait for at most so many more reads.
pub(super) const SPECULATIVE_READS_MAX: usize = 4_096;

/// A wide batch may have one speculative read for every so many bytes of its target.
const WIDE_BYTES_PER_READ: usize = 1 << 10;

pub(super) const WIDE_READS_MAX: usize = READ_WINDOW_BYTES_MAX / WIDE_BYTES_PER_READ;

/// The expected bytes of replies for each frame of a wide batch. The margin spares reads whose sizes vary.
const FRAME_REPLY_BYTES: usize = REPLY_VALUES_MAX / 2;

/// The speculative reads at the end of a full batch.
#[derive(Debug)]
pub(crate) struct Speculation {
    /// The number of reads that were begun, and how many of them are abandoned.
    pub(super) count: usize,
    pub(super) abandoned_count: usize,
    /// The bytes that all replies of the batch should take. The batch is *wide* if that exceeds `REPLY_BYTES_TARGET`.
    pub(super) target_bytes: usize,
    /// The expected size of one reply, and of all replies of the batch.
    mean_reply_bytes: usize,
    expected_bytes: usize,
    core_load: Rc<SpeculationLoad>,
}

/// The sums of `count` and `expected_bytes` over a core's connections. Each `Speculation` adds its own until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct SpeculationLoad {
    pub(crate) count: Cell<usize>,
    expected_bytes: Cell<usize>,
}

impl Speculation {
    /// Aims at `window_bytes` of replies, as far as the core's other batches leave room.
    pub(super) fn new(
        core_load: Rc<SpeculationLoad>,
        window_bytes: usize,
        mean_reply_bytes: usize,
    ) -> Self {
        let room = READ_WINDOW_BYTES_MAX.saturating_sub(core_load.expected_bytes.get());
        Self {
            count: 0,
            abandoned_count: 0,
            target_bytes: window_bytes.min(room).max(REPLY_BYTES_TARGET),
            mean_reply_bytes,
            expected_bytes: 0,
            core_load,
        }
    }

    pub(crate) const fn is_wide(&self) -> bool {
        self.target_bytes > REPLY_BYTES_TARGET
    }

    /// Returns how many reads may follow the batch's ordinary ones.
    pub(super) fn room(&self, ordinary_count: usize) -> usize {
        let count_max = SPECULATIVE_READS_MAX.max(self.target_bytes / WIDE_BYTES_PER_READ);
        let core_room = (2 * count_max).saturating_sub(self.core_load.count.get());
        // Rounding down would keep a window of a few large values from growing.
        let rounding = if self.is_wide() { self.mean_reply_bytes / 2 } else { 0 };
        let fitting_count = (self.target_bytes + rounding) / self.mean_reply_bytes;
        fitting_count.saturating_sub(ordinary_count).min(count_max).min(core_room)
    }

    /// Returns how many reads share a frame, if the batch needs several.
    pub(crate) fn frame_reads_max(&self) -> Option<usize> {
        self.is_wide().then(|| FRAME_REPLY_BYTES.div_ceil(self.mean_reply_bytes))
    }

    /// Returns the bytes of commands to read ahead, so that the next batch can be as wide as this one.
    pub(crate) const fn read_ahead_bytes(&self) -> usize {
        self.target_bytes / (REPLY_BYTES_TARGET / READ_AHEAD_MAX)
    }

    /// Records, once, the `count` reads that were begun. With them the batch has `batch_count`.
    pub(crate) fn record_reads(&mut self, count: usize, batch_count: usize) {
        (self.count, self.expected_bytes) = (count, batch_count * self.mean_reply_bytes);
        self.core_load.count.update(|it| it + self.count);
        self.core_load.expected_bytes.update(|it| it + self.expected_bytes);
    }
}

impl Drop for Speculation {
    fn drop(&mut self) {
        self.core_load.count.update(|it| it - self.count);
        self.core_load.expected_bytes.update(|it| it - self.expected_bytes);
    }
}
