//! Transactions across groups. `sunstar_txn` has the protocol; this folder runs it, and lets clients share a commit.

mod batch;
mod coordination;
mod driver;
mod home;
mod merger;
mod pool;
mod script_killer;

pub(super) use batch::{BatchAdmission, KeyOrPipeline, TxnBatchHandle};
pub(super) use coordination::TxnContext;
pub(super) use driver::{CommitClients, CommitDriver, CommitRequest};
pub(super) use home::DistantNodes;
pub(super) use merger::{CommitProgressEvents, TxnCommitBatcher};
