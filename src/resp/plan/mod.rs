//! Plans each command's route and builds its calls, without I/O. Connections store the calls, and `routing` sends them.
//!
//! ```text
//! command ─▶ summary ─┐
//!                     ├─▶ planner ─▶ Plan ─▶ the batch admits it, or it waits ─▶ `routing` sends its calls
//! PlanContext ────────┘
//! ```

mod access_set;
mod planner;
mod policy;
mod reply;
mod route;
mod sources;
mod split;
mod steps;
mod summary;
#[cfg(test)]
mod tests;
mod transaction;
mod watch;
mod work;

pub(crate) use access_set::{AccessMode, AccessSet, SlotAccess};
pub(crate) use planner::{CALL_OVERHEAD_MAX, PlanContext, plan_route, plan_slot_walk};
pub(crate) use policy::{CrossGroupPolicy, RoutingPolicy};
pub(crate) use reply::ExecReply;
pub(crate) use route::{
    BatchRouting, BlockingWaitLocation, CommitSharing, OneGroupCallKind, Plan,
    ReadConsistencyCheck, Route,
};
pub(crate) use sources::{ScriptSource, ScriptSources, encode_script_hashes, names_publish};
pub(crate) use split::{ABORTED_REPLY, SplitCommand};
pub(crate) use steps::{CommitBatchingInfo, StepId, StepRequest, Steps};
pub(crate) use summary::{CommandSummary, Traits, block_timeout, is_one_slot, reads_all_slots};
pub(crate) use transaction::{ExecCallState, ExecProgress, MultiState, Transaction};
pub(crate) use watch::{WATCHED_BYTES_MAX, WatchedKey, Watchlist};
pub(crate) use work::OwnedCommand;
