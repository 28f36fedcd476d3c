//! Placement: which group owns a hash slot, which nodes hold a group, which core runs it.
//!
//! ```text
//! key ──CRC16──▶ slot ──shard map──▶ group ──shard map──▶ members, preferred leader
//!                                      └── group mod smp ──▶ home core, on each member by itself
//! ```
//!
//! Slot → group and group → nodes are cluster-wide and versioned by epoch; group → core is each node's own decision,
//! since nodes may run different numbers of cores.
//!
//! A first start has no shard master yet: every node computes the same [`ShardMap::initial`] from the same list of
//! nodes. Every later map is made by the [`Master`], the state of the meta group, which applies one command to the
//! previous map. Most commands come from an operator. The [`LayoutPlanner`] changes the [`Layout`] by itself, and the
//! [`Supervisor`] repairs and balances as the [`Policy`] lets it. Only the supervisor knows sizes and which nodes are
//! up, so every change passes it before it is logged, and may get a [`MapAmendment`] there.

mod amendment;
mod balance;
mod bounds;
mod catalogue;
mod command;
mod draft;
mod error;
mod forecast;
mod former_owners;
mod group_replacement;
mod handovers;
mod history;
mod initial;
mod layout;
mod layout_owners;
mod layout_planner;
mod master;
mod planning;
mod policy;
mod ranges;
mod reconciliation;
mod shard_map;
mod step;
mod tasks;
mod transition;

pub use amendment::{AmendedGroup, MapAmendment};
pub use bounds::{DEFAULT_REPLICAS, FIRST_EPOCH, GROUPS_MAX, META};
pub use catalogue::{
    BACKUPS_MAX, BackupCandidates, BackupCatalogue, BackupEntry, BackupFailure, BackupFilter,
    BackupIo, BackupName, BackupRunner, BackupStage, BackupStatus, CatalogueChange,
    RESTORING_ERROR, Schedule, StoredBackup, format_duration, has_query_or_fragment,
    without_credentials,
};
pub use command::{ChangeReason, Command, Refusal};
pub use error::PlacementError;
pub use forecast::{CoreLoad, LoadForecast, NodeLoad};
pub use handovers::{HANDOVER_EPOCHS_KEPT, HANDOVER_RANGES_KEPT, Handover};
pub use history::{Change, HISTORY_ITEMS_MAX, SortedListDiff};
pub use layout::Layout;
pub use layout_planner::LayoutPlanner;
pub use master::{Master, MasterParts};
pub use planning::{
    BackupTaskState, GroupUsage, MasterView, MemberMismatch, NodeState, OperatorRequest,
    OperatorRequestVerdict, PlanStatus, RangeUsage, SafetyViolation, Supervisor, format_mebibytes,
};
pub use policy::{
    Policy, PolicyChange, PolicyOverrides, REPLICA_COUNTS, ZoneLossImpact, check_zone,
};
pub use ranges::SlotRange;
pub use reconciliation::{
    HeldSlotRange, LostSlots, SlotCopyState, SlotInventory, SlotReconciliation, slots_text,
};
pub use shard_map::{GroupInfo, MapParts, NodeInfo, ShardMap};
pub use step::{Action, PlacementStep};
pub use tasks::NodeTasks;
pub use transition::SlotTransition;
