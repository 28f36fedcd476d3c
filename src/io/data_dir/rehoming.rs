//! Redistributes a node's groups among its cores at startup, after the number of cores or the segment size has changed.
//!
//! A group's home core follows from its number and `smp` (`ShardMap::core_of_group`), so with another `smp` most groups
//! find their log and snapshots in another core's directory. Before any core starts, the next layout of the data
//! directory (`layout`) is written in full, next to the active one:
//!
//! ```text
//!   read all logs ─▶ room? ─▶ write the next layout ─▶ superblock ─▶ remove the one before
//!    nothing is changed         left over, if cut short   the switch     left over, if cut short
//! ```
//! - Logs are rewritten (`wal::LogBuilder`), by the same code that writes them in service; snapshots are hard-linked,
//!   since nothing in them depends on the core.
//! - A crash before the switch leaves the old layout and part of the new one; a crash after it leaves the new layout
//!   and part of the old one. The next start removes the partial layout.
//! - Every checksum is verified. Possible data loss in an old log is recorded in the new one, even for groups that the
//!   old log no longer mentions.
//! - One thread processes the cores sequentially, since the operation is rare and disk-bound.
//!
//! Other nodes learn of the change in the next handshake, which includes the number of cores.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use sunstar_base::{CoreId, GroupId};
use sunstar_placement::ShardMap;
use sunstar_wal::{BuildStep, LogBuilder, LogConfig, PayloadBudget, RecoveredGroup, Superblock};

use super::error::{DataDirError, LoadError, RecoverFilesError, io_error};
use super::files::{create_directory, sync_directory};
use super::identity::DataDir;
use super::layout::{DirLayout, create_core_dir};
use super::offline_log::{create_segment, write_durably};
use super::progress::RecoveryProgress;
use super::recover::{list_core_dir, read_log};
use crate::config::NodeConfig;
use crate::disk::snapshot_name;
use crate::system::process::random_nonzero;

/// Rewrites the data directory if its core count or segment size differs from `config`.
///
/// # Errors
/// If the logs are unreadable, the disk is too full, or the file system fails. No data is lost.
pub(crate) fn migrate_layout(
    config: &NodeConfig,
    mut data_dir: DataDir,
    progress: &RecoveryProgress,
) -> Result<DataDir, LoadError> {
    if dir_layout_matches_config(config, &data_dir) {
        return Ok(data_dir);
    }
    tracing::info!(
        node = %config.node,
        cores_before = data_dir.core_count(),
        cores = config.smp,
        segment_bytes_before = data_dir.segment_bytes(),
        segment_bytes = config.segment_bytes,
        "the groups' logs are written anew for other cores or segments"
    );
    let migration = LayoutMigration::plan(config, &data_dir, progress)?;
    progress.add_total_bytes(migration.check_disk_space(&data_dir)?);
    if let Err(error) = migration.write(progress) {
        // Remove the partly written core directories to free disk space. If this fails, the next start removes them.
        let _ = data_dir.remove_other_layouts();
        return Err(error);
    }
    // If writing the superblock fails, either the old or the new core directories may be active, so keep both.
    data_dir.commit_new_superblock(migration.superblock)?;
    data_dir.remove_other_layouts()?;
    tracing::info!(node = %config.node, groups = migration.group_count(), "the groups are at home");
    Ok(data_dir)
}

fn dir_layout_matches_config(config: &NodeConfig, data_dir: &DataDir) -> bool {
    data_dir.core_count() == config.core_count() && data_dir.segment_bytes() == config.segment_bytes
}

struct LayoutMigration {
    /// The new superblock. Its sequence number is assigned when it is stored.
    superblock: Superblock,
    /// The new generation of per-core directories, to which the new superblock refers.
    layout: DirLayout,
    /// The contents of each core's new directory, by core.
    new_core_dirs: Vec<NewCoreDir>,
}

struct NewCoreDir {
    directory: PathBuf,
    log_config: LogConfig,
    groups: BTreeMap<GroupId, RecoveredGroup>,
    /// The path of each snapshot in the old layout.
    snapshots: Vec<PathBuf>,
}

struct OldCoreDir {
    groups: BTreeMap<GroupId, RecoveredGroup>,
    /// The newest snapshot of each group.
    snapshots: Vec<(GroupId, PathBuf)>,
    /// Whether damage to the log may also have lost data of groups that have no readable record in it.
    may_have_lost_groups: bool,
}

impl LayoutMigration {
    /// Reads every core's log, and assigns its groups and snapshots to their new cores.
    fn plan(
        config: &NodeConfig,
        data_dir: &DataDir,
        progress: &RecoveryProgress,
    ) -> Result<Self, LoadError> {
        let layout = data_dir.layout().next_generation();
        let superblock = Superblock {
            generation: layout.generation(),
            core_count: config.core_count(),
            segment_bytes: config.segment_bytes,
            segment_salt_seed: random_nonzero(),
            ..data_dir.superblock()
        };
        let empty =
            |core| NewCoreDir::empty(layout.core_dir(core), superblock.log_config(CoreId(core)));
        let mut new_core_dirs: Vec<NewCoreDir> = (0..config.core_count()).map(empty).collect();
        let home_core = |group| usize::from(ShardMap::core_of_group(group, config.core_count()).0);
        for core in (0..data_dir.core_count()).map(CoreId) {
            let found = read_core_dir(data_dir, core, progress);
            let mut found = found.map_err(|source| LoadError::RecoverFiles { core, source })?;
            if found.may_have_lost_groups {
                found
                    .add_unrecorded_groups(config, |group| is_group_on_core(group, data_dir, core));
            }
            for (group, group_log) in found.groups {
                new_core_dirs[home_core(group)].groups.insert(group, group_log);
            }
            for (group, path) in found.snapshots {
                new_core_dirs[home_core(group)].snapshots.push(path);
            }
        }
        Ok(Self { superblock, layout, new_core_dirs })
    }

    fn group_count(&self) -> usize {
        self.new_core_dirs.iter().map(|dir| dir.groups.len()).sum()
    }

    /// Returns the size in bytes of the rewritten logs, or an error if they do not fit on disk beside the old ones.
    fn check_disk_space(&self, data_dir: &DataDir) -> Result<u64, LoadError> {
        let path = data_dir.path();
        let segments: u64 = self.new_core_dirs.iter().map(NewCoreDir::segment_count).sum();
        let needed = segments * self.superblock.segment_bytes;
        let status = rustix::fs::statvfs(path);
        let status = status.map_err(|error| io_error("look at the room on", path)(error.into()))?;
        let available = status.f_bavail.saturating_mul(status.f_frsize);
        if needed > available {
            let (smp, segment_bytes) = (data_dir.core_count(), data_dir.segment_bytes());
            let path = path.into();
            let error =
                DataDirError::InsufficientSpace { path, needed, available, smp, segment_bytes };
            return Err(error.into());
        }
        Ok(needed)
    }

    fn write(&self, progress: &RecoveryProgress) -> Result<(), LoadError> {
        let root = self.layout.root();
        create_directory(&root)?;
        for core_dir in &self.new_core_dirs {
            core_dir.write(progress)?;
        }
        Ok(sync_directory(&root)?)
    }
}

impl NewCoreDir {
    fn empty(directory: PathBuf, log_config: LogConfig) -> Self {
        Self { directory, log_config, groups: BTreeMap::new(), snapshots: Vec::new() }
    }

    fn log_rewrite_steps(&self) -> impl Iterator<Item = BuildStep> {
        // Cloning is cheap, because payloads are reference-counted.
        let groups = self.groups.iter().map(|(&group, found)| (group, found.clone()));
        LogBuilder::new(self.log_config, groups)
    }

    fn segment_count(&self) -> u64 {
        self.log_rewrite_steps().filter(|step| matches!(step, BuildStep::CreateSegment(_))).count()
            as u64
    }

    fn write(&self, progress: &RecoveryProgress) -> Result<(), DataDirError> {
        create_core_dir(&self.directory)?;
        for step in self.log_rewrite_steps() {
            match step {
                BuildStep::CreateSegment(segment) => {
                    create_segment(&self.directory, segment, self.log_config.segment_bytes)?;
                    progress.add_done_bytes(self.log_config.segment_bytes);
                }
                BuildStep::Write(write) => {
                    write_durably(&self.directory, write.segment, write.offset, &write.bytes)?;
                }
            }
        }
        for path in &self.snapshots {
            let name = path.file_name().expect("it was joined from a name");
            link_or_copy(path, &self.directory.join(name))?;
        }
        sync_directory(&self.directory)
    }
}

fn read_core_dir(
    data_dir: &DataDir,
    core: CoreId,
    progress: &RecoveryProgress,
) -> Result<OldCoreDir, RecoverFilesError> {
    let directory = data_dir.layout().core_dir(core.0);
    let listed = list_core_dir(&directory)?;
    let log = data_dir.superblock().log_config(core);
    let (log, _) = read_log(&directory, &listed.segments, log, PayloadBudget::default(), progress)?;
    // A core ignores the records of groups that are assigned to another core.
    let is_ours = |group: GroupId| is_group_on_core(group, data_dir, core);
    let (mut groups, may_have_lost_groups) = (log.groups, log.has_lost_unknown_batches);
    groups.retain(|&group, _| is_ours(group));
    let newest = listed.snapshots.into_iter().filter(|&(group, _)| is_ours(group));
    let paths = newest.map(|(group, index)| (group, directory.join(snapshot_name(group, index))));
    Ok(OldCoreDir { groups, snapshots: paths.collect(), may_have_lost_groups })
}

/// Whether `group` is assigned to `core`, given the core count that `data_dir` was written for.
fn is_group_on_core(group: GroupId, data_dir: &DataDir, core: CoreId) -> bool {
    ShardMap::core_of_group(group, data_dir.core_count()) == core
}

impl OldCoreDir {
    /// Adds this core's groups that a damaged log does not mention, since all their records may have been lost. As in
    /// normal recovery, the node counts as a member if it was an initial one and its log records no removal. The shard
    /// map's current members are no guide, because the map changes before the Raft membership does.
    fn add_unrecorded_groups(&mut self, config: &NodeConfig, is_ours: impl Fn(GroupId) -> bool) {
        for info in config.shard_map.all_groups().filter(|info| is_ours(info.id)) {
            let has_snapshot = self.snapshots.iter().any(|snapshot| snapshot.0 == info.id);
            let here = has_snapshot || info.founders.contains(&config.node);
            self.groups.entry(info.id).or_insert_with(|| RecoveredGroup::with_votes_lost(here));
        }
    }
}

/// Hard-links a durable file, or copies and syncs it if linking fails.
fn link_or_copy(from: &Path, to: &Path) -> Result<(), DataDirError> {
    if fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    let copied = fs::copy(from, to).and_then(|_| File::open(to)?.sync_all());
    copied.map_err(io_error("copy a snapshot to", to))
}

#[cfg(test)]
mod tests;
