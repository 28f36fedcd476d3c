//! The administration port: HTTP, off the cores' threads.
//!
//! Core 0 accepts a connection and passes it to `server`. Each request passes `auth`, and its handler (`routes`)
//! sends queries to core 0 (`query`). The node's sampler (`io/sampler.rs`) does so too, and passes tasks from the shard
//! master to the threads of `readmission` and `archiving`.
//!
//! This crate knows the cores only by their [`QuerySender`]. So it compiles separately from `io`, and release builds do not
//! optimise it.

mod archiver;
mod archiving;
mod auth;
mod cluster;
mod cluster_header;
mod context;
mod csrf;
mod http;
mod join_check;
mod monitoring;
pub mod parsers;
mod permission;
mod poller;
mod query;
pub mod readmission;
mod reload;
mod replacement;
mod routes;
mod server;
mod threads;
mod timeout;
mod transport;
mod users;

pub use archiver::{
    BackupSource, BackupStoreOperations, ExportSpace, OpenStoresFn, UsersAndSettings,
};
pub use archiving::BackupThread;
pub use cluster_header::{CLUSTER_HEADER, parse_cluster_header};
pub use csrf::{HostNames, PROGRAM_HEADER};
pub use permission::{AuthError, AuthRequest, Permission};
pub use query::{
    EncodableShardMap, MemberIdentity, NodeIdentityResult, PendingResponse, Query, QuerySender,
    Responder, SamplerOutput, StatusDetail, submit_query,
};
pub use reload::{ReloadJob, UnappliedSetting};
pub use replacement::{GroupReplacementProgress, ReplacementProgress, ReplacementStep};
pub use routes::{ROUTES, Route};
pub use server::{EXECUTOR_MEMLOCK, Server};
pub use users::UserOperation;
// The request and response bodies, for clients of the administration port.
pub use sunstar_reactor::{
    ChangePreview, GroupError, GroupMembers, GroupOperation, GroupPlacement, GroupProgress,
    GroupRefusal, MapHistoryEntry, MemberProgress, NodePlacement, PlacementOperation,
    PlacementView,
};
pub use sunstar_resp::validate_setting;
