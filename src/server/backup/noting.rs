//! Tells the cluster of a backup that somebody takes by hand, so that it is listed and its age is watched.

use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use sunstar_admin::{GroupReason, PlacementOperation, Roster};
use sunstar_backup::Cut;
use sunstar_placement::{BackupEntry, CatalogueChange};
use sunstar_remote::master::Master;

use super::progress::{note, now};

/// Between two notes of a command that follows.
const INTERVAL: Duration = Duration::from_secs(10);

/// Where a backup is, and whom to tell.
#[derive(Clone)]
pub(super) struct Notes {
    master: Master,
    location: String,
}

/// Notes cuts on a thread, because none may wait for the shard master's election.
pub(super) struct Follower {
    cuts: SyncSender<(Cut, u64)>,
    /// The users and settings as of each note.
    rosters: Receiver<Roster>,
    thread: JoinHandle<()>,
    noted: Option<Instant>,
}

impl Notes {
    pub(super) fn new(master: Master, location: &str) -> Self {
        let path = std::path::absolute(location).ok().filter(|_| !location.contains("://"));
        let location = path.map_or_else(|| location.to_owned(), |it| it.display().to_string());
        Self { master, location: location.trim_end_matches('/').to_owned() }
    }

    /// The backup is sound without it, so a failure is only a warning.
    pub(super) fn tell(&self, cut: &Cut, bytes: u64, follows: bool) {
        let (location, cut_ms) = (self.location.clone(), Some(cut.time.0 / 1_000));
        let entry = BackupEntry { location, cut_ms, bytes, follows, ..BackupEntry::default() };
        let change = Some(CatalogueChange::Note(entry));
        match self.master.ask(&PlacementOperation::Backups { change }) {
            // A cluster before version 5 keeps no list.
            Err(why)
                if !why.is(GroupReason::Refused)
                    && self.master.roster().is_ok_and(|it| it.settings.is_some()) =>
            {
                note(&format!("warning: `sunstar ctl backups` lacks this cut: {}", why.text()));
            }
            _ => {}
        }
    }

    #[expect(clippy::disallowed_methods, reason = "this is a command, and has no cores")]
    pub(super) fn follow(self) -> Follower {
        let ((cuts, given), (found, rosters)) =
            (mpsc::sync_channel::<(Cut, u64)>(1), mpsc::channel());
        let thread = thread::spawn(move || {
            for (cut, bytes) in given {
                self.tell(&cut, bytes, true);
                _ = self.master.roster().map(|roster| found.send(roster));
            }
        });
        Follower { cuts, rosters, thread, noted: None }
    }
}

impl Follower {
    /// Returns newer users and settings, if some have come.
    pub(super) fn cut_added(&mut self, cut: &Cut, bytes: u64) -> Option<Roster> {
        if self.noted.is_none_or(|at| at.elapsed() >= INTERVAL)
            && self.cuts.try_send((cut.clone(), bytes)).is_ok()
        {
            self.noted = Some(now());
        }
        self.rosters.try_iter().last()
    }

    /// No note of it comes after this.
    pub(super) fn finish(self) {
        drop(self.cuts);
        self.thread.join().expect("noting does not panic");
    }
}
