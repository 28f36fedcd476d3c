//! The cluster ID and map with which a node formats its empty data directory, once it knows its [`StartMode`].

use sunstar_base::ClusterId;
use sunstar_placement::{NodeInfo, ShardMap};

use super::{Bootstrap, FoundingConfig, StartMode};

/// The cluster that a node would found, by its own settings.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// The cluster's initial nodes.
    pub nodes: Vec<NodeInfo>,
    /// The number of groups.
    pub group_count: u32,
    /// The random half of the cluster ID.
    pub random_id_bits: u32,
}

/// The cluster in which a node starts.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StartupClusterInfo {
    /// The cluster's identity.
    pub cluster: ClusterId,
    /// The settings for creating the cluster, with their hash computed for its actual number of Raft logs per group.
    pub founding_config: FoundingConfig,
    /// The number of initial groups; 0 if this data directory must bootstrap none of them.
    pub initial_group_count: u32,
    /// The map to start with.
    pub shard_map: ShardMap,
}

impl Bootstrap {
    /// Returns the cluster for the start mode `origin`. `decode` reads a map that another node has sent.
    ///
    /// # Errors
    /// If that map cannot be read, or the first nodes cannot have the cluster's groups and lanes.
    pub fn cluster_for_start_mode<E: ToString>(
        &self,
        origin: StartMode,
        NewCluster { nodes, group_count: groups, random_id_bits }: NewCluster,
        decode: impl FnOnce(&[u8]) -> Result<ShardMap, E>,
    ) -> Result<StartupClusterInfo, String> {
        let founders = self.founding_config.config_hash;
        let cluster = match origin {
            StartMode::Founder => founders.random_id(groups, random_id_bits),
            StartMode::FirstStart(cluster) | StartMode::Rejoin(cluster, _) => cluster,
        };
        let began = self.parameters_of(cluster).expect("only a cluster that fits is chosen");
        let groups = if matches!(origin, StartMode::Rejoin(..)) { 0 } else { began.group_count };
        let shard_map = if let StartMode::Rejoin(_, bytes) = origin {
            decode(&bytes).map_err(|error| error.to_string())?
        } else {
            let shard_map =
                ShardMap::initial(nodes, began.group_count).map_err(|error| error.to_string())?;
            shard_map.with_lanes(began.lane_count).map_err(|error| error.to_string())?
        };
        let founding_config =
            FoundingConfig { config_hash: began.config_hash, ..self.founding_config };
        Ok(StartupClusterInfo { cluster, founding_config, initial_group_count: groups, shard_map })
    }
}
