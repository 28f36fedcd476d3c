//! The state that holds back committed entries while memory is short (`memory::applying`).

use sunstar_base::Time;
use sunstar_kv::{DataLimit, Evictable, Machine, SizeLimit};
use sunstar_wire::allowance::{GrowthLimitView, OnMemoryFull};

/// The shortages of memory that keep a replica from applying entries.
#[derive(Debug, Default)]
pub(crate) struct ApplyGate {
    pub stall: Option<MemoryStall>,
    /// Whether applying is paused because a copy-on-write image of the state uses too much memory (`images`).
    pub is_paused: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryStall {
    /// The size in bytes to which the stalled entries may grow the state machine.
    pub bytes_max: u64,
    /// When to next check this memory stall, in order to report it and try to resolve it.
    pub next_check_at: Time,
    /// Whether the stall has lasted an election timeout. A shorter one is only a wait for memory from other cores.
    pub has_timed_out: bool,
    /// Whether the memory shortage has been reported to the operator.
    pub is_reported: bool,
}

/// Applies an entry's state size limit (allowance) to `machine`. An entry without one was proposed before its leader
/// knew that it needs one, so every command in it that grows the state is deferred for a retry.
#[inline]
pub(crate) fn apply_size_limit(machine: &mut Machine, payload: &[u8]) {
    let limit = GrowthLimitView::from_entry(payload);
    let (bytes_max, excess) =
        limit.map_or((0, OnMemoryFull::Defer), |it| (it.bytes_max, it.on_full));
    machine.set_limit(SizeLimit { bytes_max, is_hard: excess == OnMemoryFull::Reject });
    if excess == OnMemoryFull::DeferWithLocks {
        machine.renew_pipeline_locks();
    }
    if let Some(bound) = limit.and_then(|it| it.maxmemory) {
        let evictable_keys = match (bound.counts_persistent, bound.counts_expiring) {
            (true, true) => Evictable::None,
            (true, false) => Evictable::Expiring,
            (false, _) => Evictable::All,
        };
        let (bytes_max, is_hard_limit) = (bound.bytes_max, bound.is_hard);
        machine.set_data_limit(DataLimit { bytes_max, evictable_keys, is_hard_limit });
    }
}
