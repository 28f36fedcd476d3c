//! One node's scheduled backup work: reconcile the catalogue with the store, take a backup, and delete expired ones.
//!
//! The catalogue says what may be deleted, but does not prove that a backup exists. So a node deletes a backup only
//! after it has itself just verified a later one of the same schedule. Every step follows from the catalogue and the
//! store, so any node can resume another's work.

use std::collections::BTreeMap;

use sunstar_base::NodeId;

use super::list::KEPT_BACKUPS_MAX;
use super::location::{check_backup_root, has_query_or_fragment, is_file_system_path};
use super::{BackupCatalogue, BackupEntry, BackupStage, CatalogueChange, Schedule};
use crate::NodeTasks;

/// The error message for a backup attempted during an unfinished restore.
pub const RESTORING_ERROR: &str = "the cluster holds only a part of a restore, so no backup is taken or deleted; \
    complete `sunstar ctl restore`, or delete the key sunstar:restoring to keep the data as it is";

/// A scan of the store skips older backups after this many errors, since each may have cost a timeout.
const SCAN_ERRORS_MAX: usize = 3;

/// A node's blocking access to the shard master and the backup store. Errors include the cause and the remedy.
#[expect(clippy::missing_errors_doc, reason = "each fails if the shard master or the store does")]
pub trait BackupIo {
    /// Fetches the catalogue, including every change acknowledged so far.
    fn catalogue(&mut self) -> Result<BackupCatalogue, String>;
    /// Submits a change to the shard master's list of backups. An ignored change is not an error.
    fn change(&mut self, change: &CatalogueChange) -> Result<(), String>;
    /// Whether a restore into the cluster is unfinished.
    fn is_restoring(&mut self) -> Result<bool, String>;
    /// Generates the location for a new backup below `root`.
    fn name(&mut self, root: &str) -> Result<String, String>;
    /// Takes a backup. Returns its point in time in Unix milliseconds, and its size in bytes. An encrypted backup
    /// fails if this node lacks the key of `earlier`, the newest intact one, or else one that may be intact.
    fn take(&mut self, location: &str, earlier: Option<&str>) -> Result<(u64, u64), String>;
    /// Reads a whole backup, and returns its defect if it is not a valid backup of this cluster. `Err` is inconclusive.
    fn verify(&mut self, location: &str) -> Result<Option<String>, String>;
    /// Returns the total size of the backup files at `location`, or 0 if there are none.
    fn size(&mut self, location: &str) -> Result<u64, String>;
    /// Deletes any backup files at `location`.
    fn delete(&mut self, location: &str) -> Result<(), String>;
    /// Logs an event of a backup. `event` completes the sentence "a scheduled backup …".
    fn log(&mut self, location: &str, event: &str);
}

/// The failure of a node's scheduled backup work.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupFailure {
    /// The error message, including the remedy.
    pub cause: String,
    /// Whether earlier backups are missing; see [`BackupTaskState::misses_backups`](crate::BackupTaskState::misses_backups).
    pub misses_backups: bool,
}

impl From<String> for BackupFailure {
    fn from(cause: String) -> Self {
        Self { cause, misses_backups: false }
    }
}

/// Takes and prunes scheduled backups on one node.
pub struct BackupRunner<'a> {
    node: NodeId,
    backup_io: &'a mut dyn BackupIo,
}

/// The cluster's list of backups (catalogue), with the size that this node found for each in the backup storage.
struct BackupStoreScan {
    catalogue: BackupCatalogue,
    /// The stored bytes of each backup, by location. A backup whose lookup failed counts as neither kept nor gone.
    sizes: BTreeMap<String, u64>,
    /// The errors of failed size lookups.
    errors: Vec<String>,
}

impl<'a> BackupRunner<'a> {
    /// Creates the backup runner of `node`.
    pub fn new(node: NodeId, backup_io: &'a mut dyn BackupIo) -> Self {
        Self { node, backup_io }
    }

    /// Takes a backup if `tasks` asks for one, and deletes expired backups.
    ///
    /// # Errors
    /// If the shard master or the store fails, or the store lacks the backups that are listed.
    pub fn run(&mut self, tasks: &NodeTasks) -> Result<(), BackupFailure> {
        let mut scan = self.correct_catalogue()?;
        let Some(Schedule { to, .. }) = scan.catalogue.schedule.clone() else { return Ok(()) };
        check_backup_root(&to)?;
        if is_file_system_path(&to) {
            self.check_mounted(&scan, &to, tasks.doubts_directory)?;
        }
        let taken = tasks.back_up.as_ref().map(|_| self.list_and_back_up(&scan, &to)).transpose();
        if let Ok(Some(_)) = taken {
            scan = self.correct_catalogue()?;
        }
        // Prune even if the backup failed, because a shorter retention may free the space that it needed.
        let pruned = self.prune(&scan, taken.as_ref().ok().and_then(Option::as_deref));
        taken.and(pruned)?;
        // Return errors from reading old backups last, so that they do not prevent taking a new backup.
        scan.check_no_errors()
    }

    /// Looks up every scheduled backup in the store, and corrects the catalogue where they disagree.
    fn correct_catalogue(&mut self) -> Result<BackupStoreScan, String> {
        let catalogue = self.backup_io.catalogue()?;
        let mut scan = BackupStoreScan { catalogue, sizes: BTreeMap::new(), errors: Vec::new() };
        for entry in scan.catalogue.scheduled_backups() {
            match self.stored_size(entry) {
                Ok(size) => _ = scan.sizes.insert(entry.location.clone(), size),
                Err(cause) => scan.errors.push(cause),
            }
            if scan.errors.len() >= SCAN_ERRORS_MAX {
                break;
            }
        }
        for entry in scan.catalogue.backups.iter().filter(|it| it.node.is_some()) {
            if has_query_or_fragment(&entry.location) {
                self.remove(entry, "shares its location with others, and is listed no longer")?;
            }
        }
        for entry in scan.catalogue.complete_backups().filter(|it| scan.has_backup_size(it)) {
            match scan.backup_size_bytes(entry) {
                0 if self.is_deleted(&scan, entry)? => {
                    self.remove(entry, "is gone from the store")?;
                }
                0 => {}
                size if size < entry.bytes && scan.keeps_all_backups() => {
                    self.remove(entry, "has lost parts, and is listed no longer")?;
                }
                size if size < entry.bytes => {
                    self.backup_io.log(&entry.location, "has lost parts");
                    self.mark_discarded(entry, size)?;
                }
                size if size > entry.bytes => {
                    self.remove(entry, "was continued by hand, and is left alone")?;
                }
                _ => {}
            }
        }
        // Ignore backups that other nodes deleted or added during the scan, so that they do not count as missing.
        let looked_for = std::mem::replace(&mut scan.catalogue, self.backup_io.catalogue()?);
        let earlier_stage =
            |it: &BackupEntry| looked_for.find(&it.location).map(BackupEntry::stage);
        scan.catalogue.backups.retain(|it| {
            it.stage() == BackupStage::Discarded || earlier_stage(it) == Some(it.stage())
        });
        Ok(scan)
    }

    /// Returns the total size of a backup's files. A listing may omit files, so if the size is smaller than recorded,
    /// it is believed only if the backup also fails verification and a second listing agrees.
    fn stored_size(&mut self, entry: &BackupEntry) -> Result<u64, String> {
        let size = self.backup_io.size(&entry.location)?;
        if entry.stage() != BackupStage::Complete || !(1..entry.bytes).contains(&size) {
            return Ok(size);
        }
        match self.backup_io.verify(&entry.location)? {
            None => Ok(entry.bytes),
            Some(_) => self.backup_io.size(&entry.location),
        }
    }

    /// Whether a backup that was not found is really deleted, rather than on another node's disk or an unmounted share.
    fn is_deleted(&mut self, scan: &BackupStoreScan, entry: &BackupEntry) -> Result<bool, String> {
        let is_sibling = |it: &&BackupEntry| {
            !is_file_system_path(&entry.location)
                || it.node == entry.node
                || entry.node == Some(self.node) && it.begun_ms < entry.begun_ms
        };
        let Some(neighbour) = scan.intact_backups().find(is_sibling) else { return Ok(false) };
        Ok(self.backup_io.size(&entry.location)? == 0
            && self.backup_io.size(&neighbour.location)? > 0)
    }

    /// Fails if `root` looks like an unmounted network share. Backups in the empty mount point would fill the node's
    /// own disk, and be hidden once the share is mounted again.
    fn check_mounted(
        &self,
        scan: &BackupStoreScan,
        root: &str,
        doubts: bool,
    ) -> Result<(), BackupFailure> {
        let is_own = |it: &&BackupEntry| it.node == Some(self.node);
        let own = scan.catalogue.complete_backups().find(is_own);
        let missing = match own {
            Some(_) if scan.intact_backups().any(|it| is_own(&it)) => None,
            None if doubts && scan.intact_backups().next().is_none() => {
                scan.catalogue.complete_backups().next()
            }
            own => own,
        };
        let Some(BackupEntry { location, .. }) = missing else { return Ok(()) };
        scan.check_no_errors()?;
        // A new schedule is plain by default, so the remedy must not drop the encryption.
        let encrypts = scan.catalogue.schedule.as_ref().is_some_and(|it| it.encrypts);
        let flag = if encrypts { " with --encrypt" } else { "" };
        let cause = format!(
            "{location} is gone: mount {root} again or, if it was emptied, run `sunstar ctl backups unschedule` and set \
             the schedule anew{flag}"
        );
        Err(BackupFailure { cause, misses_backups: own.is_some() })
    }

    /// Takes a backup and returns its location. It is listed before any file is written, so a crash orphans no files.
    fn list_and_back_up(&mut self, scan: &BackupStoreScan, root: &str) -> Result<String, String> {
        self.check_not_restoring()?;
        let (location, node) = (self.backup_io.name(root)?, Some(self.node));
        let entry = BackupEntry { location: location.clone(), node, ..BackupEntry::default() };
        if !self.record_entry(entry.clone())? {
            return Err("the schedule has changed while a backup began".to_owned());
        }
        let earlier = scan.intact_backups().next().map(|it| it.location.as_str());
        // An outage that hid all backups from the scan must not spare this node the check of its keys.
        let unseen = scan.catalogue.complete_backups().find(|it| !scan.has_backup_size(it));
        let taken = self.backup_io.take(&location, earlier.or(unseen.map(|it| &*it.location)));
        let cause = match taken.and_then(|it| self.verify_new(&location, earlier).map(|()| it)) {
            Ok((cut_ms, bytes)) => {
                if self.record_entry(BackupEntry {
                    cut_ms: Some(cut_ms),
                    bytes,
                    ..entry.clone()
                })? {
                    self.backup_io.log(&location, "is complete");
                    return Ok(location);
                }
                format!("{location} was given up before it was complete")
            }
            Err(cause) => cause,
        };
        // If deleting the failed backup fails too, it stays in the catalogue until a successful backup cleans it up.
        _ = self.delete(&entry, earlier);
        Err(cause)
    }

    /// Verifies a new backup. Fails if the `earlier` one is gone, because the storage must then have been replaced.
    fn verify_new(&mut self, location: &str, earlier: Option<&str>) -> Result<(), String> {
        self.verify_backup(location)?;
        self.check_exists(earlier)
    }

    /// Deletes expired backups. `fresh` is the backup that this node has just taken and verified.
    fn prune(&mut self, scan: &BackupStoreScan, fresh: Option<&str>) -> Result<(), String> {
        let Some(successor) = scan.intact_backups().next() else { return Ok(()) };
        // Count a newer backup by another node as existing even if it was not found: it is on that node's own disk.
        let exists = |it: &BackupEntry| {
            scan.backup_size_bytes(it) == it.bytes
                || it.begun_ms > successor.begun_ms
                    && it.node != Some(self.node)
                    && scan.has_backup_size(it)
        };
        let earlier: Vec<_> =
            scan.catalogue.scheduled_backups().skip_while(|it| *it != successor).skip(1).collect();
        let mut expired = scan.catalogue.expired_backups(exists);
        expired.retain(|it| earlier.contains(it) && self.can_access_backup(scan, it));
        if !expired.is_empty() && fresh != Some(&successor.location) {
            self.verify_backup(&successor.location)?;
        }
        for entry in expired.into_iter().rev() {
            self.check_not_restoring()?;
            self.check_exists(Some(&successor.location))?;
            if self.mark_discarded(entry, entry.bytes.max(scan.backup_size_bytes(entry)))? {
                self.delete(entry, Some(&successor.location))?;
            }
        }
        if scan.keeps_all_backups() {
            for entry in scan.catalogue.complete_backups().skip(KEPT_BACKUPS_MAX as usize) {
                self.remove(entry, "is kept, but listed no longer")?;
            }
        }
        Ok(())
    }

    /// Whether this node has access to the storage that holds the backup `entry`.
    fn can_access_backup(&self, scan: &BackupStoreScan, entry: &BackupEntry) -> bool {
        let shares_store = !is_file_system_path(&entry.location)
            || entry.node == Some(self.node)
            || scan.intact_backups().any(|it| it.node == entry.node);
        scan.backup_size_bytes(entry) > 0 || shares_store && entry.stage() != BackupStage::Complete
    }

    /// Marks a backup as discarded and assigns it to this node, which can access its files. Returns whether that worked.
    fn mark_discarded(&mut self, entry: &BackupEntry, bytes: u64) -> Result<bool, String> {
        let (node, bytes) = (Some(self.node), bytes.max(1));
        self.record_entry(BackupEntry { node, cut_ms: None, bytes, ..entry.clone() })
    }

    /// Deletes a backup, then checks that another backup, `neighbour`, is still visible. If not, the storage may be
    /// unmounted and nothing was really deleted, so the backup stays in the catalogue.
    fn delete(&mut self, entry: &BackupEntry, neighbour: Option<&str>) -> Result<(), String> {
        self.backup_io.delete(&entry.location)?;
        self.check_exists(neighbour)?;
        self.remove(entry, "is deleted")
    }

    /// Fails during an unfinished restore: the data is incomplete, and the restore may still need any of the backups.
    fn check_not_restoring(&mut self) -> Result<(), String> {
        if self.backup_io.is_restoring()? { Err(RESTORING_ERROR.to_owned()) } else { Ok(()) }
    }

    fn verify_backup(&mut self, location: &str) -> Result<(), String> {
        self.backup_io.verify(location)?.map_or(Ok(()), Err)
    }

    fn check_exists(&mut self, location: Option<&str>) -> Result<(), String> {
        match location {
            Some(location) if self.backup_io.size(location)? == 0 => {
                Err(format!("{location} has vanished: check that its share is mounted"))
            }
            _ => Ok(()),
        }
    }

    /// Writes `entry` to the list of backups, and returns whether the list then shows its status (such as complete).
    fn record_entry(&mut self, entry: BackupEntry) -> Result<bool, String> {
        let (location, stage) = (entry.location.clone(), entry.stage());
        self.backup_io.change(&CatalogueChange::Note(entry))?;
        let catalogue = self.backup_io.catalogue()?;
        Ok(catalogue.find(&location).is_some_and(|it| it.node.is_some() && it.stage() == stage))
    }

    fn remove(&mut self, entry: &BackupEntry, event: &str) -> Result<(), String> {
        self.backup_io.log(&entry.location, event);
        self.backup_io.change(&CatalogueChange::Forget(entry.location.clone()))
    }
}

impl BackupStoreScan {
    fn has_backup_size(&self, entry: &BackupEntry) -> bool {
        self.sizes.contains_key(&entry.location)
    }

    fn check_no_errors(&self) -> Result<(), BackupFailure> {
        self.errors.first().map_or(Ok(()), |cause| {
            Err(format!("{cause}. If that backup is lost, run `sunstar ctl backups forget` on it")
                .into())
        })
    }

    fn keeps_all_backups(&self) -> bool {
        self.catalogue.schedule.as_ref().is_some_and(Schedule::keeps_all_backups)
    }

    fn backup_size_bytes(&self, entry: &BackupEntry) -> u64 {
        self.sizes.get(&entry.location).copied().unwrap_or(0)
    }

    /// Returns the complete backups that the store has at their full size, newest first.
    fn intact_backups(&self) -> impl Iterator<Item = &BackupEntry> {
        let complete = self.catalogue.complete_backups();
        complete.filter(|it| it.bytes > 0 && self.backup_size_bytes(it) == it.bytes)
    }
}

#[cfg(test)]
mod tests;
