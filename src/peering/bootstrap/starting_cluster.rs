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
    pub groups: u32,
    /// The random half of the cluster ID; `None` to allow a downgrade to a release that derives the ID from settings.
    pub random_id_bits: Option<u32>,
}

/// The cluster in which a node starts.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StartingCluster {
    /// The cluster's identity.
    pub cluster: ClusterId,
    /// The settings for creating the cluster, with their hash computed for its actual number of Raft logs per group.
    pub founding_config: FoundingConfig,
    /// The number of initial groups; 0 if this data directory must bootstrap none of them.
    pub groups: u32,
    /// The map to start with.
    pub map: ShardMap,
}

impl Bootstrap {
    /// Returns the cluster for the start mode `origin`. `decode` reads a map that another node has sent.
    ///
    /// # Errors
    /// If that map cannot be read, or the first nodes cannot have the cluster's groups and lanes.
    pub fn starting_cluster<E: ToString>(
        &self,
        origin: StartMode,
        NewCluster { nodes, groups, random_id_bits }: NewCluster,
        decode: impl FnOnce(&[u8]) -> Result<ShardMap, E>,
    ) -> Result<StartingCluster, String> {
        let founders = self.founding_config.founders;
        let cluster = match origin {
            StartMode::Founder if let Some(bits) = random_id_bits => {
                founders.random_id(groups, bits)
            }
            StartMode::Founder => founders.derived_id(groups),
            StartMode::FirstStart(cluster) | StartMode::Member(cluster, _) => cluster,
        };
        let began = self.parameters_of(cluster).expect("only a cluster that fits is chosen");
        let groups = if matches!(origin, StartMode::Member(..)) { 0 } else { began.groups };
        let map = if let StartMode::Member(_, Some(bytes)) = origin {
            decode(&bytes).map_err(|error| error.to_string())?
        } else {
            let map = ShardMap::initial(nodes, began.groups).map_err(|error| error.to_string())?;
            map.with_lanes(began.lanes).map_err(|error| error.to_string())?
        };
        let founding_config = FoundingConfig { founders: began.founders, ..self.founding_config };
        Ok(StartingCluster { cluster, founding_config, groups, map })
    }
}
