//! A *rehearsal* executes a cross-group call at its gateway, on copies of its keys. The groups then commit its
//! writes (`schema/across.md`). So a script sees only real replies, and no group runs it.
//!
//! ```text
//! gateway                                          owner of a key
//! dispatch ─▶ run ── small value: a copy here ◀─── query_handler: FETCH   reads, which take no locks
//!              │  └─ large value: the command ───▶ query_handler: RUN     on a copy that shares its nodes
//!              └─ all keys and writes ───────────▶ prepare                locks, compares, and tries the writes out
//! ```
//!
//! **Invariant:** a reply counts only if, at one moment, every key that the run has used was as the run found it. Writes
//! have the same date and random numbers on a copy and at the commit, so they give the same replies.

mod cache;
mod config;
mod dispatch;
mod driver;
mod format;
mod key_scan;
mod leases;
mod link;
mod multi_slot;
mod participants;
pub(super) mod prepare;
mod pushed_keys;
pub(super) mod query_handler;
mod read_ahead;
mod run;
mod value_transfer;

pub use self::cache::KeyCopyCache;
pub use self::config::RehearsalConfig;
pub use self::driver::Rehearsal;
pub use self::link::ResumeContext;
