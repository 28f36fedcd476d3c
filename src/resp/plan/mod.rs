//! Which route a command takes, and the calls that it becomes: values without I/O, which connections keep and `routing` sends.
//!
//! ```text
//! command ─▶ Outline ─┐
//!                     ├─▶ planner ─▶ Plan ─▶ the burst admits it, or it waits ─▶ `routing` sends its calls
//! Situation ──────────┘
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

pub(crate) use outline::{Outline, Traits, block_timeout, is_one_slot};
pub(crate) use planner::{ENVELOPE_BYTES, Situation, plan};
pub(crate) use policy::{CrossGroup, Order, Policy};
pub(crate) use reach::{Reach, Reached, Way};
pub(crate) use reply::ExecReply;
pub(crate) use route::{Call, Company, Line, Plan, Route, Sharing, Validation};
pub(crate) use sources::{Source, Sources, named_head_of};
pub(crate) use split::{ABORTED, Split};
pub(crate) use steps::{Merged, Request, Step, Steps};
pub(crate) use transaction::{Exec, ExecCall, Multi, Transaction};
pub(crate) use watch::{WATCHED_MAX, Watched, Watchlist};
pub(crate) use work::Work;
