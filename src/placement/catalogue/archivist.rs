//! One node's work for the schedule: it compares the list with the store, takes a backup, and deletes expired ones.
//!
//! The list says what may go, but is no proof that anything exists. So a node deletes a backup only behind a later one
//! of the same schedule that it has itself just read back whole. Every step follows from the list and the store, so
//! any node can go on where another has stopped.

use std::collections::BTreeMap;

use sunstar_base::NodeId;

use super::list::KEPT_MAX;
use super::location::{check_root, has_ignored_suffix, is_directory};
use super::{BackupEntry, Catalogue, CatalogueChange, Schedule, Stage};
use crate::Chores;

/// Why a cluster is not backed up during a restore, with the remedy.
pub const UNFINISHED_RESTORE: &str = "the cluster holds only a part of a restore, so no backup is taken or deleted; \
    complete `sunstar ctl restore`, or delete the key sunstar:restoring to keep the data as it is";

/// After this many errors a survey looks for no older runs, since each error may have taken a timeout.
const ERRORS_MAX: usize = 3;

/// The shard master and the store, as one node reaches them. Calls block. An error says why, and the remedy.
#[expect(clippy::missing_errors_doc, reason = "each fails if the shard master or the store does")]
pub trait Archive {
    /// The list, with every change that was answered before.
    fn catalogue(&mut self) -> Result<Catalogue, String>;
    /// Asks for a change. One that the list does not admit is no error.
    fn change(&mut self, change: &CatalogueChange) -> Result<(), String>;
    /// Whether a restore into the cluster is unfinished.
    fn is_restoring(&mut self) -> Result<bool, String>;
    /// A new location below `root`.
    fn name(&mut self, root: &str) -> Result<String, String>;
    /// Takes a backup. Returns the Unix milliseconds of its cut, and its bytes.
    fn take(&mut self, location: &str) -> Result<(u64, u64), String>;
    /// Reads a backup back whole. Returns why it is no sound backup of this cluster, if it is none. An error proves nothing.
    fn verify(&mut self, location: &str) -> Result<Option<String>, String>;
    /// The bytes of the parts at a location; 0 if there are none.
    fn size(&mut self, location: &str) -> Result<u64, String>;
    /// Deletes the parts at a location, if there are any.
    fn delete(&mut self, location: &str) -> Result<(), String>;
    /// Records what has become of a backup. `event` completes "a scheduled backup …".
    fn log(&mut self, location: &str, event: &str);
}

/// Why a node has not done all its work.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Setback {
    /// With the remedy.
    pub cause: String,
    /// See [`BackupWork::misses_backups`](crate::BackupWork::misses_backups).
    pub misses_backups: bool,
}

impl From<String> for Setback {
    fn from(cause: String) -> Self {
        Self { cause, misses_backups: false }
    }
}

/// Does the chores of one node.
pub struct Archivist<'a> {
    node: NodeId,
    archive: &'a mut dyn Archive,
}

/// The list, and what this node finds of it.
struct Survey {
    catalogue: Catalogue,
    /// The bytes at the location of each run. One that the store has failed to tell of is neither kept nor gone.
    sizes: BTreeMap<String, u64>,
    /// Why sizes are unknown.
    errors: Vec<String>,
}

impl<'a> Archivist<'a> {
    /// For `node`.
    pub fn new(node: NodeId, archive: &'a mut dyn Archive) -> Self {
        Self { node, archive }
    }

    /// Takes a backup if the chores ask for one, and deletes what has expired.
    ///
    /// # Errors
    /// If the shard master or the store fails, or the store lacks the backups that are listed.
    pub fn work(&mut self, chores: &Chores) -> Result<(), Setback> {
        let mut survey = self.survey()?;
        let Some(Schedule { to, .. }) = survey.catalogue.schedule.clone() else { return Ok(()) };
        check_root(&to)?;
        if is_directory(&to) {
            self.check_mounted(&survey, &to, chores.doubts_directory)?;
        }
        let taken = chores.back_up.as_ref().map(|_| self.back_up(&survey, &to)).transpose();
        if let Ok(Some(_)) = taken {
            survey = self.survey()?;
        }
        // Also after a failure: a lower retention may make the room that was lacking.
        let pruned = self.prune(&survey, taken.as_ref().ok().and_then(Option::as_deref));
        taken.and(pruned)?;
        // An old backup that cannot be looked at is reported, but prevents no new one.
        survey.check_complete()
    }

    /// Looks for every run, and corrects the list where the store contradicts it.
    fn survey(&mut self) -> Result<Survey, String> {
        let mut survey = Survey {
            catalogue: self.archive.catalogue()?,
            sizes: BTreeMap::new(),
            errors: Vec::new(),
        };
        for entry in survey.catalogue.runs() {
            match self.measure(entry) {
                Ok(size) => _ = survey.sizes.insert(entry.location.clone(), size),
                Err(cause) => survey.errors.push(cause),
            }
            if survey.errors.len() >= ERRORS_MAX {
                break;
            }
        }
        for entry in survey.catalogue.backups.iter().filter(|it| it.node.is_some()) {
            if has_ignored_suffix(&entry.location) {
                self.forget(entry, "shares its location with others, and is listed no longer")?;
            }
        }
        for entry in survey.catalogue.complete_runs().filter(|it| survey.knows(it)) {
            match survey.size(entry) {
                0 if self.is_gone(&survey, entry)? => {
                    self.forget(entry, "is gone from the store")?;
                }
                0 => {}
                size if size < entry.bytes && survey.keeps_all() => {
                    self.forget(entry, "has lost parts, and is listed no longer")?;
                }
                size if size < entry.bytes => {
                    self.archive.log(&entry.location, "has lost parts");
                    self.discard(entry, size)?;
                }
                size if size > entry.bytes => {
                    self.forget(entry, "was continued by hand, and is left alone")?;
                }
                _ => {}
            }
        }
        // What others have deleted meanwhile is not missing. What they have added was not looked for.
        let looked_for = std::mem::replace(&mut survey.catalogue, self.archive.catalogue()?);
        let was_so = |it: &BackupEntry| looked_for.find(&it.location).map(BackupEntry::stage);
        survey
            .catalogue
            .backups
            .retain(|it| it.stage() == Stage::Discarded || was_so(it) == Some(it.stage()));
        Ok(survey)
    }

    /// The bytes at a run's location. One short listing does not prove that a backup has lost parts: reading it must fail
    /// too, and another listing must agree.
    fn measure(&mut self, entry: &BackupEntry) -> Result<u64, String> {
        let size = self.archive.size(&entry.location)?;
        if entry.stage() != Stage::Complete || !(1..entry.bytes).contains(&size) {
            return Ok(size);
        }
        match self.archive.verify(&entry.location)? {
            None => Ok(entry.bytes),
            Some(_) => self.archive.size(&entry.location),
        }
    }

    /// Whether a backup that was not found is gone, and not on another node's disk or on a share that is away.
    fn is_gone(&mut self, survey: &Survey, entry: &BackupEntry) -> Result<bool, String> {
        let is_beside = |it: &&BackupEntry| {
            !is_directory(&entry.location)
                || it.node == entry.node
                || entry.node == Some(self.node) && it.begun_ms < entry.begun_ms
        };
        let Some(neighbour) = survey.found().find(is_beside) else { return Ok(false) };
        Ok(self.archive.size(&entry.location)? == 0 && self.archive.size(&neighbour.location)? > 0)
    }

    /// A share that is not mounted leaves an empty directory. Backups there would fill the node's own disk, and be
    /// hidden when the share returns.
    fn check_mounted(&self, survey: &Survey, root: &str, doubts: bool) -> Result<(), Setback> {
        let is_own = |it: &&BackupEntry| it.node == Some(self.node);
        let own = survey.catalogue.complete_runs().find(is_own);
        let missing = match own {
            Some(_) if survey.found().any(|it| is_own(&it)) => None,
            None if doubts && survey.found().next().is_none() => {
                survey.catalogue.complete_runs().next()
            }
            own => own,
        };
        let Some(BackupEntry { location, .. }) = missing else { return Ok(()) };
        survey.check_complete()?;
        let cause = format!(
            "{location} is gone: mount {root} again or, if it was emptied, run `sunstar ctl backups unschedule` and set \
             the schedule anew"
        );
        Err(Setback { cause, misses_backups: own.is_some() })
    }

    /// Returns its location. The list has a backup before its first file exists, so none is left behind if this node dies.
    fn back_up(&mut self, survey: &Survey, root: &str) -> Result<String, String> {
        self.check_restored()?;
        let (location, node) = (self.archive.name(root)?, Some(self.node));
        let entry = BackupEntry { location: location.clone(), node, ..BackupEntry::default() };
        if !self.note(entry.clone())? {
            return Err("the schedule has changed while a backup began".to_owned());
        }
        let earlier = survey.found().next().map(|it| it.location.as_str());
        let cause = match self.take(&location, earlier) {
            Ok((cut_ms, bytes)) => {
                if self.note(BackupEntry { cut_ms: Some(cut_ms), bytes, ..entry.clone() })? {
                    self.archive.log(&location, "is complete");
                    return Ok(location);
                }
                format!("{location} was given up before it was complete")
            }
            Err(cause) => cause,
        };
        // If this fails, the entry stays for the next run that succeeds.
        _ = self.delete(&entry, earlier);
        Err(cause)
    }

    /// Takes a backup and reads it back. If the `earlier` one is gone by then, the store was exchanged meanwhile.
    fn take(&mut self, location: &str, earlier: Option<&str>) -> Result<(u64, u64), String> {
        let taken = self.archive.take(location)?;
        self.check_sound(location)?;
        self.check_still_there(earlier).map(|()| taken)
    }

    /// `fresh`: the backup that this node has just taken and read back.
    fn prune(&mut self, survey: &Survey, fresh: Option<&str>) -> Result<(), String> {
        let Some(successor) = survey.found().next() else { return Ok(()) };
        // Later ones that are not found are on other nodes' disks, and those nodes look after them.
        let exists = |it: &BackupEntry| {
            survey.size(it) == it.bytes
                || it.begun_ms > successor.begun_ms
                    && it.node != Some(self.node)
                    && survey.knows(it)
        };
        let earlier: Vec<_> =
            survey.catalogue.runs().skip_while(|it| *it != successor).skip(1).collect();
        let mut expired = survey.catalogue.expired(exists);
        expired.retain(|it| earlier.contains(it) && self.reaches(survey, it));
        if !expired.is_empty() && fresh != Some(&successor.location) {
            self.check_sound(&successor.location)?;
        }
        for entry in expired.into_iter().rev() {
            self.check_restored()?;
            self.check_still_there(Some(&successor.location))?;
            if self.discard(entry, entry.bytes.max(survey.size(entry)))? {
                self.delete(entry, Some(&successor.location))?;
            }
        }
        if survey.keeps_all() {
            for entry in survey.catalogue.complete_runs().skip(KEPT_MAX as usize) {
                self.forget(entry, "is kept, but listed no longer")?;
            }
        }
        Ok(())
    }

    /// Whether this node finds a run's files, or would if it had any.
    fn reaches(&self, survey: &Survey, entry: &BackupEntry) -> bool {
        let shares_store = !is_directory(&entry.location)
            || entry.node == Some(self.node)
            || survey.found().any(|it| it.node == entry.node);
        survey.size(entry) > 0 || shares_store && entry.stage() != Stage::Complete
    }

    /// Returns whether the run is now listed as discarded. It becomes this node's, which can reach its files.
    fn discard(&mut self, entry: &BackupEntry, bytes: u64) -> Result<bool, String> {
        let (node, bytes) = (Some(self.node), bytes.max(1));
        self.note(BackupEntry { node, cut_ms: None, bytes, ..entry.clone() })
    }

    /// `neighbour`: a backup in the same store. Without it, no files may only mean that the share is away.
    fn delete(&mut self, entry: &BackupEntry, neighbour: Option<&str>) -> Result<(), String> {
        self.archive.delete(&entry.location)?;
        self.check_still_there(neighbour)?;
        self.forget(entry, "is deleted")
    }

    /// An unfinished restore has only a part of the keys, and any backup may be the one that it still needs.
    fn check_restored(&mut self) -> Result<(), String> {
        if self.archive.is_restoring()? { Err(UNFINISHED_RESTORE.to_owned()) } else { Ok(()) }
    }

    fn check_sound(&mut self, location: &str) -> Result<(), String> {
        self.archive.verify(location)?.map_or(Ok(()), Err)
    }

    fn check_still_there(&mut self, location: Option<&str>) -> Result<(), String> {
        match location {
            Some(location) if self.archive.size(location)? == 0 => {
                Err(format!("{location} has vanished: check that its share is mounted"))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the list now has the run at that stage. A shard master of release 0.1.3 would take any note, so
    /// none is sent that the list does not admit.
    fn note(&mut self, entry: BackupEntry) -> Result<bool, String> {
        let (location, stage) = (entry.location.clone(), entry.stage());
        let (change, mut catalogue) = (CatalogueChange::Note(entry), self.archive.catalogue()?);
        if catalogue.admits(&change) {
            self.archive.change(&change)?;
            catalogue = self.archive.catalogue()?;
        }
        Ok(catalogue.find(&location).is_some_and(|it| it.node.is_some() && it.stage() == stage))
    }

    fn forget(&mut self, entry: &BackupEntry, event: &str) -> Result<(), String> {
        self.archive.log(&entry.location, event);
        self.archive.change(&CatalogueChange::Forget(entry.location.clone()))
    }
}

impl Survey {
    fn knows(&self, entry: &BackupEntry) -> bool {
        self.sizes.contains_key(&entry.location)
    }

    fn check_complete(&self) -> Result<(), Setback> {
        self.errors.first().map_or(Ok(()), |cause| {
            Err(format!("{cause}. If that backup is lost, run `sunstar ctl backups forget` on it")
                .into())
        })
    }

    fn keeps_all(&self) -> bool {
        self.catalogue.schedule.as_ref().is_some_and(Schedule::keeps_all)
    }

    fn size(&self, entry: &BackupEntry) -> u64 {
        self.sizes.get(&entry.location).copied().unwrap_or(0)
    }

    /// The complete runs that are there with all their bytes, newest first.
    fn found(&self) -> impl Iterator<Item = &BackupEntry> {
        self.catalogue.complete_runs().filter(|it| it.bytes > 0 && self.size(it) == it.bytes)
    }
}

#[cfg(test)]
mod tests;
