//! The read-only inputs of a leader's slot migration decisions.

use sunstar_base::{ClusterVersion, GroupId, Micros, WallTime};
use sunstar_kv::Machine;

use super::import_budget::ImportBudget;
use super::state::GroupSlots;

/// The state that a leader reads to decide about its group's slots.
#[derive(Clone, Copy)]
pub(crate) struct MigrationInputs<'a> {
    pub group: GroupId,
    pub machine: &'a Machine,
    pub slots: &'a GroupSlots,
    /// Whether internal log entries, such as migration steps, are queued or unapplied, and so will change the state.
    pub has_pending_control_entry: bool,
    /// The capacity and settings that the core provides for the group's slot moves.
    pub resources: MigrationResources,
}

/// The capacity and settings that a core provides for one group's slot moves.
#[derive(Clone, Copy)]
pub(crate) struct MigrationResources {
    /// The memory and log space that can still be reserved for incoming slots.
    pub import_budget: ImportBudget,
    /// Whether the disk is full. The group then imports only the slots that their old owner has stopped serving.
    pub disk_full: bool,
    /// Whether copy-on-write snapshots use so much memory that slots must be sent at full speed, to free it sooner.
    pub is_cow_memory_high: bool,
    /// The approximate piece size in bytes.
    pub piece_bytes: usize,
    /// The group's share of the bytes of pieces that the core may have on their way out.
    pub export_window_bytes: u64,
    /// One incoming slot's share of the bytes of pieces that may be on their way to the core.
    pub import_window_bytes: u64,
    /// The election timeout, which exceeds a few round trips between any two nodes.
    pub election_timeout: Micros,
    /// The current time on the clock that timestamps the group's log entries.
    pub log_time: WallTime,
    /// The epoch of the map that drives slot migration on this core.
    pub map_epoch: u64,
    /// The active cluster version.
    pub cluster_version: ClusterVersion,
}
