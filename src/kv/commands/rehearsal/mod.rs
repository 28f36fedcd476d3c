//! Runs a call across groups at its gateway, on copies of its keys, and then has the groups do what it has done
//! (`schema/across.md`). A script so sees only true replies, and no group runs it.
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

pub use self::cache::CopyCache;
pub use self::driver::Rehearsal;
pub use self::link::Situation;
pub use self::setting::Setting;
