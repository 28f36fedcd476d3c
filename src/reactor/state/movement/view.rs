//! The read-only inputs of a leader's slot migration decisions.

use sunstar_base::{ClusterVersion, GroupId, WallTime};
use sunstar_kv::Machine;

use super::import_budget::ImportBudget;
use super::state::GroupSlots;

/// The state that a leader reads to decide about its group's slots.
#[derive(Clone, Copy)]
pub(crate) struct MoveInputs<'a> {
    pub group: GroupId,
    pub machine: &'a Machine,
    pub slots: &'a GroupSlots,
    /// Whether control entries are queued or unapplied, so that the state is about to change.
    pub has_pending_control_entry: bool,
    /// The capacity and settings that the core provides for the group's slot moves.
    pub resources: MoveResources,
}

/// The capacity and settings that a core provides for one group's slot moves.
#[derive(Clone, Copy)]
pub(crate) struct MoveResources {
    /// The memory and log space that can still be reserved for incoming slots.
    pub import_budget: ImportBudget,
    /// Whether the disk is full, so that only frozen slots are fetched.
    pub disk_full: bool,
    /// Whether copy-on-write images hold so much memory that exports must be sent without rate limiting.
    pub has_image_pressure: bool,
    /// The approximate chunk size in bytes. A slot is frozen once no more than this is left to send.
    pub chunk_bytes: usize,
    /// The current time on the clock that timestamps the group's log entries.
    pub log_time: WallTime,
    /// The epoch of the map that drives slot migration on this core.
    pub map_epoch: u64,
    /// The active cluster version.
    pub cluster_version: ClusterVersion,
}
