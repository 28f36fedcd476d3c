//! Transactions across groups. `sunstar_txn` has the protocol; here are its host, and the sharing of one commit among clients.

mod coordination;
mod driver;
mod legacy;
mod merger;

pub(super) use coordination::Coordination;
pub(super) use driver::{Commit, Whose};
pub(super) use merger::{Entry, Merger, Need, News, SharedBatch};
