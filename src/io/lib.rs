//! The driver: runs a reactor on each core, with sockets, disks and clocks.
//!
//! Each folder may depend on the folders listed below it:
//!
//! | folder | job |
//! |---|---|
//! | `node` | checks the machine, starts the cores and stops them |
//! | `ring` | a core's loop: its sockets, and the mesh between cores |
//! | `starting` | answers connections until the cores have loaded their data |
//! | `data_dir` | the data directory: formatting, recovery, and small files |
//! | `disk` | a running core's log segments and snapshots |
//! | `system` | safe wrappers of the kernel's interfaces |
//!
//! The administration port is the crate `sunstar-admin`, which this one depends on.
//!
//! On the server, only this module accesses sockets, files, threads and clocks.

#[cfg(feature = "bench")]
pub mod bench;
mod config;
mod data_dir;
mod disk;
mod node;
mod ram_watcher;
mod rdb_export;
mod reloader;
mod ring;
mod sampler;
mod security;
mod starting;
mod system;

pub use config::{CrossGroupMode, IoBackend, NodeConfig, ReactorBackend, RespAddress, RespConfig};
pub use data_dir::{
    DataDirError, RecoverFilesError, StoredMap, StoredMapError, keeps_listed_addresses,
    layout_root, read_identity, stores_closed_users,
};
pub use disk::{parse_segment_name, parse_snapshot_name, read_end_mark};
pub use node::{CheckStatus, DiskProfile, Finding, check_machine, memory_fs_name};
pub use node::{
    OfflineNode, PreflightError, RecoverQuorumError, RunError, install_handlers, on_sighup,
    reset_default_user, run, run_preflight, run_skipping_commands,
};
pub use rdb_export::Exporter;
pub use reloader::{Reloader, SettingsSource};
pub use security::{PortKind, Security, TlsMode};
pub use sunstar_admin::{
    BackupSource, GroupReplacementProgress, MemberIdentity, OpenStoresFn, ROUTES,
    ReplacementProgress, ReplacementStep, Route, UnappliedSetting, UserOperation, UsersAndSettings,
    parsers,
};
pub use sunstar_peering::{FoundingConfig, FoundingConfigHash, InitialState, PossibleLaneCounts};
pub use sunstar_reactor::{LoggedCommandId, ParseCommandIdError};
pub use sunstar_resp::validate_setting;
pub use system::MessageLog;
pub use system::allocator::{Allocator, stop_using_huge_pages};
pub use system::cgroup::CgroupLimits;
pub use system::copying::copy_bytes;
pub use system::pinning::{PinnedCpus, Topology};

// The request and response types of the administration port.
pub use sunstar_reactor::{
    GroupError, GroupMembers, GroupOperation, GroupPlacement, GroupProgress, GroupRefusal,
    MapHistoryEntry, MemberProgress, NodePlacement, PlacementOperation, PlacementView,
    SurvivingReplica, VoterOverride,
};
