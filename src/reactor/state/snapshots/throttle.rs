//! Rate-limits the snapshots that only serve to compact the log.
//!
//! At full speed a snapshot would fill the disk's queue, and each write of the log would wait there. But it need only
//! free the log faster than that grows. Scylla paces its compactions by their backlog for the same reason.
//!
//! A slow snapshot keeps more overwritten values in memory, so the limit ends once those are many (`retains_much`).

use sunstar_base::{Micros, Time};

/// The bytes of snapshot that may be written for each byte appended to the log. So while a snapshot is written, the log
/// grows by half the snapshot's size.
pub(crate) const SNAPSHOT_BYTES_PER_LOG_BYTE: u64 = 2;

/// The minimum write rate, in bytes per microsecond (MB/s), so that a snapshot finishes even when the log is idle.
const BYTES_PER_US_MIN: u64 = 32;

/// Paces a snapshot's writes by the time elapsed, and the bytes appended to the log, since the snapshot began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SnapshotThrottle {
    pub started_at: Time,
    pub logged_bytes_at_start: u64,
}

impl SnapshotThrottle {
    /// Returns when the chunk at `offset` may be written, given that `logged` bytes have been logged so far.
    pub(super) fn next_write_at(self, offset: u64, logged: u64) -> Time {
        let is_earned =
            offset <= SNAPSHOT_BYTES_PER_LOG_BYTE * (logged - self.logged_bytes_at_start);
        self.started_at + Micros(if is_earned { 0 } else { offset / BYTES_PER_US_MIN })
    }
}
