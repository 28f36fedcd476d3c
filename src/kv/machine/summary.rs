//! What a state machine can still report while a paused long command holds its keys and sessions (`time_slices`).

use std::rc::Rc;

use sunstar_base::Change;
use sunstar_store::effects::PubSubEvent;
use sunstar_store::slots::{Ownership, UserDataSize};

/// The cached counts and slot states that a machine reports while a suspended task owns its keys and sessions.
pub(super) struct MachineSummary {
    pub(super) slot_ownership: Rc<Ownership>,
    pub(super) size_stats: DatasetSizeStats,
    pub(super) data_size: UserDataSize,
    pub(super) state_hash: u64,
}

#[derive(Clone, Copy)]
pub(super) struct DatasetSizeStats {
    pub(super) key_count: u64,
    pub(super) expiring_key_count: u64,
    pub(super) internal_record_count: u64,
    pub(super) bytes: u64,
    pub(super) session_count: usize,
    pub(super) has_feeds: bool,
    pub(super) history_bytes: u64,
}

/// The events and changes of finished calls, which the host can take without waiting for a suspended call.
#[derive(Default)]
pub(crate) struct PendingNotifications {
    pub(crate) events: Vec<PubSubEvent>,
    pub(crate) key_changes: Vec<Change>,
}
