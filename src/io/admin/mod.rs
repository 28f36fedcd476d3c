//! The administration port: HTTP, off the cores' threads.
//!
//! Core 0 accepts a connection and passes it to `server`. Each request passes `admission`, and its handler (`routes`)
//! puts questions to core 0 (`query`). So does the `sampler`, which applies the health rules at intervals, and
//! hands the shard master's chores to the threads of `readmission` and `archiving`.

mod access;
mod admission;
pub(super) mod archiver;
pub(super) mod archiving;
mod call;
mod cluster;
mod http;
mod joiners;
mod monitoring;
mod pages;
pub mod parsers;
pub(super) mod query;
pub(super) mod readmission;
mod replacement;
mod rights;
mod routes;
mod server;
mod timeout;
mod transport;

pub use access::UserOperation;
pub(super) use pages::Names;
pub use query::MemberIdentity;
pub(super) use query::{Asker, Detail, Identified, Observation, Query};
pub use replacement::{GroupReplacement, Replacement, ReplacementStep};
pub(super) use rights::{Admission, Denied};
pub use routes::{ROUTES, Route};
pub(super) use server::{EXECUTOR_MEMLOCK, Server};
pub(super) use sunstar_metrics::{CoreReport, NodeReport, REMOVED};
