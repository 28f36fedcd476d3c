//! The thread that creates and deletes scheduled backups when the shard master assigns that to this node.

use std::io;

use flume::{Receiver, Sender};
use sunstar_base::backoff::Backoff;
use sunstar_base::{NodeId, Time};
use sunstar_placement::{
    BackupCatalogue, BackupFailure, BackupIo, BackupRunner, BackupTaskState, CatalogueChange,
    NodeTasks,
};
use sunstar_reactor::{AdminOutcome, GroupError, PlacementOperation, PlacementView};

use super::archiver::{BackupSource, BackupStoreOperations, OpenStoresFn};
use super::query::{Query, QuerySender, query_blocking};
use super::threads;

/// How many times a request to the shard master is tried before the backup task fails.
const QUERY_ATTEMPTS: u32 = 10;
/// The backoff between retries of a request to the shard master.
const RETRY_BACKOFF: Backoff = Backoff::from_millis(125, 1_000);

/// The handle of the backup thread, which exits when this is dropped.
pub struct BackupThread {
    tasks: Sender<NodeTasks>,
    task_results: Receiver<Result<(), BackupFailure>>,
    is_busy: bool,
    last_failure: Option<(BackupFailure, Time)>,
    /// Identifies the last backup cleanup request passed to the thread, for the report to the shard master.
    last_cleanup_id: Option<u64>,
}

struct BackupWorker {
    stores: Box<dyn BackupStoreOperations>,
    query_sender: QuerySender,
}

impl BackupThread {
    /// Starts the backup thread. Without an `archiver`, every task fails.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start(
        node: NodeId,
        archiver: Option<OpenStoresFn>,
        inbox: QuerySender,
    ) -> io::Result<Self> {
        let ((tasks, given), (done, task_results)) = (flume::bounded(1), flume::bounded(1));
        threads::spawn("backups", move || {
            for tasks in given {
                let result = match archiver {
                    Some(open) => {
                        let mut worker =
                            BackupWorker { stores: open(), query_sender: inbox.clone() };
                        BackupRunner::new(node, &mut worker).run(&tasks)
                    }
                    None => Err("this node takes no backups".to_owned().into()),
                };
                _ = done.send(result.inspect_err(|it| {
                    tracing::warn!(cause = it.cause, "a scheduled backup fails");
                }));
            }
        })?;
        Ok(Self { tasks, task_results, is_busy: false, last_failure: None, last_cleanup_id: None })
    }

    /// Returns this node's backup status, for its report to the shard master.
    pub fn status(&mut self, now: Time) -> BackupTaskState {
        if let Ok(result) = self.task_results.try_recv() {
            (self.is_busy, self.last_failure) = (false, result.err().map(|cause| (cause, now)));
        }
        let failure = self.last_failure.as_ref();
        BackupTaskState {
            is_busy: self.is_busy,
            failure: failure.map(|(it, at)| (it.cause.clone(), now.since(*at).0 / 1_000_000)),
            misses_backups: failure.is_some_and(|it| it.0.misses_backups),
            verifies: true,
            tidied: self.last_cleanup_id,
        }
    }

    /// Passes the shard master's backup tasks to the thread, unless it is busy.
    pub fn submit(&mut self, tasks: NodeTasks) {
        let has_work = tasks.back_up.is_some() || tasks.tidy.is_some();
        if !self.is_busy && has_work {
            self.last_cleanup_id = tasks.tidy;
            self.is_busy = self.tasks.try_send(tasks).is_ok();
        }
    }
}

impl BackupWorker {
    fn backup_source(&self) -> Result<BackupSource, &'static str> {
        query_blocking(&self.query_sender, Query::BackupInputs).ok_or("core 0 does not answer")
    }

    /// Returns the source for one backup, which has a key file if that backup is encrypted.
    fn backup_source_for(&self, is_encrypted: bool) -> Result<BackupSource, &'static str> {
        let source = self.backup_source()?;
        if is_encrypted && source.backup_key_file.is_none() {
            return Err(
                "the schedule encrypts, and this node has no key; restart it with --backup-key-file",
            );
        }
        Ok(source)
    }

    /// Reads or changes the shard master's backup list. Returns `None` if the change had no effect. Retries may send a
    /// change twice, which is harmless.
    #[expect(
        clippy::disallowed_methods,
        reason = "this thread is no core, and waits for an election"
    )]
    fn query_shard_master(
        &self,
        change: Option<&CatalogueChange>,
    ) -> Result<Option<PlacementView>, String> {
        let mut cause = "no answer".to_owned();
        for attempt in 0..QUERY_ATTEMPTS {
            let operation = PlacementOperation::Backups { change: change.cloned() };
            let query =
                |responder| Query::ShardMaster { operation, author: String::new(), responder };
            match query_blocking(&self.query_sender, query) {
                Some(AdminOutcome::ShardMaster(Ok(view))) => return Ok(Some(view)),
                Some(AdminOutcome::ShardMaster(Err(it))) if it.reason == GroupError::NoChange => {
                    return Ok(None);
                }
                Some(AdminOutcome::ShardMaster(Err(it))) => cause = it.message,
                _ => {}
            }
            std::thread::sleep(RETRY_BACKOFF.after(attempt).into());
        }
        Err(format!("the shard master's list of backups is out of reach: {cause}"))
    }
}

impl BackupIo for BackupWorker {
    fn catalogue(&mut self) -> Result<BackupCatalogue, String> {
        let listed = self
            .query_shard_master(None)?
            .and_then(|view| Some((view.outlook?.backups, view.backups?)));
        let (status, backups) = listed.ok_or("the shard master keeps no list of backups")?;
        Ok(BackupCatalogue { schedule: status.schedule, began_ms: status.began_ms, backups })
    }

    fn change(&mut self, change: &CatalogueChange) -> Result<(), String> {
        self.query_shard_master(Some(change)).map(drop)
    }

    fn is_restoring(&mut self) -> Result<bool, String> {
        self.stores.is_restoring(&self.backup_source()?)
    }

    fn name(&mut self, root: &str) -> Result<String, String> {
        self.stores.name(root)
    }

    fn take(&mut self, location: &str, earlier: Option<&str>) -> Result<(u64, u64), String> {
        // Ask again now that the backup is listed, because the schedule may have begun to encrypt since the scan.
        let schedule = self.catalogue()?.schedule.filter(|it| it.contains_backup(location));
        let encrypts = schedule.ok_or("the schedule has changed while a backup began")?.encrypts;
        let mut source = self.backup_source_for(encrypts)?;
        if !encrypts && source.backup_key_file.take().is_some() {
            tracing::warn!(location, "a backup is not encrypted: the schedule lacks --encrypt");
        }
        let (taken_at, bytes) = self.stores.take(source, location, earlier)?;
        Ok((taken_at.0 / 1_000, bytes))
    }

    fn verify(&mut self, location: &str) -> Result<Option<String>, String> {
        let is_encrypted = self.catalogue()?.must_be_encrypted(location);
        let source = self.backup_source_for(is_encrypted)?;
        self.stores.verify(source, location, !is_encrypted)
    }

    fn size(&mut self, location: &str) -> Result<u64, String> {
        self.stores.size(location)
    }

    fn delete(&mut self, location: &str) -> Result<(), String> {
        self.stores.delete(location)
    }

    fn log(&mut self, location: &str, event: &str) {
        tracing::info!(location, "a scheduled backup {event}");
    }
}
