//! Optimistic transactions on any keys, without I/O. Each client runs the caller's closure and drives the [`Exchange`]s.
//!
//! ```text
//! read ──▶ its keys' signs, then the read itself (`watched_read`)      write ──▶ queued (`attempt`)
//! the closure returns ──▶ signs are compared and the writes executed (`commit`) ── a sign differs ──▶ retry (`retries`)
//! ```

mod attempt;
mod commit;
mod exchange;
mod result;
mod retries;
#[cfg(test)]
mod tests;
mod watched_read;

pub(crate) use attempt::{Attempt, writes};
pub(crate) use commit::{Commit, TxnResult};
pub(crate) use exchange::Exchange;
pub use result::{Committed, TransactionError};
pub(crate) use retries::RetryState;
pub(crate) use watched_read::WatchedRead;
