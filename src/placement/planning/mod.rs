//! Automatic repair and balancing. The shard master's leader gets reports from every node, and takes one small step at
//! a time.
//!
//! ```text
//! nodes' states ──▶ Supervisor ──▶ PlanInput ──plan──▶ repair ─▶ return ─▶ zones ─▶ bytes ─▶ load
//!       ▲               │                                └──── the first that has a step ────┘
//!       └─ PlanStatus ◀─┘                                                  ▼
//!                                             an operator's command ──▶ refit ──▶ check ──▶ the log
//! ```
//!
//! Planning is a pure function of a `PlanInput`. It takes no step while the cause may be a partition or an upgrade,
//! none that fails the `check`, and none that undoes a recent one while memory is ample.

mod admission;
mod backup_tasks;
mod bytes;
mod capacity;
mod check;
mod cluster_state;
mod evacuation;
mod evictable;
mod flags;
mod formatting;
mod group_size;
mod load;
mod members;
mod plan;
mod reads;
mod refit;
mod repair;
mod report;
mod sizes;
mod split;
mod supervisor;
#[cfg(test)]
mod tests;
mod zones;

pub use admission::View;
pub use check::Violation;
pub use formatting::mebibytes;
pub use report::{BackupWork, GroupUsage, Mismatch, NodeState, PlanStatus, RangeUsage};
pub use supervisor::{Request, Supervisor, Verdict};
