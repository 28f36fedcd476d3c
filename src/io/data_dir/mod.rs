//! Blocking access to the data directory, used outside the event loop.
//!
//! ```text
//! <data>/lock          held for the life of the process
//! <data>/superblock    two slots of 4096 bytes; its presence means "formatted"
//! <data>/peers         which incarnation of each other node was seen (`peers_file`)
//! <data>/map           the newest shard map (`map_file`)
//! <data>/addresses     optional: the addresses that the node gave the map (`addresses_file`)
//! <data>/disk.json     optional: the speed of the disk, from `sunstar check --save`
//! <data>/users         the newest table of users (`users_file`)
//! <data>/skipped       optional: commands that are not executed (`skip_file`)
//! <data>/rival         optional: another cluster claims this node, which must not serve (`rival`)
//! <data>/core-<c>/     one core's segments, end mark and snapshots (or elsewhere: `layout`)
//! ```

mod addresses_file;
mod error;
mod files;
mod identity;
mod layout;
mod map_file;
mod modes;
mod offline_log;
mod peers_file;
mod progress;
mod read_ahead;
mod recover;
mod rehoming;
mod rival;
mod skip_file;
mod users_file;

pub use addresses_file::keeps_listed_addresses;
pub(super) use addresses_file::record_addresses;
pub(super) use error::LoadError;
pub use error::{DataDirError, RecoverFilesError, StoredMapError};
pub(super) use files::{create_directory, disable_copy_on_write, replace_file};
pub use identity::read_identity;
pub(super) use identity::{DataDir, LockedDir};
pub use layout::layout_root;
pub use map_file::StoredMap;
pub(super) use map_file::{load_map, newer_map, write_map};
pub(super) use offline_log::{create_segment, remove_snapshots, write_durably};
pub(super) use peers_file::PeersFile;
pub(super) use progress::RecoveryProgress;
pub(super) use recover::{RecoveredFiles, recover_core_files};
pub(super) use rehoming::migrate_layout;
pub(super) use rival::{check_no_rival_cluster, record_rival_cluster};
pub(super) use skip_file::persist_skipped_commands;
pub use users_file::stores_closed_users;
pub(super) use users_file::{read_users, write_users};
