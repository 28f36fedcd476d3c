//! Which route a command takes, and the calls that it becomes: values without I/O, which connections keep and `routing` sends.
//!
//! ```text
//! command ─▶ summary ─┐
//!                     ├─▶ planner ─▶ Plan ─▶ the burst admits it, or it waits ─▶ `routing` sends its calls
//! PlanContext ────────┘
//! ```

mod outline;
mod planner;
mod policy;
mod reach;
mod reply;
mod route;
mod sources;
mod split;
mod steps;
#[cfg(test)]
mod tests;
mod transaction;
mod watch;
mod work;

pub(crate) use outline::{Summary, Traits, block_timeout, is_one_slot};
pub(crate) use planner::{CALL_OVERHEAD_MAX, PlanContext, plan_work};
pub(crate) use policy::{CrossGroupPolicy, Order, RoutingPolicy};
pub(crate) use reach::{Access, AccessMode, AccessSet};
pub(crate) use reply::ExecReply;
pub(crate) use route::{CallKind, Plan, ReadValidation, Route, Routing, Sharing, WaitSite};
pub(crate) use sources::{ScriptSource, ScriptSources, hash_prefix_of};
pub(crate) use split::{ABORTED, SplitCommand};
pub(crate) use steps::{MergeInfo, Request, Step, Steps};
pub(crate) use transaction::{ExecCall, ExecProgress, MultiState, Transaction};
pub(crate) use watch::{WATCHED_BYTES_MAX, WatchedKey, Watchlist};
pub(crate) use work::Work;
