//! Offline changes to a stopped node's data directory: the last resort after losing a quorum.
//!
//! All I/O blocks, and each write is flushed before the next. The operation is too rare for speed to matter.

use sunstar_base::collections::ColdSort;
use sunstar_base::{CoreId, GroupId};
use sunstar_placement::ShardMap;
use sunstar_raft::ForceError;
use sunstar_reactor::{Effects, OfflineCore, SurvivingReplica, VoterOverride};

use super::core_start::reactor_config;
use super::error::RunError;
use crate::config::NodeConfig;
use crate::data_dir::{
    DataDir, DataDirError, RecoveryProgress, create_segment, load_map, newer_map,
    recover_core_files, remove_snapshots, write_durably,
};
use crate::system::Clock;

/// Why a group's members could not be rewritten.
#[derive(Debug, thiserror::Error)]
pub enum RecoverQuorumError {
    /// The data directory is unusable or unreadable.
    #[error(transparent)]
    UnusableDataDir(#[from] RunError),
    /// The replica cannot be given the requested voters.
    #[error("group {group}: {source}")]
    ForceVoters {
        /// The group whose voters were to be replaced.
        group: GroupId,
        /// Why the group's voters cannot be forcibly replaced.
        source: ForceError,
    },
}

impl From<DataDirError> for RecoverQuorumError {
    fn from(error: DataDirError) -> Self {
        Self::UnusableDataDir(error.into())
    }
}

/// A stopped node's data directory, locked so that the node cannot be started.
pub struct OfflineNode {
    /// The node's settings, with the data directory's core count, segment size and, if newer, shard map.
    config: NodeConfig,
    data_dir: DataDir,
    clock: Clock,
}

impl OfflineNode {
    /// Locks the data directory without modifying it.
    ///
    /// # Errors
    /// If the directory is in use, is blank, or belongs to another node.
    pub fn open(mut config: NodeConfig) -> Result<Self, RecoverQuorumError> {
        let data_dir = DataDir::open_formatted(&config)?;
        config.shard_map =
            newer_map(load_map(&config.data_dir, config.cluster)?, &config.shard_map);
        config.smp = usize::from(data_dir.core_count());
        config.segment_bytes = data_dir.segment_bytes();
        Ok(Self { config, data_dir, clock: Clock::start() })
    }

    /// The newest map that the node has.
    pub fn shard_map(&self) -> &ShardMap {
        &self.config.shard_map
    }

    /// Returns the stored state of each of the node's replicas, sorted by group.
    ///
    /// # Errors
    /// If a core's data cannot be read.
    pub fn surviving_replicas(&self) -> Result<Vec<SurvivingReplica>, RecoverQuorumError> {
        let mut survivors = Vec::new();
        for core in (0..self.config.core_count()).map(CoreId) {
            survivors.extend(self.recover(core)?.0.surviving_replicas());
        }
        survivors.cold_sort_by_key(|survivor| survivor.group);
        Ok(survivors)
    }

    /// Durably replaces the membership of `group` with the voters in `forcing`. Returns the replica's new state.
    ///
    /// # Errors
    /// If the voters cannot be forced. Unless writing failed, nothing has changed.
    ///
    /// # Panics
    /// If `group` has no surviving replica on this node.
    pub fn force_voters(
        &self,
        group: GroupId,
        forcing: &VoterOverride,
    ) -> Result<SurvivingReplica, RecoverQuorumError> {
        let core = ShardMap::core_of_group(group, self.config.core_count());
        let (mut offline, snapshots_lost) = self.recover(core)?;
        let forced = offline.force_voters(group, forcing);
        let forced = forced.map_err(|source| RecoverQuorumError::ForceVoters { group, source })?;
        let directory = self.data_dir.layout().core_dir(core.0);
        while !offline.are_forced_changes_durable() {
            let mut effects = Effects::default();
            offline.issue_writes(&mut effects);
            assert!(!effects.is_empty(), "what is staged can be written, or a segment is missing");
            for prepare in effects.segments_to_create {
                create_segment(&directory, prepare.segment, self.config.segment_bytes)?;
                offline.segment_ready(prepare.segment);
            }
            for write in effects.log_writes {
                write_durably(&directory, write.segment, write.offset, &write.bytes)?;
                offline.write_completed(write.write_id);
            }
        }
        if snapshots_lost.contains(&group) {
            // The damaged file would put the replica in doubt again at the next start.
            remove_snapshots(&directory, group)?;
        }
        Ok(forced)
    }

    /// Recovers a core. Also returns the groups whose snapshot is damaged.
    fn recover(&self, core: CoreId) -> Result<(OfflineCore, Vec<GroupId>), RunError> {
        let superblock = self.data_dir.superblock();
        let directory = self.data_dir.layout().core_dir(core.0);
        let progress = RecoveryProgress::default();
        let mut found = recover_core_files(&directory, superblock.log_config(core), &progress)
            .map_err(|source| RunError::RecoverFiles { core, source })?;
        let config = reactor_config(&self.config, &superblock, &self.clock, core);
        let recovered = found.restore_snapshots(core, &progress)?;
        let snapshots_lost = recovered.snapshots_lost.clone();
        let offline = OfflineCore::recover(config, recovered).map(|it| (it, snapshots_lost));
        offline.map_err(|source| RunError::RecoverCore { core, directory, source })
    }
}
