//! The numbers that every cluster has in common.

use sunstar_base::GroupId;

/// The group that keeps the map.
pub const META: GroupId = GroupId(0);

/// The epoch of a first start.
pub const FIRST_EPOCH: u64 = 1;

/// Groups that a cluster may have, at most.
pub const GROUPS_MAX: usize = 4_096;

/// Replicas of a group, where there are that many nodes and the [`Policy`](super::Policy) says nothing else.
pub const REPLICAS: usize = 3;
