//! Registers a manual backup with the cluster, so that the backup is listed and its age is monitored.

use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use sunstar_admin::{GroupError, PlacementOperation, UsersAndSettings};
use sunstar_backup::RestorePoint;
use sunstar_placement::{BackupEntry, CatalogueChange};
use sunstar_remote::master::MasterClient;

use super::progress::{log, now};

/// The interval at which a `--follow` backup updates its entry in the cluster's backup list.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Reports the backup at one location to the shard master.
#[derive(Clone)]
pub(super) struct BackupReporter {
    master: MasterClient,
    location: String,
}

/// Reports new restore points on a thread, so that a shard master election does not stall the backup.
pub(super) struct BackgroundReporter {
    report_sender: SyncSender<(RestorePoint, u64)>,
    /// Receives the cluster's users and settings, which the thread fetches after it reports each restore point.
    settings_receiver: Receiver<UsersAndSettings>,
    thread: JoinHandle<()>,
    last_report_at: Option<Instant>,
}

impl BackupReporter {
    pub(super) fn new(master: MasterClient, location: &str) -> Self {
        let path = std::path::absolute(location).ok().filter(|_| !location.contains("://"));
        let location = path.map_or_else(|| location.to_owned(), |it| it.display().to_string());
        Self { master, location: location.trim_end_matches('/').to_owned() }
    }

    /// Records a restore point in the cluster's backup list. A failure is only a warning, as the backup stays valid.
    pub(super) fn report_restore_point(&self, point: &RestorePoint, bytes: u64, follows: bool) {
        let (location, cut_ms) = (self.location.clone(), Some(point.time.0 / 1_000));
        let entry = BackupEntry { location, cut_ms, bytes, follows, ..BackupEntry::default() };
        let change = Some(CatalogueChange::Note(entry));
        match self.master.request(&PlacementOperation::Backups { change }) {
            Err(error) if !error.has_reason(GroupError::Refused) => {
                log(&format!("warning: `sunstar ctl backups` lacks this cut: {}", error.text()));
            }
            _ => {}
        }
    }

    #[expect(clippy::disallowed_methods, reason = "this is a command, and has no cores")]
    pub(super) fn spawn(self) -> BackgroundReporter {
        let ((report_sender, given), (found, settings_receiver)) =
            (mpsc::sync_channel::<(RestorePoint, u64)>(1), mpsc::channel());
        let thread = thread::spawn(move || {
            for (point, bytes) in given {
                self.report_restore_point(&point, bytes, true);
                _ = self.master.users_and_settings().map(|metadata| found.send(metadata));
            }
        });
        BackgroundReporter { report_sender, settings_receiver, thread, last_report_at: None }
    }
}

impl BackgroundReporter {
    /// Reports a new restore point, at a limited rate. Returns any newly fetched users and settings.
    pub(super) fn on_restore_point(
        &mut self,
        point: &RestorePoint,
        bytes: u64,
    ) -> Option<UsersAndSettings> {
        if self.last_report_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL)
            && self.report_sender.try_send((point.clone(), bytes)).is_ok()
        {
            self.last_report_at = Some(now());
        }
        self.settings_receiver.try_iter().last()
    }

    /// Waits for the reporting thread to exit, so that no restore point is reported to the cluster afterwards.
    pub(super) fn finish(self) {
        drop(self.report_sender);
        self.thread.join().expect("noting does not panic");
    }
}
