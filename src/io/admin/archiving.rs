//! The thread that takes and deletes the backups of the schedule, when the shard master gives this node that work.

use std::io;
use std::time::Duration;

use flume::{Receiver, Sender};
use sunstar_base::{NodeId, Time};
use sunstar_placement::{BackupEntry, BackupWork, CatalogueChange, Chores};
use sunstar_reactor::{AdminOutcome, GroupReason, PlacementOperation};

use super::query::{Inbox, Query, post};
use crate::archiver::Archiver;
use crate::system::threads;

/// How long one answer may take, and how often the shard master is asked.
const ANSWER_TIME: Duration = Duration::from_secs(4);
const ATTEMPTS: usize = 10;
const PAUSE: Duration = Duration::from_millis(500);

/// The sampler's end of the thread, which ends with it.
pub(super) struct Archiving {
    chores: Sender<Chores>,
    results: Receiver<Result<(), String>>,
    is_busy: bool,
    failure: Option<(String, Time)>,
}

struct Worker {
    node: NodeId,
    archiver: Option<Archiver>,
    inbox: Inbox,
}

impl Archiving {
    pub(super) fn start(
        node: NodeId,
        archiver: Option<Archiver>,
        inbox: Inbox,
    ) -> io::Result<Self> {
        let ((chores, given), (done, results)) = (flume::bounded(1), flume::bounded(1));
        let worker = Worker { node, archiver, inbox };
        threads::spawn("backups", move || {
            for chores in given {
                let result = worker.work(&chores);
                _ = done.send(
                    result.inspect_err(|cause| tracing::warn!(cause, "a scheduled backup fails")),
                );
            }
        })?;
        Ok(Self { chores, results, is_busy: false, failure: None })
    }

    /// What the shard master is to hear.
    pub(super) fn work(&mut self, now: Time) -> BackupWork {
        if let Ok(result) = self.results.try_recv() {
            (self.is_busy, self.failure) = (false, result.err().map(|cause| (cause, now)));
        }
        let failure = self.failure.clone().map(|(cause, at)| (cause, now.since(at).0 / 1_000_000));
        BackupWork { is_busy: self.is_busy, failure }
    }

    pub(super) fn begin(&mut self, chores: Chores) {
        if !self.is_busy && (chores.back_up.is_some() || !chores.delete.is_empty()) {
            self.is_busy = self.chores.try_send(chores).is_ok();
        }
    }
}

impl Worker {
    /// Deletes first, which may make the room. An old backup that stays is no reason to take no new one.
    fn work(&self, chores: &Chores) -> Result<(), String> {
        let archiver = self.archiver.ok_or("this node takes no backups")?;
        let deleted = chores.delete.iter().try_for_each(|location| self.delete(archiver, location));
        chores.back_up.as_ref().map_or(Ok(()), |below| self.back_up(archiver, below)).and(deleted)
    }

    /// The list has a backup before its first file exists, so none is left behind if this node dies.
    fn back_up(&self, archiver: Archiver, below: &str) -> Result<(), String> {
        let location = (archiver.name)(below);
        let entry = BackupEntry {
            location: location.clone(),
            node: Some(self.node),
            ..BackupEntry::default()
        };
        self.change(&CatalogueChange::Note(entry.clone()))?;
        let source = post(&self.inbox, Query::Source).recv_timeout(ANSWER_TIME);
        match (archiver.take)(source.or(Err("core 0 does not answer"))?, &location) {
            Ok((cut, bytes)) => {
                tracing::info!(location, bytes, "a scheduled backup is complete");
                self.change(&CatalogueChange::Note(BackupEntry {
                    cut_ms: Some(cut.0 / 1_000),
                    bytes,
                    ..entry
                }))
            }
            Err(cause) => {
                _ = self.delete(archiver, &location);
                Err(cause)
            }
        }
    }

    fn delete(&self, archiver: Archiver, location: &str) -> Result<(), String> {
        (archiver.delete)(location)?;
        tracing::info!(location, "a scheduled backup is deleted");
        self.change(&CatalogueChange::Forget(location.to_owned()))
    }

    /// Each of these changes may be repeated.
    #[expect(
        clippy::disallowed_methods,
        reason = "this thread is no core, and waits for an election"
    )]
    fn change(&self, change: &CatalogueChange) -> Result<(), String> {
        let mut cause = "no answer".to_owned();
        for _ in 0..ATTEMPTS {
            let operation = PlacementOperation::Backups { change: Some(change.clone()) };
            let asked = post(&self.inbox, |asker| Query::Master {
                operation,
                author: String::new(),
                asker,
            });
            match asked.recv_timeout(ANSWER_TIME) {
                Ok(AdminOutcome::Placement(Err(it))) if it.reason != GroupReason::NoChange => {
                    cause = it.message;
                }
                Ok(_) => return Ok(()),
                Err(_) => {}
            }
            std::thread::sleep(PAUSE);
        }
        Err(format!("the shard master has not noted a backup: {cause}"))
    }
}
