//! Capacity for incoming slots: in memory, and in the log while the disk is full.
//!
//! No group serves a frozen slot until the new owner has all of it. So the new owner first reserves capacity and
//! reports it. Data within a reservation is imported even if memory or the disk is full by then. The disk capacity is
//! part of the log's reserve (`disk_full`), and none of it is reserved once the disk is full.

/// Incoming slots may reserve 1/N of a log segment. A full disk leaves half a segment for entries, and other members
/// may have less left.
const IMPORT_LOG_SPACE_DIVISOR: u64 = 4;

/// One slot may reserve 1/N of the log space for imports. A larger slot is copied in rounds, the last one small.
const PER_SLOT_LOG_DIVISOR: u64 = 2;

/// The number of slots that should be able to hold an initial reservation at the same time. Most slots are small.
const CONCURRENT_SLOTS: u64 = 64;

pub(super) const INITIAL_RESERVATION_MAX: u64 = 16 << 10;

const INITIAL_RESERVATION_MIN: u64 = 256;

/// The bytes of memory and log space that can still be reserved for incoming slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImportBudget {
    memory_bytes: u64,
    log_bytes: u64,
    /// The most bytes of `log_bytes` that one slot may take.
    log_bytes_per_slot: u64,
    /// The bytes of memory and log space that are first reserved for each incoming slot.
    initial_reservation: u64,
}

impl ImportBudget {
    /// Creates the capacity from `memory_bytes`, the unused bytes that every member has reserved, and `segment`, the
    /// size of a log segment or 0 if no disk space may be reserved.
    pub(crate) fn new(memory_bytes: u64, segment: u64) -> Self {
        let log_bytes = segment / IMPORT_LOG_SPACE_DIVISOR;
        let log_bytes_per_slot = log_bytes / PER_SLOT_LOG_DIVISOR;
        let initial_reservation =
            (log_bytes / CONCURRENT_SLOTS).clamp(INITIAL_RESERVATION_MIN, INITIAL_RESERVATION_MAX);
        Self { memory_bytes, log_bytes, log_bytes_per_slot, initial_reservation }
    }

    pub(super) const fn initial_reservation(&self) -> u64 {
        self.initial_reservation
    }

    /// Returns how many more imports can start while leaving enough log space for one large slot.
    pub(super) fn available_imports(&self) -> usize {
        let slots = self.log_bytes.saturating_sub(self.log_bytes_per_slot)
            / self.initial_reservation.max(1);
        usize::try_from(slots).unwrap_or(usize::MAX)
    }

    /// Reserves `bytes` for a slot, if they are available. Returns whether it did.
    pub(super) fn reserve(&mut self, bytes: u64) -> bool {
        let log = bytes.min(self.log_bytes_per_slot);
        let fits = self.memory_bytes >= bytes && self.log_bytes >= log && self.log_bytes > 0;
        if fits {
            self.memory_bytes -= bytes;
            self.log_bytes -= log;
        }
        fits
    }

    /// Deducts `bytes` already reserved for an incoming slot from the log space, which the core's groups share.
    pub(crate) fn deduct_log(&mut self, bytes: u64) {
        self.log_bytes = self.log_bytes.saturating_sub(bytes.min(self.log_bytes_per_slot));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_reduce_the_available_capacity() {
        let mut budget = ImportBudget::new(1_000, 800);
        assert!(!budget.reserve(1_001), "more than there is memory");
        assert!(budget.reserve(100) && budget.reserve(60), "of 200 bytes in the log");
        assert!(!budget.reserve(50) && budget.reserve(40));
        let mut budget = ImportBudget::new(1_000, 800);
        assert!(budget.reserve(500), "it takes half of the log's at most");
        budget.deduct_log(400);
        let initial = ImportBudget::new(1_000, 800);
        assert_eq!(budget, ImportBudget { memory_bytes: 500, log_bytes: 0, ..initial });
        assert!(!ImportBudget::new(1_000, 0).reserve(1), "the disk is full");
    }
}
