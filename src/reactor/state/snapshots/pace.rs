//! How fast a snapshot is written that only has to keep the log short.
//!
//! At full speed it would fill the disk's queue, and each write of the log would wait there. But it need only free the log
//! faster than that grows. Scylla paces its compactions by their backlog for the same reason.

use sunstar_base::{Micros, Time};

/// The snapshot may write so many bytes for each that the log takes meanwhile. A log that was as large as the state has
/// then grown by half when it is cut.
pub(crate) const BYTES_PER_LOGGED: u64 = 2;

/// The least speed, so that a snapshot also ends beside a quiet log. A byte in each microsecond is a megabyte a second.
const BYTES_PER_MICRO: u64 = 32;

/// When a snapshot began, and how many bytes the log had taken by then.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    pub began: Time,
    pub logged: u64,
}

impl Pace {
    /// When the piece at `offset` is due, unless the log takes more than its `logged` bytes before.
    pub(super) fn due(self, offset: u64, logged: u64) -> Time {
        let is_earned = offset <= BYTES_PER_LOGGED * (logged - self.logged);
        self.began + Micros(if is_earned { 0 } else { offset / BYTES_PER_MICRO })
    }
}
