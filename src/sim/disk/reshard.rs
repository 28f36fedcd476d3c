//! Moves a node's groups to other cores, like `io::data_dir::rehoming`: the new directory layout is written next to the
//! current one, and then the superblock switches to it.

use std::collections::BTreeMap;

use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, GroupId, Index};
use sunstar_placement::ShardMap;
use sunstar_wal::{BuildStep, LogBuilder, LogConfig, PayloadBudget, RecoveredGroup, Superblock};

use super::contents::FileContents;
use super::snapshots::snapshots_in;
use super::startup::{OpenError, OpenSettings, read_log};
use super::volume::{FileName, Volume};
use super::{CoreFiles, Disk};

/// The groups and snapshots that one core gets when the node's data is redistributed over its cores.
#[derive(Default)]
struct ReshardedCore {
    recovered_groups: BTreeMap<GroupId, RecoveredGroup>,
    snapshots: Vec<(FileName, FileContents)>,
}

impl Disk {
    /// Rewrites the logs if the core count or segment size has changed. Returns the resulting superblock.
    ///
    /// # Errors
    /// If the logs are unreadable, the disk is full, or a crash is injected.
    pub(super) fn reshard_cores(
        &mut self,
        settings: &OpenSettings<'_>,
        superblock: Superblock,
    ) -> Result<Superblock, OpenError> {
        let OpenSettings { cores: core_count, segment_bytes, .. } = *settings;
        if (superblock.core_count, superblock.segment_bytes) == (core_count, segment_bytes) {
            return Ok(superblock);
        }
        if self.is_full {
            return Err(OpenError::NoSpace);
        }
        let homes = self.plan_reshard(settings, &superblock)?;
        let (generation, segment_salt_seed) = (superblock.generation + 1, self.random.u64(1..));
        let next =
            Superblock { core_count, segment_bytes, generation, segment_salt_seed, ..superblock };
        // Pick the crash point, if any: while writing the new layout, before the superblock switch, or after it.
        let dies_at = settings.crashes_in_reshard.then(|| self.random.usize(0..homes.len() + 2));
        let mut cores = Vec::new();
        for (core, home) in (0..).map(CoreId).zip(homes) {
            if dies_at == Some(cores.len()) {
                break;
            }
            let volume = home.write(next.log_config(core));
            cores.push(CoreFiles { volume, ..CoreFiles::default() });
        }
        let written = cores.len();
        self.files_by_layout.insert(generation, cores);
        if dies_at.is_some_and(|at| at <= written) {
            return Err(OpenError::Crashed);
        }
        let next = self.put_superblock(next);
        if dies_at.is_some() {
            return Err(OpenError::Crashed);
        }
        self.root_dir.sync();
        Ok(next)
    }

    /// Reads every core's log, and assigns the groups and snapshots to their new cores.
    fn plan_reshard(
        &self,
        settings: &OpenSettings<'_>,
        superblock: &Superblock,
    ) -> Result<Vec<ReshardedCore>, OpenError> {
        let mut homes: Vec<ReshardedCore> =
            (0..settings.cores).map(|_| ReshardedCore::default()).collect();
        let home = |group| usize::from(ShardMap::core_of_group(group, settings.cores).0);
        for (core, files) in (0..superblock.core_count).map(CoreId).zip(self.all_core_files()) {
            let config = superblock.log_config(core);
            let log = read_log(core, &files.volume, config, PayloadBudget::default())?;
            // Ignore data of groups that belong to another core, because it was never in use.
            let is_ours =
                |group: GroupId| ShardMap::core_of_group(group, superblock.core_count) == core;
            let newest: VecMap<GroupId, Index> = snapshots_in(&files.volume).into_iter().collect();
            let mut groups = log.groups;
            if log.has_lost_unknown_batches {
                for info in settings.fallback_map.all_groups() {
                    let here =
                        newest.contains_key(&info.id) || info.founders.contains(&settings.node);
                    let unrecorded = || RecoveredGroup::with_votes_lost(here);
                    groups.entry(info.id).or_insert_with(unrecorded);
                }
            }
            for (group, group_log) in groups.into_iter().filter(|it| is_ours(it.0)) {
                homes[home(group)].recovered_groups.insert(group, group_log);
            }
            for (group, index) in newest.into_iter().filter(|it| is_ours(it.0)) {
                let name = FileName::Snapshot(group, index);
                let file = files.volume.open(name).expect("just listed");
                homes[home(group)].snapshots.push((name, files.volume.file(file).clone()));
            }
        }
        Ok(homes)
    }
}

impl ReshardedCore {
    /// Writes the core's new directory durably.
    fn write(self, config: LogConfig) -> Volume {
        let mut volume = Volume::default();
        for step in LogBuilder::new(config, self.recovered_groups) {
            match step {
                BuildStep::CreateSegment(segment) => {
                    let name = FileName::Segment(segment).final_dir_entry();
                    volume.create(name, FileContents::zero_filled(config.segment_bytes));
                }
                BuildStep::Write(write) => {
                    let file = volume.open(FileName::Segment(write.segment)).expect("created");
                    volume.file_mut(file).write_durably(write.offset, &write.bytes);
                }
            }
        }
        for (name, contents) in self.snapshots {
            volume.create(name.final_dir_entry(), contents);
        }
        volume.sync();
        volume
    }
}
