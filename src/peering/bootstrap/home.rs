//! What a node formats its empty data directory with, once it knows its [`Origin`].

use sunstar_base::ClusterId;
use sunstar_placement::{NodeInfo, ShardMap};

use super::{Bootstrap, Founding, Origin};

/// The cluster that a node would found, by its own settings.
#[derive(Clone, Debug)]
pub struct Blueprint {
    /// The first nodes.
    pub nodes: Vec<NodeInfo>,
    /// The number of groups.
    pub groups: u32,
    /// The random half of the identity; `None` if a release that derives the identity must be able to take over.
    pub random: Option<u32>,
}

/// The cluster in which a node starts.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Home {
    /// The cluster's identity.
    pub cluster: ClusterId,
    /// The node's settings, with the founders that fit the cluster's lanes.
    pub founding: Founding,
    /// The number of first groups; 0 if this data directory must begin none of them.
    pub groups: u32,
    /// The map to start with.
    pub map: ShardMap,
}

impl Bootstrap {
    /// The cluster that `origin` leads to. `decode` reads a map that another node has sent.
    ///
    /// # Errors
    /// If that map cannot be read, or the first nodes cannot have the cluster's groups and lanes.
    pub fn home<E: ToString>(
        &self,
        origin: Origin,
        Blueprint { nodes, groups, random }: Blueprint,
        decode: impl FnOnce(&[u8]) -> Result<ShardMap, E>,
    ) -> Result<Home, String> {
        let founders = self.founding.founders;
        let cluster = match origin {
            Origin::Founder => {
                random.map_or(founders.derived(groups), |random| founders.drawn(groups, random))
            }
            Origin::FirstStart(cluster) | Origin::Member(cluster, _) => cluster,
        };
        let began = self.beginning_of(cluster).expect("only a cluster that fits is chosen");
        let groups = if matches!(origin, Origin::Member(..)) { 0 } else { began.groups };
        let map = if let Origin::Member(_, Some(bytes)) = origin {
            decode(&bytes).map_err(|error| error.to_string())?
        } else {
            let map = ShardMap::initial(nodes, began.groups).map_err(|error| error.to_string())?;
            map.with_lanes(began.lanes).map_err(|error| error.to_string())?
        };
        let founding = Founding { founders: began.founders, ..self.founding };
        Ok(Home { cluster, founding, groups, map })
    }
}
