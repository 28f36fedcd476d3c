//! The state that holds back committed entries while memory is short (`memory::applying`).

use sunstar_base::Time;
use sunstar_kv::{Allowance, DataLimit, Evictable, Machine};
use sunstar_wire::allowance::{AllowanceView, OnMemoryFull};

/// The shortages of memory that keep a replica from applying entries.
#[derive(Debug, Default)]
pub(crate) struct ApplyBackpressure {
    pub memory_stall: Option<MemoryStall>,
    /// Whether applying is paused because a copy-on-write image of the state uses too much memory (`images`).
    pub is_paused: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryStall {
    /// The size in bytes to which the stalled entries may grow the state machine.
    pub allowance: u64,
    /// When to next check this memory stall, in order to report it and try to resolve it.
    pub next_check_at: Time,
    /// Whether applying has been blocked for an election timeout. Shorter waits, for other cores' memory, are normal.
    pub has_timed_out: bool,
    /// Whether the memory shortage has been reported to the operator.
    pub is_reported: bool,
}

/// Reads from a log entry how large it may grow the state, and sets that limit on `machine`. If the leader proposed the
/// entry without a limit, not yet knowing it needs one, all its commands that grow the state must be retried.
#[inline]
pub(crate) fn apply_entry_allowance(machine: &mut Machine, payload: &[u8]) {
    let limit = AllowanceView::from_entry(payload);
    let (bytes_max, excess) =
        limit.map_or((0, OnMemoryFull::Defer), |it| (it.bytes_max, it.on_full));
    machine.set_allowance(Allowance { bytes_max, is_hard: excess == OnMemoryFull::Reject });
    machine.set_proposer(limit.and_then(|it| it.proposer));
    if limit.is_some_and(|it| it.is_unopposed) {
        machine.mark_allowance_unopposed();
    }
    if excess == OnMemoryFull::DeferAndRenewLocks {
        machine.renew_pipeline_locks();
    }
    if let Some(bound) = limit.and_then(|it| it.maxmemory) {
        let evictable_keys = match (bound.counts_keys_without_ttl, bound.counts_keys_with_ttl) {
            (true, true) => Evictable::None,
            (true, false) => Evictable::ExpiringKeys,
            (false, _) => Evictable::AllKeys,
        };
        let (bytes_max, is_hard) = (bound.bytes_max, bound.is_hard);
        machine.set_data_limit(DataLimit { bytes_max, evictable_keys, is_hard });
    }
}
