//! Blocking access to the data directory, used outside the event loop.
//!
//! ```text
//! <data>/lock          held for the life of the process
//! <data>/superblock    two slots of 4096 bytes; its presence means "formatted"
//! <data>/peers         which incarnation of each other node was seen (`peers_file`)
//! <data>/map           the newest shard map (`kept_map`)
//! <data>/disk.json     optional: the speed of the disk, from `sunstar check --save`
//! <data>/users         the newest table of users (`kept_users`)
//! <data>/skipped       optional: commands that are not executed (`kept_skips`)
//! <data>/rival         optional: another cluster claims this node, which must not serve (`rival`)
//! <data>/core-<c>/     one core's segments, end mark and snapshots (or elsewhere: `layout`)
//! ```

mod error;
mod files;
mod identity;
mod kept_map;
mod kept_skips;
mod kept_users;
mod layout;
mod offline_log;
mod peers_file;
mod progress;
mod read_ahead;
mod recover;
mod rehoming;
mod rival;

pub(super) use error::LoadError;
pub use error::{DataDirError, RecoverFilesError, StoredMapError};
pub(super) use files::{create_directory, disable_copy_on_write, replace_file};
pub use identity::read_identity;
pub(super) use identity::{DataDir, LockedDir, random_nonzero};
pub use kept_map::StoredMap;
pub(super) use kept_map::{load_map, newer_map, write_map};
pub(super) use kept_skips::merge_stored_skips;
pub(super) use kept_users::{read_users, write_users};
pub use layout::core_root;
pub(super) use offline_log::{create_segment, write_durably};
pub(super) use peers_file::PeersFile;
pub(super) use progress::Progress;
pub(super) use recover::{RecoveredFiles, recover};
pub(super) use rehoming::migrate;
pub(super) use rival::{check_no_rival, record_rival};
