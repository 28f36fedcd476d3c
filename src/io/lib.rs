//! The driver: runs a reactor on each core, with sockets, disks and clocks.
//!
//! Each folder may use those below it:
//!
//! | folder | job |
//! |---|---|
//! | `node` | checks the machine, starts the cores and stops them |
//! | `ring` | a core's loop: one `io_uring` or `epoll`, its sockets, and the mesh between cores |
//! | `starting` | answers at the ports until the cores are loaded |
//! | `data_dir` | the data directory: formatting, recovery, and small files |
//! | `disk` | a running core's log segments and snapshots |
//! | `system` | safe wrappers of the kernel's interfaces |
//!
//! The administration port, in the folder `admin`, is a crate of its own below this one.
//!
//! Only this module sees sockets, files, threads and clocks on the server's side.

#[cfg(feature = "bench")]
pub mod bench;
mod config;
mod data_dir;
mod disk;
mod exporting;
mod node;
mod reloading;
mod ring;
mod sampler;
mod security;
mod starting;
mod system;

pub use config::{CrossGroup, IoBackend, NodeConfig, ReactorBackend, RespAddress, RespConfig};
pub use data_dir::{
    DataDirError, KeptMap, KeptMapError, RecoverFilesError, core_root, identity_of,
};
pub use disk::{read_end_mark, segment_of, snapshot_of};
pub use exporting::Exporter;
pub use node::{DiskProfile, Finding, Grade, check_machine, memory_file_system};
pub use node::{
    OfflineNode, PreflightError, RecoverQuorumError, RunError, on_hangup, preflight,
    reset_default_user, run, run_skipping,
};
pub use reloading::{Reload, Reloader};
pub use security::{Port, Security, TlsMode};
pub use sunstar_admin::{
    Archiver, GroupReplacement, MemberIdentity, ROUTES, Replacement, ReplacementStep, Roster,
    Route, Source, Unchanged, UserOperation, parsers,
};
pub use sunstar_peering::{FirstLanes, Founders, Founding, InitialState};
pub use sunstar_reactor::{CommandId, NotACommandId};
pub use sunstar_resp::checked_setting;
pub use system::allocator::Allocator;

// The requests and answers of the administration port.
pub use sunstar_reactor::{
    EpochView, Forcing, GroupMembers, GroupOperation, GroupPlacement, GroupProgress, GroupReason,
    GroupRefusal, MemberProgress, NodePlacement, PlacementOperation, PlacementView, Survivor,
};
