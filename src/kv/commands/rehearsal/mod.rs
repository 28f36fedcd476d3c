//! A *rehearsal* is a trial run of a cross-group call at its gateway, on copies of its keys. The groups then commit its
//! writes (`schema/across.md`). So a script sees only real replies, and no group runs it.
//!
//! ```text
//! gateway                                          owner of a key
//! dispatch ─▶ run ── small value: a copy here ◀─── scratch: FETCH      reads, which take no locks
//!              │  └─ large value: the command ───▶ scratch: RUN        on a copy that shares its nodes
//!              └─ all keys and writes ───────────▶ prepare             locks, compares, and tries the writes out
//! ```
//!
//! **Invariant:** a reply counts only if, at one moment, every key that the run has used was as the run found it. Writes
//! have the same date and random numbers on a copy and at the commit, so they give the same replies.

mod cache;
mod combining;
mod dispatch;
mod driver;
mod fills;
mod format;
mod groups;
mod leases;
mod link;
mod listing;
pub(super) mod prepare;
mod read_ahead;
mod run;
pub(super) mod scratch;
mod setting;
mod shipping;

pub use self::cache::KeyCopyCache;
pub use self::driver::Rehearsal;
pub use self::link::ResumeContext;
pub use self::setting::RehearsalConfig;
