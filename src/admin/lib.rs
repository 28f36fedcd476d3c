//! The administration port: HTTP, off the cores' threads.
//!
//! Core 0 accepts a connection and passes it to `server`. Each request passes `admission`, and its handler (`routes`)
//! puts questions to core 0 (`query`). The node's sampler (`io/sampler.rs`) asks in the same way, and hands the shard
//! master's chores to the threads of `readmission` and `archiving`.
//!
//! This crate knows the cores only by their [`Inbox`]. So it builds beside `io`, and a release does not optimise it.

mod access;
mod admission;
mod archiver;
mod archiving;
mod call;
mod cluster;
mod http;
mod identity;
mod joiners;
mod monitoring;
mod pages;
pub mod parsers;
mod polling;
mod query;
pub mod readmission;
mod reload;
mod replacement;
mod rights;
mod routes;
mod server;
mod threads;
mod timeout;
mod transport;

pub use access::UserOperation;
pub use archiver::{Archiver, Roster, Source, Stores};
pub use archiving::Archiving;
pub use identity::{CLUSTER_HEADER, cluster_in};
pub use pages::Names;
pub use query::{
    Asker, Awaited, Detail, Identified, Inbox, MapCopy, MemberIdentity, Observation, Query, post,
};
pub use reload::{ReloadJob, Unchanged};
pub use replacement::{GroupReplacement, Replacement, ReplacementStep};
pub use rights::{Admission, Denied, Right};
pub use routes::{ROUTES, Route};
pub use server::{EXECUTOR_MEMLOCK, Server};
// The bodies of requests and answers, for the programs that call this port.
pub use sunstar_reactor::{
    EpochView, GroupMembers, GroupOperation, GroupPlacement, GroupProgress, GroupReason,
    GroupRefusal, MemberProgress, NodePlacement, PlacementOperation, PlacementView,
};
pub use sunstar_resp::checked_setting;
