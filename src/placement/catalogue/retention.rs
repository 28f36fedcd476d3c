//! Backup retention: which backups expire, and which state changes the catalogue accepts.
//!
//! ```text
//! not listed ──▶ running ──read back whole──▶ complete ──expired, or damaged──▶ discarded ──deleted──▶ not listed
//!                   └────────────────── a later backup is complete ────────────────▲
//! ```
//!
//! No arrow leads back. So a node that wakes from a pause cannot list what another has begun to delete.
//!
//! A span keeps the backups that began within it before the newest one, and at least one for each of its periods. So an
//! outage or a wrong clock deletes no more than usual.

use super::location::BackupName;
use super::{BackupCatalogue, BackupEntry, CatalogueChange, Schedule};

/// The lifecycle stage of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BackupStage {
    /// The backup is in progress, or its node failed while taking it.
    Running,
    /// The backup is complete enough to be restored.
    Complete,
    /// The backup's files await deletion.
    Discarded,
}

impl BackupEntry {
    /// Returns whether the backup is running, complete, or awaiting deletion (it has a size, but no restore point).
    pub const fn stage(&self) -> BackupStage {
        match (self.cut_ms, self.bytes) {
            (Some(_), _) => BackupStage::Complete,
            (None, 0) => BackupStage::Running,
            (None, _) => BackupStage::Discarded,
        }
    }

    /// Whether this is a scheduled backup that was completely read back after it was taken.
    pub fn is_verified(&self) -> bool {
        let has_serial = BackupName::parse(&self.location).is_some_and(|it| it.serial.is_some());
        self.node.is_some() && self.stage() == BackupStage::Complete && has_serial
    }
}

impl Schedule {
    /// Whether `location` names a scheduled backup directly below this schedule's location.
    pub fn contains_backup(&self, location: &str) -> bool {
        BackupName::parse(location).is_some_and(|name| name.path_in(&self.to) == location)
            && !super::has_query_or_fragment(location)
    }
}

impl BackupCatalogue {
    /// Returns the current schedule's backups, newest first. The schedule never touches other entries.
    pub(crate) fn scheduled_backups(&self) -> impl Iterator<Item = &BackupEntry> {
        self.backups.iter().rev().filter(|entry| {
            self.schedule.as_ref().is_some_and(|schedule| {
                let began_ms = self.began_ms.unwrap_or(schedule.since_ms);
                entry.node.is_some()
                    && entry.begun_ms >= began_ms
                    && schedule.contains_backup(&entry.location)
            })
        })
    }

    /// Returns the current schedule's complete backups, newest first.
    pub(crate) fn complete_backups(&self) -> impl Iterator<Item = &BackupEntry> {
        self.scheduled_backups().filter(|it| it.stage() == BackupStage::Complete)
    }

    /// Returns the backups that newer ones supersede, newest first. Only those that pass `exists` count as retained.
    ///
    /// Age is measured from the newest backup, and at least as many backups are kept as the schedule takes within the
    /// retention time. So neither a failing schedule nor a clock jump expires all backups.
    pub(super) fn expired_backups(
        &self,
        exists: impl Fn(&BackupEntry) -> bool,
    ) -> Vec<&BackupEntry> {
        let Some(Schedule { every_s, keep, keep_s, .. }) = self.schedule else { return Vec::new() };
        let (mut verified, mut complete, mut newest_ms) = (0, 0, 0);
        let mut expired = Vec::new();
        for entry in self.scheduled_backups() {
            let is_surplus = verified >= keep
                && complete >= keep_s / every_s.max(1)
                && entry.begun_ms.saturating_add(1_000 * u64::from(keep_s)) <= newest_ms;
            if verified > 0 && (is_surplus || entry.stage() != BackupStage::Complete) {
                expired.push(entry);
            } else if entry.stage() == BackupStage::Complete && exists(entry) {
                complete += 1;
                verified += u32::from(entry.is_verified());
                newest_ms = newest_ms.max(entry.begun_ms);
            }
        }
        expired
    }

    /// Whether `change` is a valid transition. An invalid one is a duplicate, or is based on an outdated catalogue.
    pub fn accepts_change(&self, change: &CatalogueChange) -> bool {
        let CatalogueChange::Note(note) = change else { return true };
        let Some(known) = self.find(&note.location) else {
            let is_ours =
                self.schedule.as_ref().is_some_and(|it| it.contains_backup(&note.location));
            return note.node.is_none() || is_ours && note.stage() == BackupStage::Running;
        };
        let is_expired = || self.expired_backups(|_| true).contains(&known);
        match (known.stage(), note.stage()) {
            _ if note.node.is_none() => {
                known.node.is_none() || known.stage() == BackupStage::Complete
            }
            _ if known.node.is_none() => false,
            (BackupStage::Running, BackupStage::Complete) => note.node == known.node,
            (BackupStage::Running, BackupStage::Discarded) => is_expired(),
            (BackupStage::Complete, BackupStage::Discarded) => {
                note.bytes < known.bytes || is_expired()
            }
            _ => false,
        }
    }

    pub(super) fn find(&self, location: &str) -> Option<&BackupEntry> {
        self.backups.iter().find(|it| it.location == location)
    }
}
