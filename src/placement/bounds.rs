//! Constants and limits that are the same in every cluster.

use sunstar_base::GroupId;

/// The shard master's group, which stores the shard map.
pub const META: GroupId = GroupId(0);

/// The epoch of a new cluster's shard map.
pub const FIRST_EPOCH: u64 = 1;

/// The maximum number of groups in a cluster.
pub const GROUPS_MAX: usize = 4_096;

/// The default number of replicas per group; see [`Policy`](super::Policy).
pub const DEFAULT_REPLICAS: usize = 3;
