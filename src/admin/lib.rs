//! The administration port: HTTP, off the cores' threads.
//!
//! Core 0 accepts a connection and passes it to `server`. Each request passes `admission`, and its handler (`routes`)
//! sends queries to core 0 (`query`). The node's sampler (`io/sampler.rs`) does so too, and passes tasks from the shard
//! master to the threads of `readmission` and `archiving`.
//!
//! This crate knows the cores only by their [`Inbox`]. So it compiles separately from `io`, and release builds do not
//! optimise it.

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
pub use archiver::{Archiver, BackupSource, BackupStores, UsersAndSettings};
pub use archiving::BackupThread;
pub use identity::{CLUSTER_HEADER, parse_cluster_header};
pub use pages::HostNames;
pub use query::{
    Detail, EncodableShardMap, IdentityResult, Inbox, MemberIdentity, PendingResponse, Query,
    Responder, SamplerOutput, submit,
};
pub use reload::{ReloadJob, UnappliedSetting};
pub use replacement::{GroupReplacement, Replacement, ReplacementStep};
pub use rights::{AuthRequest, Denied, Permission};
pub use routes::{ROUTES, Route};
pub use server::{EXECUTOR_MEMLOCK, Server};
// The request and response bodies, for clients of the administration port.
pub use sunstar_reactor::{
    EpochView, GroupError, GroupMembers, GroupOperation, GroupPlacement, GroupProgress,
    GroupRefusal, MemberProgress, NodePlacement, PlacementOperation, PlacementView,
};
pub use sunstar_resp::checked_setting;
