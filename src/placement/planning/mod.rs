//! How the cluster looks after itself. The leader of the shard master hears from every node, and takes one small step
//! at a time.
//!
//! ```text
//! nodes' states ──▶ Supervisor ──▶ Situation ──plan──▶ repair ─▶ return ─▶ zones ─▶ bytes ─▶ load
//!       ▲               │                                └──── the first that has a step ────┘──▶ the log
//!       └── Outlook ◀───┘
//! ```
//!
//! Planning is a pure function of the shard master and the situation. It takes no step while the cause may be a
//! partition or an upgrade, none that leaves a group less spread over zones, and none that undoes a recent one.

mod bytes;
mod chores;
mod load;
mod members;
mod plan;
mod reads;
mod repair;
mod report;
mod situation;
mod supervisor;
#[cfg(test)]
mod tests;
mod zones;

pub use report::{BackupWork, Chores, Deviation, GroupUsage, NodeState, Outlook, Part};
pub use situation::mebibytes;
pub use supervisor::Supervisor;
