//! Runs scheduled backups on a node.
//!
//! ```text
//! cluster ──link_pool──▶ the node's thread ──messages──▶ a child process (`worker`) ──▶ directory or object store
//! ```
//!
//! Object store libraries can panic, a network share can hang, and a store can return garbage. None of that may crash a
//! node, so a child process does everything that involves the store. The node only fetches the snapshot, as it does for
//! `SYNC`. The child therefore needs neither the nodes' key nor a certificate. It reads the key file for backups
//! itself, so those keys are in no message.
//!
//! The child runs the node's own program from `/proc`, even after an upgrade has replaced the file, and ends with the
//! node. It gets the node's environment without the `SUNSTAR_*` variables.
//!
//! The node that took the last backup takes the next, and another takes over if it fails. After each backup it compares
//! the size of every listed one with the store. One that is missing or incomplete leaves the list. Its remaining parts
//! are deleted only if reading it confirms the loss, and never under `--keep all`. One for which the store returns an
//! error stays listed, does not count as kept, and causes a warning. In a directory that is not shared, each node keeps
//! its newest backup.
//!
//! A node cannot check the key of a backup whose first part is damaged or refused by the store, as in an archive tier,
//! and then goes ahead. Expired backups are deleted even without their key.

mod child;
mod messages;
mod worker;

use serde::de::DeserializeOwned;
use sunstar_admin::{BackupSource, BackupStoreOperations, OpenStoresFn};
use sunstar_backup::RESTORE_MARKER;
use sunstar_base::call::call_of;
use sunstar_base::limits::DATABASES;
use sunstar_base::scope::Scope;
use sunstar_base::{Slot, WallTime};
use sunstar_client::Options;
use sunstar_client::{Answer, Command, Reply};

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
        let mut client = LinkPool::for_own_cluster(source)
            .connect_client(Options::default())
            .map_err(|failure| failure.text)?;
        let (slot, exists) = (Slot::of_key(RESTORE_MARKER), call_of([b"EXISTS", RESTORE_MARKER]));
        // `SWAPDB` may have moved the marker to any database.
        for database in 0..DATABASES {
            let call = &Scope::of(database).around(&exists);
            let ticket = client.submit(Command::CallSlot { slot, call, reads: true });
            let reply =
                client.wait(ticket.map_err(|it| it.to_string())?).and_then(Answer::into_reply);
            let cause = match reply.map(|it| it.value) {
                Ok(Reply::Integer(0)) => continue,
                Ok(Reply::Integer(_)) => return Ok(true),
                Ok(other) => format!("{other:?}"),
                Err(error) => error.to_string(),
            };
            return Err(format!("cannot read the cluster: {cause}; see `sunstar ctl health`"));
        }
        Ok(false)
    }

    fn name(&mut self, root: &str) -> Result<String, String> {
        self.call(StoreOperation::Name, root, &[])
    }

    fn take(
        &mut self,
        source: BackupSource,
        location: &str,
        earlier: Option<&str>,
    ) -> Result<(WallTime, u64), String> {
        let (links, metadata) = (LinkPool::for_own_cluster(&source), source.users_and_settings);
        let rate_limit = RateLimit::parse(source.backup_rate);
        let options =
            BackupOptions { rate_limit, timeout: STALL_TIMEOUT, metadata, reporter: None };
        let (key_file, earlier) = (source.backup_key_file, earlier.map(str::to_owned));
        self.call::<()>(StoreOperation::Create { key_file, earlier }, location, &[])?;
        let sink = WorkerUpload { worker: self, backup_location: location };
        let (point, bytes) = back_up_to_sink(links, sink, options).map_err(|it| it.text)?;
        Ok((point.time, bytes))
    }

    fn verify(
        &mut self,
        source: BackupSource,
        location: &str,
        allows_plain: bool,
    ) -> Result<Option<String>, String> {
        let (cluster, key_file) = (source.cluster, source.backup_key_file);
        self.call(StoreOperation::Verify { cluster, key_file, allows_plain }, location, &[])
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
