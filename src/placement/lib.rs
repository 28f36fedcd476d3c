//! Who owns what: which group owns a hash slot, which nodes hold a group, which core runs it.
//!
//! ```text
//! key ──CRC16──▶ slot ──shard map──▶ group ──shard map──▶ members, preferred leader
//!                                      └── group mod smp ──▶ home core, on each member by itself
//! ```
//!
//! Slot → group and group → nodes are the cluster's and numbered by epoch; group → core is each
//! node's own decision, since nodes may run different numbers of cores.
//!
//! A first start has no shard master yet: every node computes the same [`ShardMap::initial`] from the
//! same list of nodes. Every later map is made by the [`Master`], the state of the meta group, by one
//! command from the one before. Most commands are an operator's. The [`Planner`] changes the [`Layout`] by itself,
//! and the [`Supervisor`] repairs and balances as the [`Policy`] lets it. Only the supervisor knows sizes and who is up,
//! so every change passes it before it is logged, and may get an [`Amendment`] there.

mod amendment;
mod balance;
mod bounds;
mod catalogue;
mod chores;
mod command;
mod draft;
mod error;
mod forecast;
mod former_owners;
mod gathering;
mod handovers;
mod initial;
mod layout;
mod master;
mod past;
mod planner;
mod planning;
mod policy;
mod ranges;
mod reconciliation;
mod shard_map;
mod step;
mod succession;
mod transition;

pub use amendment::{Amendment, Placed};
pub use bounds::{FIRST_EPOCH, GROUPS_MAX, META, REPLICAS};
pub use catalogue::{
    Archive, Archivist, BACKUPS_MAX, BackupEntry, BackupStatus, Candidates, Catalogue,
    CatalogueChange, RunName, RunQuery, Schedule, Setback, Stage, StoredRun, UNFINISHED_RESTORE,
    has_ignored_suffix, span,
};
pub use chores::Chores;
pub use command::{Command, Reason, Refusal};
pub use error::PlacementError;
pub use forecast::{CoreLoad, Forecast, NodeLoad};
pub use handovers::{HANDOVER_RUNS_KEPT, HANDOVERS_KEPT, Handover};
pub use layout::Layout;
pub use master::{Master, MasterParts};
pub use past::{Change, Former, PIECES_KEPT};
pub use planner::Planner;
pub use planning::{
    BackupWork, Deviation, GroupUsage, NodeState, Objection, Outlook, Part, Request, Seat,
    Supervisor, Verdict, mebibytes,
};
pub use policy::{Choices, Exposure, Policy, PolicyChange, REPLICA_COUNTS, check_zone};
pub use ranges::SlotRange;
pub use reconciliation::{Held, Holding, Inventory, Losses, Reconciliation, slots_text};
pub use shard_map::{GroupInfo, MapParts, NodeInfo, ShardMap};
pub use step::{Action, Step};
pub use transition::Transition;
