//! Transactions across groups. `sunstar_txn` has the protocol; this folder runs it, and lets clients share a commit.

mod batch;
mod coordination;
mod driver;
mod legacy;
mod merger;
mod runaways;
mod strangers;

pub(super) use batch::{Entry, Need, SharedBatch};
pub(super) use coordination::Coordination;
pub(super) use driver::{Commit, Whose};
pub(super) use merger::{BatchEvents, Merger};
