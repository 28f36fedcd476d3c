//! Optimistic transactions on any keys, without I/O. Each client runs the caller's closure and drives the [`Exchange`]s.
//!
//! ```text
//! read ──▶ its keys' versions, then the read itself (`reading`)      write ──▶ queued (`attempt`)
//! the closure returns ──▶ versions are compared and the writes executed (`commit`) ── a version differs ──▶ retry (`retries`)
//! ```

mod attempt;
mod commit;
mod exchange;
mod reading;
mod result;
mod retries;
#[cfg(test)]
mod tests;

pub(crate) use attempt::{Attempt, writes};
pub(crate) use commit::{Commit, TxnResult};
pub(crate) use exchange::Exchange;
pub(crate) use reading::WatchedRead;
pub use result::{Committed, TransactionError};
pub(crate) use retries::Retries;
