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

pub(super) use import::import;
pub(super) use options::import_command;
