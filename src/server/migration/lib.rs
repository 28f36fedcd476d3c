//! `sunstar import`: data from Redis. The manual is `docs/migration.md`.
//!
//! ```text
//! files ──┐              ┌─▶ target      the keys that Sunstar can hold, through the native client
//!         ├─▶ selection ─┼─▶ libraries   of functions, for the target's registry
//! live ───┘              └─▶ skipped     everything else, counted and named
//! ```
//!
//! A live import copies the state of changed keys instead of replaying Redis' commands. The target expires keys by
//! itself, so a delayed TTL renewal would find its key already expired.

mod collections;
mod files;
mod import;
mod libraries;
mod live;
mod options;
mod report;
mod selection;
mod skipped;
mod streams;
mod target;
mod write_batch;

pub use files::{parse_aof_commands, parse_manifest_entries};
pub use import::import;
pub use live::parsers::{parse_cluster_nodes, parse_redis_replies, parse_redis_url};
pub use options::import_command;
