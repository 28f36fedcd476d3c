//! Runs scheduled backups on a node.
//!
//! ```text
//! cluster ──link_pool──▶ the node's thread ──messages──▶ a child process (`worker`) ──▶ directory or object store
//! ```
//!
//! Object store libraries can panic, a network share can hang, and a store can return garbage. None of that may crash a
//! node, so a child process does everything that involves the store. The node only fetches the snapshot, as it does for
//! `SYNC`. The child therefore needs neither the nodes' key nor a certificate.

mod child;
mod messages;
mod worker;

use serde::de::DeserializeOwned;
use sunstar_admin::{BackupSource, BackupStoreOperations, OpenStoresFn};
use sunstar_backup::RESTORE_MARKER;
use sunstar_base::{ClusterId, WallTime};

use self::child::ChildProcess;
use self::messages::{STALL_TIMEOUT, StoreOperation};
pub use self::worker::maybe_run_worker;
use super::backup_run::{BackupOptions, back_up_to_sink};
use super::link_pool::LinkPool;
use super::rate_limit::RateLimit;
use super::uploads::BackupFileSink;

/// Creates the backend with which a node takes, verifies and deletes scheduled backups.
pub const BACKEND_FACTORY: OpenStoresFn = || Box::new(WorkerClient { child: None });

/// Accesses backup stores through a child process.
struct WorkerClient {
    /// The child process. Started on first use, and restarted on the next use after it dies.
    child: Option<ChildProcess>,
}

/// A new scheduled backup, whose files are sent to the backup worker process to be stored.
struct WorkerUpload<'a> {
    worker: &'a mut WorkerClient,
    backup_location: &'a str,
}

impl WorkerClient {
    fn call<T: DeserializeOwned>(
        &mut self,
        operation: StoreOperation,
        location: &str,
        part: &[u8],
    ) -> Result<T, String> {
        let mut child = self.child.take().map_or_else(ChildProcess::start, Ok)?;
        let result = child.call(operation, location, part)?;
        self.child = Some(child);
        serde_json::from_value(result?).map_err(|error| error.to_string())
    }
}

impl BackupStoreOperations for WorkerClient {
    fn is_restoring(&self, source: &BackupSource) -> Result<bool, String> {
        let mut client =
            LinkPool::for_own_cluster(source).connect_client().map_err(|failure| failure.text)?;
        let marker = client.get(RESTORE_MARKER).map_err(|error| {
            format!("cannot read the cluster: {error}; see `sunstar ctl health`")
        })?;
        Ok(marker.value.is_some())
    }

    fn name(&mut self, root: &str) -> Result<String, String> {
        self.call(StoreOperation::Name, root, &[])
    }

    fn take(&mut self, source: BackupSource, location: &str) -> Result<(WallTime, u64), String> {
        let (links, metadata) = (LinkPool::for_own_cluster(&source), source.users_and_settings);
        let rate_limit = RateLimit::parse(source.backup_rate);
        let options =
            BackupOptions { rate_limit, timeout: STALL_TIMEOUT, metadata, reporter: None };
        let sink = WorkerUpload { worker: self, backup_location: location };
        let (point, bytes) = back_up_to_sink(links, sink, options).map_err(|it| it.text)?;
        Ok((point.time, bytes))
    }

    fn verify(&mut self, cluster: ClusterId, location: &str) -> Result<Option<String>, String> {
        self.call(StoreOperation::Verify(cluster), location, &[])
    }

    fn size(&mut self, location: &str) -> Result<u64, String> {
        self.call(StoreOperation::Size, location, &[])
    }

    fn delete(&mut self, location: &str) -> Result<(), String> {
        self.call(StoreOperation::Delete, location, &[])
    }
}

impl BackupFileSink for WorkerUpload<'_> {
    fn write(&mut self, number: u64, part: Vec<u8>, packs: bool) -> Result<u64, String> {
        self.worker.call(StoreOperation::Write { number, packs }, self.backup_location, &part)
    }

    fn sync(&mut self) -> Result<u64, String> {
        self.worker.call(StoreOperation::Sync, self.backup_location, &[])
    }
}
