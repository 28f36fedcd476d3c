//! Budgets memory and log space for slots that migrate to this node.
//!
//! In a migration's last phase, no group serves the slot until the new owner has all of it. To avoid getting stuck
//! there, the new owner first reserves capacity and reports it, and then imports that much even if memory or the disk
//! fills up. The log space comes from the log's emergency reserve (`disk_full`). A full disk grants no new
//! reservations.

/// Slots migrating here may reserve the log segment size divided by this. That stays below the half segment that is
/// left for entries on a full disk, because other members may have less left.
const IMPORT_LOG_SPACE_DIVISOR: u64 = 4;

/// One incoming slot may reserve at most 1/N of the log space that is available for all of them. A larger slot is
/// copied in several passes, of which the last is small.
const LOG_SPACE_PER_SLOT_DIVISOR: u64 = 2;

/// Each incoming slot first reserves so little capacity that this many fit at once. Most slots need no more.
const TARGET_CONCURRENT_IMPORTS: u64 = 64;

pub(super) const INITIAL_RESERVATION_MAX: u64 = 16 << 10;

const INITIAL_RESERVATION_MIN: u64 = 256;

/// The bytes of memory and log space that can still be reserved for incoming slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImportBudget {
    free_memory_bytes: u64,
    free_log_bytes: u64,
    /// The most log space, in bytes, that a single incoming slot may reserve.
    log_bytes_per_slot: u64,
    /// The bytes of memory and log space that are first reserved for each incoming slot.
    initial_bytes_per_slot: u64,
}

impl ImportBudget {
    /// Creates the budget for importing slots. `free_memory_bytes` is the memory that is reserved on every member but still
    /// unused. `segment` is the size of a log segment, of which imports may reserve a fraction; 0 allows them none.
    pub(crate) fn new(free_memory_bytes: u64, segment: u64) -> Self {
        let free_log_bytes = segment / IMPORT_LOG_SPACE_DIVISOR;
        let log_bytes_per_slot = free_log_bytes / LOG_SPACE_PER_SLOT_DIVISOR;
        let initial_bytes_per_slot = (free_log_bytes / TARGET_CONCURRENT_IMPORTS)
            .clamp(INITIAL_RESERVATION_MIN, INITIAL_RESERVATION_MAX);
        Self { free_memory_bytes, free_log_bytes, log_bytes_per_slot, initial_bytes_per_slot }
    }

    pub(super) const fn initial_bytes_per_slot(&self) -> u64 {
        self.initial_bytes_per_slot
    }

    /// Returns how many more imports can start while leaving enough log space for one large slot.
    pub(super) fn startable_import_count(&self) -> usize {
        let slots = self.free_log_bytes.saturating_sub(self.log_bytes_per_slot)
            / self.initial_bytes_per_slot.max(1);
        usize::try_from(slots).unwrap_or(usize::MAX)
    }

    /// Reserves `bytes` for a slot, if they are available. Returns whether it did.
    pub(super) fn reserve(&mut self, bytes: u64) -> bool {
        let log = bytes.min(self.log_bytes_per_slot);
        let fits = self.free_memory_bytes >= bytes
            && self.free_log_bytes >= log
            && self.free_log_bytes > 0;
        if fits {
            self.free_memory_bytes -= bytes;
            self.free_log_bytes -= log;
        }
        fits
    }

    /// Subtracts an incoming slot's existing reservation of `bytes` from the log space left for this core's imports.
    pub(crate) fn deduct_log_space(&mut self, bytes: u64) {
        self.free_log_bytes =
            self.free_log_bytes.saturating_sub(bytes.min(self.log_bytes_per_slot));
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
        budget.deduct_log_space(400);
        let initial = ImportBudget::new(1_000, 800);
        assert_eq!(budget, ImportBudget { free_memory_bytes: 500, free_log_bytes: 0, ..initial });
        assert!(!ImportBudget::new(1_000, 0).reserve(1), "the disk is full");
    }
}
