//! The core's log: making entries durable, reading them back, and freeing their memory and segments.
//!
//! The log itself is in `state::storage`. The submodules serve to run the actions that waited for a write (`durable`),
//! to read entries back (`old_entries`, `loading`) and to free segments (`rewriting`) once there are too many
//! (`size_limit`) and no follower needs them (`lagging_followers`). `disk_full` handles a full disk.

pub(crate) mod disk_full;
pub(crate) mod durable;
mod lagging_followers;
mod loading;
pub(crate) mod old_entries;
mod replay;
pub(crate) mod rewriting;
pub(crate) mod size_limit;
mod skipped;
