//! Tracks the scratch copies that slots keep for a trial run, so that all are freed however the run ends.
//!
//! A copy may be as large as its node's free memory, and its lease lasts half a minute.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_txn::rehearsal::SlotPayloads;

use super::format::QueryHeader;
use crate::commands::cross::prepared::ExecutionContext;

/// The temporary key copies that slots keep for one trial run, by copy ID. There is at most one per slot, plus one in
/// which long queries are reassembled.
#[derive(Default)]
pub(super) struct KeyCopyLeases(BTreeMap<u64, KeyCopyLease>);

struct KeyCopyLease {
    slot: Slot,
    /// Whether the slot's prepare request names these key copies, so that the slot frees them when it prepares.
    is_in_commit_plan: bool,
}

impl KeyCopyLeases {
    /// Records that `slot` may now hold the temporary copy of keys with the ID `scratch`.
    pub(super) fn begin(&mut self, slot: Slot, scratch: u64) {
        self.0.insert(scratch, KeyCopyLease { slot, is_in_commit_plan: false });
    }

    /// Stops tracking the temporary key copy with the ID `scratch`, because its slot has discarded it.
    pub(super) fn end(&mut self, scratch: u64) {
        self.0.remove(&scratch);
    }

    pub(super) fn mark_in_commit_plan(&mut self, scratch: u64) {
        self.0.entry(scratch).and_modify(|lease| lease.is_in_commit_plan = true);
    }

    /// Stops tracking the temporary key copies that slots free when they prepare. Called once all slots are prepared.
    pub(super) fn end_commit_plan_leases(&mut self) {
        self.0.retain(|_, lease| !lease.is_in_commit_plan);
    }

    /// Returns the requests that make the slots discard all the run's temporary key copies, and stops tracking them.
    pub(super) fn release(&mut self) -> SlotPayloads {
        let bodies = std::mem::take(&mut self.0).into_iter().map(|(copy_id, lease)| {
            let (context, mut body) = (ExecutionContext::for_trial_run(0, 0, 0, 0), Vec::new());
            QueryHeader { context, copy_id, request_count: 0, keep_copy: false, has_more: false }
                .encode(&mut body);
            (lease.slot, body)
        });
        bodies.collect()
    }
}
