//! One directory of a simulated file system, with a cache that a power loss empties.
//!
//! It gives only the POSIX guarantees: a file's contents are durable once it was synced, its name once its directory
//! was. Directory changes persist in order: a power loss undoes some of those since the last sync, the newest first. A
//! process crash loses nothing.

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, Index};
use sunstar_wal::SegmentId;

use super::contents::FileContents;

/// The name of a file on a simulated disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileName {
    /// The superblock, in the root of the data directory.
    Superblock,
    /// The known incarnations of other nodes, in the root of the data directory.
    PeerIncarnations,
    /// The shard map, in the root of the data directory.
    Map,
    /// A segment of a core's log.
    Segment(SegmentId),
    /// The marker of the durable end of a core's log.
    EndMark,
    /// A snapshot of one of a core's groups.
    Snapshot(GroupId, Index),
}

/// A name in the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DirEntry {
    pub(super) name: FileName,
    /// Whether this is the temporary name used while the file is written.
    pub(super) temporary: bool,
}

/// The identity of a file independent of its name, like an inode number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileId(u64);

/// A directory and its files.
#[derive(Clone, Debug, Default)]
pub(super) struct Volume {
    /// The directory entries, including unsynced changes.
    dir_entries: VecMap<DirEntry, FileId>,
    /// All files that have a name, or that a power loss could give back their name.
    files: VecMap<FileId, FileContents>,
    /// Changes of names since the last sync, oldest first.
    unsynced_changes: Vec<DirChangeUndo>,
    next_file_id: u64,
}

/// The undo record of one directory change: the affected entries with their previous files.
type DirChangeUndo = Vec<(DirEntry, Option<FileId>)>;

/// The amount of data destroyed by a power loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PowerLossDamage {
    /// The number of reverted directory changes.
    pub reverted_dir_changes: usize,
    /// The number of reverted sectors.
    pub reverted_sectors: usize,
}

impl FileName {
    pub(super) fn final_dir_entry(self) -> DirEntry {
        DirEntry { name: self, temporary: false }
    }

    pub(super) fn temporary_dir_entry(self) -> DirEntry {
        DirEntry { name: self, temporary: true }
    }
}

impl Volume {
    /// Creates a file with `contents`, replacing any file of that name.
    pub(super) fn create(&mut self, entry: DirEntry, contents: FileContents) -> FileId {
        let id = FileId(self.next_file_id);
        self.next_file_id += 1;
        self.files.insert(id, contents);
        self.update_entries(&[(entry, Some(id))]);
        id
    }

    /// Renames a file, replacing any file named `to`.
    ///
    /// # Panics
    /// If there is no such file.
    pub(super) fn rename(&mut self, from: DirEntry, to: DirEntry) {
        let id = self.dir_entries.get(&from).copied();
        assert!(id.is_some(), "there is no {from:?}");
        self.update_entries(&[(from, None), (to, id)]);
    }

    /// Removes a file, and returns whether it existed.
    pub(super) fn remove(&mut self, entry: DirEntry) -> bool {
        let known = self.dir_entries.contains_key(&entry);
        if known {
            self.update_entries(&[(entry, None)]);
        }
        known
    }

    pub(super) fn sync(&mut self) {
        self.unsynced_changes.clear();
        self.drop_unlinked_files();
    }

    /// Looks up a file by its final name.
    pub(super) fn open(&self, name: FileName) -> Option<FileId> {
        self.dir_entries.get(&name.final_dir_entry()).copied()
    }

    /// A file's contents.
    ///
    /// # Panics
    /// If the file was durably deleted.
    pub(super) fn file(&self, id: FileId) -> &FileContents {
        self.files.get(&id).expect("a file that has a name")
    }

    /// Returns a file's contents for modification.
    ///
    /// # Panics
    /// If the file was durably deleted.
    pub(super) fn file_mut(&mut self, id: FileId) -> &mut FileContents {
        self.files.get_mut(&id).expect("a file that has a name")
    }

    /// Lists the non-temporary files, ascending by name.
    pub(super) fn list(&self) -> impl Iterator<Item = (FileName, FileId)> {
        let in_force = self.dir_entries.iter().filter(|(entry, _)| !entry.temporary);
        in_force.map(|(entry, &id)| (entry.name, id))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.dir_entries.is_empty()
    }

    pub(super) fn remove_temporary(&mut self) {
        let temporary: Vec<_> =
            self.dir_entries.keys().filter(|it| it.temporary).copied().collect();
        for entry in temporary {
            self.remove(entry);
        }
    }

    /// Simulates a power loss: reverts some of the unsynced directory changes and sectors.
    pub(super) fn lose_power(&mut self, random: &mut fastrand::Rng) -> PowerLossDamage {
        let kept = random.usize(0..=self.unsynced_changes.len());
        let undone = self.unsynced_changes.split_off(kept);
        let reverted_dir_changes = undone.len();
        for change in undone.into_iter().rev() {
            for (entry, before) in change {
                self.set_entry(entry, before);
            }
        }
        let reverted_sectors = self.files.values_mut().map(|file| file.lose_power(random)).sum();
        self.sync();
        PowerLossDamage { reverted_dir_changes, reverted_sectors }
    }

    fn update_entries(&mut self, to: &[(DirEntry, Option<FileId>)]) {
        let before = to.iter().map(|(entry, _)| (*entry, self.dir_entries.get(entry).copied()));
        self.unsynced_changes.push(before.collect());
        for &(entry, id) in to {
            self.set_entry(entry, id);
        }
    }

    fn set_entry(&mut self, entry: DirEntry, id: Option<FileId>) {
        match id {
            Some(id) => self.dir_entries.insert(entry, id),
            None => self.dir_entries.remove(&entry),
        };
    }

    fn drop_unlinked_files(&mut self) {
        let named: VecSet<FileId> = self.dir_entries.values().copied().collect();
        self.files.retain(|id, _| named.contains(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST_SEGMENT_FILE: FileName = FileName::Segment(SegmentId(1));
    const SECOND_SEGMENT_FILE: FileName = FileName::Segment(SegmentId(2));

    fn volume_with_file() -> Volume {
        let mut volume = Volume::default();
        volume.create(FIRST_SEGMENT_FILE.final_dir_entry(), FileContents::zero_filled(512));
        volume.sync();
        volume
    }

    #[test]
    fn a_power_loss_reverts_directory_changes_newest_first() {
        let mut outcomes = VecMap::new();
        for seed in 0..100 {
            let mut volume = volume_with_file();
            let temporary = SECOND_SEGMENT_FILE.temporary_dir_entry();
            volume.create(temporary, FileContents::zero_filled(1));
            volume.rename(temporary, SECOND_SEGMENT_FILE.final_dir_entry());
            volume.remove(FIRST_SEGMENT_FILE.final_dir_entry());
            let lost = volume.lose_power(&mut fastrand::Rng::with_seed(seed));
            let exists = |name| volume.open(name).is_some();
            let found = (exists(FIRST_SEGMENT_FILE), exists(SECOND_SEGMENT_FILE));
            *outcomes.entry((lost.reverted_dir_changes, found)).or_insert(0) += 1;
        }
        let kinds: Vec<_> = outcomes.keys().copied().collect();
        let expected =
            [(0, (false, true)), (1, (true, true)), (2, (true, false)), (3, (true, false))];
        assert_eq!(kinds, expected);
    }

    #[test]
    fn sync_persists_names_and_drops_unlinked_files() {
        let mut volume = volume_with_file();
        let first = FIRST_SEGMENT_FILE.final_dir_entry();
        volume.rename(first, SECOND_SEGMENT_FILE.final_dir_entry());
        volume.create(first, FileContents::zero_filled(7));
        volume.remove(first);
        volume.sync();
        let lost = volume.lose_power(&mut fastrand::Rng::with_seed(1));
        assert_eq!(lost, PowerLossDamage::default());
        assert_eq!(volume.list().map(|(name, _)| name).collect::<Vec<_>>(), [SECOND_SEGMENT_FILE]);
        assert_eq!(volume.files.len(), 1);
    }

    #[test]
    fn a_reverted_rename_restores_the_replaced_file() {
        let mut volume = volume_with_file();
        let old = volume.open(FIRST_SEGMENT_FILE);
        let temporary = FIRST_SEGMENT_FILE.temporary_dir_entry();
        volume.create(temporary, FileContents::zero_filled(9));
        volume.rename(temporary, FIRST_SEGMENT_FILE.final_dir_entry());
        assert_ne!(volume.open(FIRST_SEGMENT_FILE), old);
        let seeds = (0..).map(fastrand::Rng::with_seed);
        let lost = seeds.map(|mut random| {
            let mut volume = volume.clone();
            (volume.lose_power(&mut random).reverted_dir_changes, volume.open(FIRST_SEGMENT_FILE))
        });
        assert!(lost.take(20).any(|(names, found)| names > 0 && found == old));
    }
}
