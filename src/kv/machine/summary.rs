//! The state that a machine retains while a suspended task owns its keys and sessions (`time_slices`).

use std::rc::Rc;

use sunstar_base::Change;
use sunstar_store::effects::PubSubEvent;
use sunstar_store::slots::{DataSize, Ownership};

/// The cached counts and slot states that a machine reports while a suspended task owns its keys and sessions.
pub(super) struct MachineSummary {
    pub(super) ownership: Rc<Ownership>,
    pub(super) counts: SizeCounts,
    pub(super) data_size: DataSize,
    pub(super) state_hash: u64,
}

#[derive(Clone, Copy)]
pub(super) struct SizeCounts {
    pub(super) key_count: u64,
    pub(super) expiring_keys: u64,
    pub(super) internal_records: u64,
    pub(super) bytes: u64,
    pub(super) session_count: usize,
}

/// The events and changes of finished calls, which the host can take without waiting for a suspended call.
#[derive(Default)]
pub(crate) struct PendingEffects {
    pub(crate) events: Vec<PubSubEvent>,
    pub(crate) key_changes: Vec<Change>,
}
