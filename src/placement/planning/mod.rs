//! Automatic repair and balancing. The shard master's leader gets reports from every node, and takes one small step at
//! a time.
//!
//! ```text
//! nodes' states ──▶ Supervisor ──▶ PlanInput ──plan──▶ repair ─▶ return ─▶ zones ─▶ bytes ─▶ cores ─▶ load
//!       ▲               │                                └──── the first that has a step ─────────────┘
//!       └─ PlanStatus ◀─┘                                                  ▼
//!                                             an operator's command ──▶ refit ──▶ check ──▶ the log
//! ```
//!
//! Planning is a pure function of a `PlanInput`. It takes no step while the cause may be a partition or an upgrade,
//! none that fails the `safety_check`, and none that undoes a recent one while memory is ample.

mod admission;
mod backup_tasks;
mod capacity;
mod core_groups;
mod evacuation;
mod evictable;
mod flags;
mod follower_reads;
mod formatting;
mod group_size;
mod load_balance;
mod memory_balance;
mod mismatches;
mod plan;
mod plan_input;
mod repair;
mod replica_placer;
mod report;
mod safety_check;
mod sizes;
mod split;
mod supervisor;
#[cfg(test)]
mod tests;
mod zones;

pub use admission::MasterView;
pub use formatting::format_mebibytes;
pub use report::{BackupTaskState, GroupUsage, MemberMismatch, NodeState, PlanStatus, RangeUsage};
pub use safety_check::SafetyViolation;
pub use supervisor::{OperatorRequest, OperatorRequestVerdict, Supervisor};
