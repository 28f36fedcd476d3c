//! `sunstar import`: data from Redis. The manual is `docs/migration.md`.
//!
//! ```text
//! files ──┐              ┌─▶ target    what Sunstar can hold, through the native client
//!         ├─▶ selection ─┤
//! live ───┘              └─▶ skipped   everything else, counted and named
//! ```

mod append_only;
mod collections;
mod files;
mod import;
mod live;
mod options;
mod report;
mod selection;
mod skipped;
mod target;

pub use append_only::manifest_parts;
pub(super) use import::import;
pub use live::parsers::{cluster_nodes, redis_replies, redis_url};
pub(super) use options::import_command;
