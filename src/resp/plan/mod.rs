//! How commands and transactions become calls on slots: values without I/O, which connections keep and `routing` sends.

mod reach;
mod reply;
mod sources;
mod split;
mod spread;
mod steps;
mod transaction;
mod watch;

pub(crate) use reach::{Reach, Reached, Way};
pub(crate) use reply::ExecReply;
pub(crate) use sources::{Source, Sources, named_head_of};
pub(crate) use split::{ABORTED, Split, Work, has_dependencies};
pub(crate) use spread::Spread;
pub(crate) use steps::{Merged, Request, Step, Steps};
pub(crate) use transaction::{Calls, Exec, Multi, Route, Transaction};
pub(crate) use watch::{WATCHED_MAX, Watched, Watchlist, exec_call};
