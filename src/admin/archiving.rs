//! The thread that takes and deletes the backups of the schedule, when the shard master gives this node that work.

use std::io;
use std::time::Duration;

use flume::{Receiver, Sender};
use sunstar_base::backoff::Backoff;
use sunstar_base::{NodeId, Time};
use sunstar_placement::{
    Archive, Archivist, BackupWork, Catalogue, CatalogueChange, Chores, Setback,
};
use sunstar_reactor::{AdminOutcome, GroupReason, PlacementOperation, PlacementView};

use super::archiver::{Archiver, Source, Stores};
use super::query::{Inbox, Query, post};
use super::threads;

/// The name by which log filters know this file's events.
const LOG_TARGET: &str = "sunstar_io::admin::archiving";

/// How long one answer of core 0 or the shard master may take.
const ANSWER_TIME: Duration = Duration::from_secs(4);
/// How many times the shard master is asked before a chore fails.
const ATTEMPTS: u32 = 10;
/// The pauses between the attempts.
const PAUSES: Backoff = Backoff::from_millis(125, 1_000);

/// The sampler's handle of the thread for backups. Dropping it ends the thread.
pub struct Archiving {
    chores: Sender<Chores>,
    results: Receiver<Result<(), Setback>>,
    is_busy: bool,
    failure: Option<(Setback, Time)>,
    /// See [`BackupWork::tidied`].
    tidied: Option<u64>,
}

struct Worker {
    node: NodeId,
    stores: Box<dyn Stores>,
    inbox: Inbox,
}

impl Archiving {
    /// Starts the thread. Without an `archiver`, every chore fails.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(node: NodeId, archiver: Option<Archiver>, inbox: Inbox) -> io::Result<Self> {
        let ((chores, given), (done, results)) = (flume::bounded(1), flume::bounded(1));
        threads::spawn("backups", move || {
            for chores in given {
                let result = match archiver {
                    Some(open) => {
                        Worker { node, stores: open(), inbox: inbox.clone() }.work(&chores)
                    }
                    None => Err("this node takes no backups".to_owned().into()),
                };
                _ = done.send(result.inspect_err(|it| {
                    tracing::warn!(target: LOG_TARGET, cause = it.cause, "a scheduled backup fails");
                }));
            }
        })?;
        Ok(Self { chores, results, is_busy: false, failure: None, tidied: None })
    }

    /// The state of this node's work on backups, for its report to the shard master.
    pub fn work(&mut self, now: Time) -> BackupWork {
        if let Ok(result) = self.results.try_recv() {
            (self.is_busy, self.failure) = (false, result.err().map(|cause| (cause, now)));
        }
        let failure = self.failure.as_ref();
        BackupWork {
            is_busy: self.is_busy,
            failure: failure.map(|(it, at)| (it.cause.clone(), now.since(*at).0 / 1_000_000)),
            misses_backups: failure.is_some_and(|it| it.0.misses_backups),
            verifies: true,
            tidied: self.tidied,
        }
    }

    /// Gives the thread the chores that concern backups, unless it is busy.
    pub fn begin(&mut self, chores: Chores) {
        let has_work =
            chores.back_up.is_some() || chores.tidy.is_some() || !chores.delete.is_empty();
        if !self.is_busy && has_work {
            self.tidied = chores.tidy;
            self.is_busy = self.chores.try_send(chores).is_ok();
        }
    }
}

impl Worker {
    fn work(&mut self, chores: &Chores) -> Result<(), Setback> {
        Archivist::new(self.node, self).work(chores)?;
        if chores.back_up.is_some() || chores.delete.is_empty() {
            return Ok(());
        }
        // A shard master of release 0.1.3 has no backup taken until this node has obeyed or failed.
        let listed = self.catalogue()?.backups;
        listed.iter().find(|it| chores.delete.contains(&it.location)).map_or(Ok(()), |it| {
            let location = &it.location;
            Err(format!(
                "an older release would delete {location}, which stays: finish the upgrade"
            )
            .into())
        })
    }

    fn source(&self) -> Result<Source, &'static str> {
        post(&self.inbox, Query::Source).recv_timeout(ANSWER_TIME).or(Err("core 0 does not answer"))
    }

    /// Reads or changes the shard master's list of backups. Returns nothing if the change leaves the list as it is. A
    /// change may be sent twice, which does no harm.
    #[expect(
        clippy::disallowed_methods,
        reason = "this thread is no core, and waits for an election"
    )]
    fn ask(&self, change: Option<&CatalogueChange>) -> Result<Option<PlacementView>, String> {
        let mut cause = "no answer".to_owned();
        for attempt in 0..ATTEMPTS {
            let operation = PlacementOperation::Backups { change: change.cloned() };
            let asked = post(&self.inbox, |asker| Query::Master {
                operation,
                author: String::new(),
                asker,
            });
            match asked.recv_timeout(ANSWER_TIME) {
                Ok(AdminOutcome::Placement(Ok(view))) => return Ok(Some(view)),
                Ok(AdminOutcome::Placement(Err(it))) if it.reason == GroupReason::NoChange => {
                    return Ok(None);
                }
                Ok(AdminOutcome::Placement(Err(it))) => cause = it.message,
                _ => {}
            }
            std::thread::sleep(PAUSES.after(attempt).into());
        }
        Err(format!("the shard master's list of backups is out of reach: {cause}"))
    }
}

impl Archive for Worker {
    fn catalogue(&mut self) -> Result<Catalogue, String> {
        let listed = self.ask(None)?.and_then(|view| Some((view.outlook?.backups, view.backups?)));
        let (status, backups) = listed.ok_or("the shard master keeps no list of backups")?;
        Ok(Catalogue { schedule: status.schedule, began_ms: status.began_ms, backups })
    }

    fn change(&mut self, change: &CatalogueChange) -> Result<(), String> {
        self.ask(Some(change)).map(drop)
    }

    fn is_restoring(&mut self) -> Result<bool, String> {
        self.stores.is_restoring(&self.source()?)
    }

    fn name(&mut self, root: &str) -> Result<String, String> {
        self.stores.name(root)
    }

    fn take(&mut self, location: &str) -> Result<(u64, u64), String> {
        let source = self.source()?;
        let (cut, bytes) = self.stores.take(source, location)?;
        Ok((cut.0 / 1_000, bytes))
    }

    fn verify(&mut self, location: &str) -> Result<Option<String>, String> {
        let cluster = self.source()?.cluster;
        self.stores.verify(cluster, location)
    }

    fn size(&mut self, location: &str) -> Result<u64, String> {
        self.stores.size(location)
    }

    fn delete(&mut self, location: &str) -> Result<(), String> {
        self.stores.delete(location)
    }

    fn log(&mut self, location: &str, event: &str) {
        tracing::info!(target: LOG_TARGET, location, "a scheduled backup {event}");
    }
}
