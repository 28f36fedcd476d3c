//! Transactions across groups. `sunstar_txn` has the protocol; this folder runs it, and lets clients share a commit.

mod batch;
mod coordination;
mod driver;
mod legacy;
mod merger;
mod runaways;
mod strangers;

pub(super) use batch::{JoinPolicy, Resource, SharedBatch};
pub(super) use coordination::Coordination;
pub(super) use driver::{Commit, CommitClients, CommitRequest};
pub(super) use merger::{BatchEvents, CommitMerger};
