//! What `INFO` and `MEMORY STATS` show of fragmentation. The core's driver measures it.

use sunstar_base::Micros;

/// A core's fragmentation, and its work against it.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct DefragStats {
    /// The bytes of the free blocks in pages that are in use.
    pub free_block_bytes: u64,
    /// The share of the core's time that defragmentation now gets, or 0.
    pub effort_percent: u64,
    /// For how long defragmentation has now been running, or 0.
    pub current_time: Micros,
    /// For how long defragmentation has run in all, including the pauses between its steps.
    pub total_time: Micros,
    /// The number of blocks that were moved.
    pub hits: u64,
    /// The number of blocks that were visited and left in place.
    pub misses: u64,
    /// The number of keys of which a block was moved.
    pub key_hits: u64,
    /// The number of keys that were visited and left in place.
    pub key_misses: u64,
}

impl DefragStats {
    /// Adds another core's. Cores work at the same time, so effort and times are those of the busiest.
    pub(super) fn add(&mut self, other: &Self) {
        self.free_block_bytes += other.free_block_bytes;
        self.effort_percent = self.effort_percent.max(other.effort_percent);
        self.current_time = self.current_time.max(other.current_time);
        self.total_time = self.total_time.max(other.total_time);
        self.hits += other.hits;
        self.misses += other.misses;
        self.key_hits += other.key_hits;
        self.key_misses += other.key_misses;
    }

    pub(super) fn without_counters(self) -> Self {
        let Self { free_block_bytes, effort_percent, .. } = self;
        Self { free_block_bytes, effort_percent, ..Self::default() }
    }
}
