//! The data directory's lock, formatting and superblock.
//!
//! Formatting creates the superblock last, under a temporary name, and makes every directory entry
//! durable before it: a crash at any point leaves a directory that is formatted again or one that is
//! whole. Once a core directory holds a segment, a missing superblock means a lost node, not a blank one.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::path::{Path, PathBuf};

use sunstar_base::{ClusterId, Incarnation};
use sunstar_wal::{BLOCK, Superblock};

use super::error::{DataDirError, io_error};
use super::files::{create_directory, read_if_exists, replace_file, sync_directory};
use super::layout::{DirLayout, create_core_dir, has_log_data};
use super::modes::close_to_others;
use super::rival::check_no_rival_cluster;
use crate::config::NodeConfig;
use crate::system::process::random_nonzero;

/// An open, locked, formatted data directory.
#[derive(Debug)]
pub(crate) struct DataDir {
    /// The lock file. Dropping it unlocks the directory.
    _lock: File,
    path: PathBuf,
    /// The superblock as stored on disk. Only `commit_new_superblock` changes it.
    superblock: Superblock,
    pub(crate) newly_formatted: bool,
}

const LOCK_FILE: &str = "lock";
const SUPERBLOCK_FILE: &str = "superblock";

/// A locked data directory, which may be empty.
#[derive(Debug)]
pub(crate) struct LockedDir {
    lock: File,
    superblock: Option<Superblock>,
}

impl LockedDir {
    /// Locks the directory and reads its superblock.
    ///
    /// # Errors
    /// If the directory belongs to another node, is in use or damaged, or the file system fails.
    pub(crate) fn new(config: &NodeConfig) -> Result<Self, DataDirError> {
        create_directory(&config.data_dir)?;
        let lock = lock(&config.data_dir)?;
        Ok(Self { lock, superblock: read_superblock(config)? })
    }

    pub(crate) fn is_formatted(&self) -> bool {
        self.superblock.is_some()
    }

    /// Formats the directory if it is empty. Removes files left by an interrupted change of core count or segment size.
    ///
    /// # Errors
    /// If the directory belongs to a different cluster than the one in `config`, or the file system fails.
    pub(crate) fn open_or_format(self, config: &NodeConfig) -> Result<DataDir, DataDirError> {
        let newly_formatted = self.superblock.is_none();
        let superblock = self.superblock.map_or_else(|| format_data_dir(config), Ok)?;
        verify_identity(config, &superblock)?;
        let path = config.data_dir.clone();
        // After a process crash, the directory entries of `superblock` and `peers` may exist only in the page cache.
        // The node relies on them from now on, so they must be durable.
        sync_directory(&path)?;
        let data_dir = DataDir { _lock: self.lock, path, superblock, newly_formatted };
        data_dir.remove_other_layouts()?;
        close_to_others(&data_dir.path);
        Ok(data_dir)
    }
}

impl DataDir {
    #[cfg(test)]
    pub(crate) fn open(config: &NodeConfig) -> Result<Self, DataDirError> {
        LockedDir::new(config)?.open_or_format(config)
    }

    /// Undoes the formatting done during this startup. The superblock is removed last, so that the node can still start
    /// after a crash.
    ///
    /// # Errors
    /// If the file system fails.
    pub(crate) fn undo_format(self) -> Result<(), DataDirError> {
        assert!(self.newly_formatted, "only a directory of this start is known to hold nothing");
        let remove = |path: &Path| fs::remove_file(path).map_err(io_error("remove", path));
        for core in 0..self.core_count() {
            let directory = self.layout().core_dir(core);
            for entry in fs::read_dir(&directory).map_err(io_error("read", &directory))? {
                remove(&entry.map_err(io_error("read", &directory))?.path())?;
            }
            sync_directory(&directory)?;
        }
        remove(&self.path.join(SUPERBLOCK_FILE))?;
        sync_directory(&self.path)
    }

    /// Locks a directory that was formatted before, and reads its superblock.
    ///
    /// # Errors
    /// As for `LockedDir::new`, and if the directory is blank.
    pub(crate) fn open_formatted(config: &NodeConfig) -> Result<Self, DataDirError> {
        let path = config.data_dir.clone();
        let blank = || DataDirError::Unformatted { path: path.clone() };
        if !path.exists() {
            return Err(blank());
        }
        let lock = lock(&path)?;
        let superblock = read_superblock(config)?.ok_or_else(blank)?;
        Ok(Self { _lock: lock, path, superblock, newly_formatted: false })
    }

    /// Checks that a node could start on the directory as it is now. Changes nothing.
    ///
    /// # Errors
    /// As for `LockedDir::new`, and if another cluster claims the node as a member.
    pub(crate) fn check(config: &NodeConfig) -> Result<(), DataDirError> {
        if !config.data_dir.exists() {
            return Ok(());
        }
        if config.data_dir.join(LOCK_FILE).exists() {
            lock(&config.data_dir)?;
        }
        check_no_rival_cluster(&config.data_dir)?;
        read_superblock(config).map(drop)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn superblock(&self) -> Superblock {
        self.superblock
    }

    /// Returns the number of cores that the directory's logs were written for.
    pub(crate) fn core_count(&self) -> u16 {
        self.superblock.core_count
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.superblock.segment_bytes
    }

    pub(crate) fn layout(&self) -> DirLayout {
        DirLayout::new(&self.path, self.superblock.generation)
    }

    /// Stores `superblock` with the next sequence number, which switches to the layout that it
    /// names. That layout must be durable. Both slots are written, so that damage to one cannot
    /// bring back a removed layout.
    ///
    /// # Errors
    /// If the file system fails; either layout may then be active at the next start.
    pub(crate) fn commit_new_superblock(
        &mut self,
        superblock: Superblock,
    ) -> Result<(), DataDirError> {
        let sequence = self.superblock.sequence;
        self.superblock = write_superblock(&self.path, Superblock { sequence, ..superblock })?;
        Ok(())
    }

    /// Removes every layout (set of per-core directories) except the one that the superblock refers to.
    ///
    /// # Errors
    /// If the superblock's layout is incomplete, or the file system fails.
    pub(crate) fn remove_other_layouts(&self) -> Result<(), DataDirError> {
        let layout = self.layout();
        layout.check_core_dirs(self.core_count())?;
        layout.remove_other_layouts()
    }
}

fn lock(data_dir: &Path) -> Result<File, DataDirError> {
    let path = data_dir.join(LOCK_FILE);
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
    let file = file.map_err(io_error("open", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(DataDirError::Locked { path: data_dir.into() }),
        Err(TryLockError::Error(error)) => Err(io_error("lock", &path)(error)),
    }
}

/// The superblock, verified to be this node's; `None` if the directory is blank.
fn read_superblock(config: &NodeConfig) -> Result<Option<Superblock>, DataDirError> {
    let path = config.data_dir.join(SUPERBLOCK_FILE);
    let Some(mut bytes) = read_if_exists(&path, fs::read)? else {
        return if has_log_data(&config.data_dir)? {
            Err(DataDirError::SuperblockMissing { path: config.data_dir.clone() })
        } else {
            Ok(None)
        };
    };
    bytes.resize(2 * BLOCK, 0);
    let (superblock, _) = Superblock::decode([&bytes[..BLOCK], &bytes[BLOCK..]])
        .map_err(|source| DataDirError::Superblock { path: config.data_dir.clone(), source })?;
    verify_identity(config, &superblock)?;
    Ok(Some(superblock))
}

/// Reads the superblock that identifies the owner of `data_dir`; `None` if it is unreadable.
pub fn read_identity(data_dir: &Path) -> Option<Superblock> {
    let mut bytes = fs::read(data_dir.join(SUPERBLOCK_FILE)).ok()?;
    bytes.resize(2 * BLOCK, 0);
    let (superblock, _) = Superblock::decode([&bytes[..BLOCK], &bytes[BLOCK..]]).ok()?;
    Some(superblock)
}

fn verify_identity(config: &NodeConfig, found: &Superblock) -> Result<(), DataDirError> {
    let path = || config.data_dir.clone();
    if found.node != config.node {
        let (found, expected) = (found.node, config.node);
        return Err(DataDirError::BelongsToOtherNode { path: path(), found, expected });
    }
    match (found.initial_group_count, config.initial_groups) {
        (found, expected) if found == expected => {}
        (0, _) => return Err(DataDirError::NotInitialNode { path: path() }),
        (_, 0) => return Err(DataDirError::JoinOnInitialNode { path: path() }),
        (found, expected) => {
            let (setting, found, expected) = ("--groups", found.into(), expected.into());
            return Err(DataDirError::SettingChanged { path: path(), setting, found, expected });
        }
    }
    let (ClusterId(found), ClusterId(expected)) = (found.cluster, config.cluster);
    if found != expected {
        return Err(DataDirError::BelongsToOtherCluster { path: path(), found, expected });
    }
    Ok(())
}

fn format_data_dir(config: &NodeConfig) -> Result<Superblock, DataDirError> {
    let layout = DirLayout::new(&config.data_dir, 0);
    for core in 0..config.core_count() {
        create_core_dir(&layout.core_dir(core))?;
    }
    sync_directory(&config.data_dir)?;
    let superblock = Superblock {
        sequence: 0,
        cluster: config.cluster,
        node: config.node,
        incarnation: Incarnation(random_nonzero()),
        core_count: config.core_count(),
        initial_group_count: config.initial_groups,
        segment_bytes: config.segment_bytes,
        generation: layout.generation(),
        segment_salt_seed: random_nonzero(),
        is_born_closed: config.is_born_closed(),
    };
    write_superblock(&config.data_dir, superblock)
}

/// Overwrites both copies of the superblock, and returns the second, which has the higher sequence number.
fn write_superblock(data_dir: &Path, before: Superblock) -> Result<Superblock, DataDirError> {
    let first = Superblock { sequence: before.sequence + 1, ..before };
    let second = Superblock { sequence: before.sequence + 2, ..before };
    let mut bytes = first.encode(0);
    bytes.extend(second.encode(1));
    replace_file(data_dir, SUPERBLOCK_FILE, &bytes)?;
    Ok(second)
}

#[cfg(test)]
mod tests;
