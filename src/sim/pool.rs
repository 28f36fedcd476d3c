//! A simulated core's pool, which is driven as `io` drives it, and checked after every step.

use sunstar_pool::{Part, Pool};
use sunstar_reactor::ReactorConfig;

use super::process::SimulatedProcess;
use super::world::World;

/// The size of a pool, and of each connection's own request, in runs where a few clients are to be a crowd.
const TINY_SIZES: (usize, usize) = (4 << 10, 48);

/// What short requests may hold beyond their limit: a read that found the pool half empty, and the holder's commands.
const OVERSHOOT_BYTES_MAX: usize = 8 << 20;

/// What short requests may hold beyond their limit, as a multiple of the largest transfer. One socket read and the holder's
/// commands are each held as four copies, and the shortest commands take a dozen times their size to keep track of.
const OVERSHOOT_TRANSFERS_MAX: usize = 2 * (4 + 12);

#[derive(Debug)]
pub(super) struct SimulatedPool {
    pub(super) pool: Pool,
    /// The most that long commands, long replies and messages have taken after any step.
    peak_of_long_bytes: usize,
    /// The most bytes that a client has sent at once, or that have come for clients. A reply reserves room before it is sent.
    largest_transfer_bytes: usize,
}

impl SimulatedPool {
    pub(super) fn new(config: &ReactorConfig, is_tiny: bool) -> Self {
        let pool = if is_tiny {
            Pool::with_sizes(config.memory_max, config.core_count, TINY_SIZES)
        } else {
            Pool::new(config.memory_max, config.core_count)
        };
        Self { pool, peak_of_long_bytes: 0, largest_transfer_bytes: 0 }
    }

    pub(super) fn record_transfer(&mut self, bytes: usize) {
        self.largest_transfer_bytes = self.largest_transfer_bytes.max(bytes);
    }

    /// # Panics
    /// If clients hold more than the pool gives them. Simulated sockets take all output, so nothing may overdraw it.
    pub(super) fn check(&mut self) {
        self.peak_of_long_bytes = self.peak_of_long_bytes.max(self.pool.used(Part::Long));
        let overshoot =
            OVERSHOOT_BYTES_MAX.min(OVERSHOOT_TRANSFERS_MAX * self.largest_transfer_bytes);
        for part in [Part::Short, Part::Pushed] {
            let (used, size) = (self.pool.used(part), self.pool.size());
            let max = if part == Part::Short { size / 2 } else { self.pool.limit(part) };
            assert!(used <= max + overshoot, "{part:?} has {used} bytes of a pool of {size}");
        }
    }
}

impl World {
    /// Returns the most bytes that long commands, long replies and messages have taken on any running core.
    pub fn peak_of_long_bytes(&self) -> usize {
        let processes = self.nodes.values().filter_map(|node| node.process.as_ref());
        processes
            .flat_map(SimulatedProcess::cores)
            .map(|it| it.pool.peak_of_long_bytes)
            .max()
            .unwrap_or(0)
    }
}
