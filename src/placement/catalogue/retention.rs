//! Which backups a schedule may give up, and which changes the list therefore admits.
//!
//! ```text
//! not listed ──▶ running ──read back whole──▶ complete ──expired, or damaged──▶ discarded ──deleted──▶ not listed
//!                   └────────────────── a later run is complete ───────────────────▲
//! ```
//!
//! No arrow leads back. So a node that wakes from a pause cannot list what another has begun to delete.

use super::location::RunName;
use super::{BackupEntry, Catalogue, CatalogueChange, Schedule};

/// How far a backup is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stage {
    /// It is being taken, or its node has failed at that.
    Running,
    /// It has a cut.
    Complete,
    /// Its files are to be deleted.
    Discarded,
}

impl BackupEntry {
    /// A run notes its bytes only with its cut. Bytes without a cut are what is left to delete.
    pub const fn stage(&self) -> Stage {
        match (self.cut_ms, self.bytes) {
            (Some(_), _) => Stage::Complete,
            (None, 0) => Stage::Running,
            (None, _) => Stage::Discarded,
        }
    }

    /// Whether a schedule has taken it and read it back whole.
    pub fn is_verified(&self) -> bool {
        let has_serial = RunName::of(&self.location).is_some_and(|it| it.serial.is_some());
        self.node.is_some() && self.stage() == Stage::Complete && has_serial
    }
}

impl Schedule {
    /// Whether `location` is that of a run directly below this schedule's.
    fn has_run_at(&self, location: &str) -> bool {
        RunName::of(location).is_some_and(|name| name.below(&self.to) == location)
            && !super::has_ignored_suffix(location)
    }
}

impl Catalogue {
    /// The entries of the schedule in force, newest first. It touches no others.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &BackupEntry> {
        self.backups.iter().rev().filter(|entry| {
            self.schedule.as_ref().is_some_and(|schedule| {
                let began_ms = self.began_ms.unwrap_or(schedule.since_ms);
                entry.node.is_some()
                    && entry.begun_ms >= began_ms
                    && schedule.has_run_at(&entry.location)
            })
        })
    }

    /// The runs that have a cut, newest first.
    pub(crate) fn complete_runs(&self) -> impl Iterator<Item = &BackupEntry> {
        self.runs().filter(|it| it.stage() == Stage::Complete)
    }

    /// The runs that later ones have made needless, newest first. `exists`: whether a complete one counts as kept.
    ///
    /// Age is measured from the newest backup, and a span keeps at least as many as fit into it. So neither a schedule
    /// that fails nor a clock that jumps empties the list.
    pub(super) fn expired(&self, exists: impl Fn(&BackupEntry) -> bool) -> Vec<&BackupEntry> {
        let Some(Schedule { every_s, keep, keep_s, .. }) = self.schedule else { return Vec::new() };
        let (mut verified, mut complete, mut newest_ms) = (0, 0, 0);
        let mut expired = Vec::new();
        for entry in self.runs() {
            let is_surplus = verified >= keep
                && complete >= keep_s / every_s.max(1)
                && entry.begun_ms.saturating_add(1_000 * u64::from(keep_s)) <= newest_ms;
            if verified > 0 && (is_surplus || entry.stage() != Stage::Complete) {
                expired.push(entry);
            } else if entry.stage() == Stage::Complete && exists(entry) {
                complete += 1;
                verified += u32::from(entry.is_verified());
                newest_ms = newest_ms.max(entry.begun_ms);
            }
        }
        expired
    }

    /// Whether a change follows from this list. One that does not is a repetition, or rests on an outdated list.
    pub fn admits(&self, change: &CatalogueChange) -> bool {
        let CatalogueChange::Note(note) = change else { return true };
        let Some(known) = self.find(&note.location) else {
            let is_ours = self.schedule.as_ref().is_some_and(|it| it.has_run_at(&note.location));
            return note.node.is_none() || is_ours && note.stage() == Stage::Running;
        };
        let is_expired = || self.expired(|_| true).contains(&known);
        match (known.stage(), note.stage()) {
            _ if note.node.is_none() => known.node.is_none() || known.stage() == Stage::Complete,
            _ if known.node.is_none() => false,
            (Stage::Running, Stage::Complete) => note.node == known.node,
            (Stage::Running, Stage::Discarded) => is_expired(),
            (Stage::Complete, Stage::Discarded) => note.bytes < known.bytes || is_expired(),
            _ => false,
        }
    }

    pub(super) fn find(&self, location: &str) -> Option<&BackupEntry> {
        self.backups.iter().find(|it| it.location == location)
    }
}
