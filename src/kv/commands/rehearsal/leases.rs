//! While the gateway runs a cross-group transaction, slots keep temporary copies of its keys. This module tracks them,
//! so that all are freed however the run ends.
//!
//! A copy may be as large as its node's free memory, and would otherwise stay for its lease of half a minute.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_txn::rehearsal::MessagesBySlot;

use super::format::QueryHeader;
use crate::commands::cross::prepared::ExecutionContext;

/// The sets of temporary key copies that slots hold while the gateway tries out a cross-group transaction, by ID. There
/// is at most one per slot, plus one used to reassemble long queries.
#[derive(Default)]
pub(super) struct KeyCopyLeases(BTreeMap<u64, KeyCopyLease>);

struct KeyCopyLease {
    slot: Slot,
    /// Whether the slot will free these temporary key copies itself, because its two-phase commit prepare names them.
    is_freed_by_prepare: bool,
}

impl KeyCopyLeases {
    /// Records that `slot` may now hold temporary key copies, identified by `scratch`, which must be freed later.
    pub(super) fn track_copy_in_slot(&mut self, slot: Slot, scratch: u64) {
        self.0.insert(scratch, KeyCopyLease { slot, is_freed_by_prepare: false });
    }

    /// Stops tracking the temporary key copy with the ID `scratch`, because its slot has discarded it.
    pub(super) fn stop_tracking_copy(&mut self, scratch: u64) {
        self.0.remove(&scratch);
    }

    pub(super) fn mark_freed_by_prepare(&mut self, scratch: u64) {
        self.0.entry(scratch).and_modify(|lease| lease.is_freed_by_prepare = true);
    }

    /// Once all slots have prepared the transaction, forgets the temporary key copies that they freed in doing so.
    pub(super) fn forget_freed_by_prepare(&mut self) {
        self.0.retain(|_, lease| !lease.is_freed_by_prepare);
    }

    /// Returns the requests that make the slots discard all the run's temporary key copies, and stops tracking them.
    pub(super) fn take_release_requests(&mut self) -> MessagesBySlot {
        let bodies = std::mem::take(&mut self.0).into_iter().map(|(scratch_copy_id, lease)| {
            let mut body = Vec::new();
            QueryHeader {
                execution_context: ExecutionContext::for_rehearsal(0, 0, 0, 0),
                scratch_copy_id,
                earlier_requests: 0,
                keeps_scratch_copy: false,
                has_more: false,
            }
            .encode(&mut body);
            (lease.slot, body)
        });
        bodies.collect()
    }
}
