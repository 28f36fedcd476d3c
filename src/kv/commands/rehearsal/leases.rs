//! The scratch copies that slots keep for a rehearsal, so that each is released however the rehearsal ends.
//!
//! A copy may be as large as its node's free memory, and its lease lasts half a minute.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_txn::rehearsal::Bodies;

use super::format::Header;
use crate::commands::cross::prepared::ExecutionContext;

/// The leases by the number of their copy. A run has at most one in a slot, beside one that gathers the fragments of long queries.
#[derive(Default)]
pub(super) struct Leases(BTreeMap<u64, Lease>);

struct Lease {
    slot: Slot,
    /// The run's plan names the copy, so the slot frees it at the prepare.
    is_planned: bool,
}

impl Leases {
    /// Records that the slot may keep this copy from now on.
    pub(super) fn begin(&mut self, slot: Slot, scratch: u64) {
        self.0.insert(scratch, Lease { slot, is_planned: false });
    }

    /// Records that the slot has not kept this copy.
    pub(super) fn end(&mut self, scratch: u64) {
        self.0.remove(&scratch);
    }

    pub(super) fn plan(&mut self, scratch: u64) {
        self.0.entry(scratch).and_modify(|lease| lease.is_planned = true);
    }

    /// Forgets the copies of the plan, once all its slots are prepared.
    pub(super) fn end_planned(&mut self) {
        self.0.retain(|_, lease| !lease.is_planned);
    }

    /// Ends all leases, and returns for each an `ASK` that begins its copy anew and does not keep it.
    pub(super) fn release(&mut self) -> Bodies {
        let bodies = std::mem::take(&mut self.0).into_iter().map(|(scratch, lease)| {
            let (context, mut body) = (ExecutionContext::at(0, 0, 0, 0), Vec::new());
            Header { context, scratch, reads: 0, is_kept: false, has_more: false }.write(&mut body);
            (lease.slot, body)
        });
        bodies.collect()
    }
}
