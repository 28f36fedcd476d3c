//! The safety check for every change of the shard map: memory, maintenance marks and fault tolerance.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, NodeId};

use super::capacity::{CapacityStats, MEMORY_PERCENT_MAX};
use super::formatting::format_mebibytes;
use crate::draft::MapDraft;
use crate::{GroupInfo, Master, ShardMap};

/// Why a change of the shard map fails the safety check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SafetyViolation {
    /// The shard map change would fill a node's memory beyond `MEMORY_PERCENT_MAX`.
    #[error(
        "{node} would hold {} of its {}, and no change fills a node beyond {MEMORY_PERCENT_MAX}%",
        format_mebibytes(*bytes),
        format_mebibytes(*bytes_max)
    )]
    TooFull {
        /// The node that would be too full.
        node: NodeId,
        /// The bytes that the node would hold.
        bytes: u64,
        /// The node's memory capacity: its `--memory`, or a lower `maxmemory` plus the evictable bytes.
        bytes_max: u64,
    },
    /// A node has enough memory for the change only after deleting replicas that the shard map does not assign to it.
    #[error(
        "{node} still holds {} of replicas that the map does not give it, and the change fits only without those",
        format_mebibytes(*bytes)
    )]
    UnmappedReplicas {
        /// The node with the most data in leftover replicas.
        node: NodeId,
        /// The size of the replicas that the node still stores although the shard map does not assign them to it.
        bytes: u64,
    },
    /// Memory cannot be checked: a node would get slots of unknown size, or already has some and would get more data.
    #[error("the size of {0} is unknown: none of its members has loaded and reported it")]
    UnknownSize(GroupId),
    /// A group without a majority would get slots.
    #[error("{0} would get slots, and has no majority")]
    NoMajority(GroupId),
    /// A node under maintenance would get a replica.
    #[error("{node} would get a replica of {group}, and is marked as away")]
    InMaintenance {
        /// The node under maintenance.
        node: NodeId,
        /// The group that would get a replica on the node under maintenance.
        group: GroupId,
    },
    /// A group would have fewer live replicas.
    #[error("{group} would have {after} replicas that are up instead of {before}: {node} is down")]
    FewerLiveReplicas {
        /// The group that would lose a live replica.
        group: GroupId,
        /// A member of the resulting group that is down.
        node: NodeId,
        /// The number of live replicas before the change.
        before: usize,
        /// The number of the group's replicas that would be on live nodes after the shard map change.
        after: usize,
    },
    /// Fewer replicas of a group would survive the loss of one zone.
    #[error(
        "the loss of zone {zone} would leave {group} with {after} of its replicas instead of {before}"
    )]
    WorseZoneSpread {
        /// The group that would become more vulnerable to a zone loss.
        group: GroupId,
        /// The zone that would have the most replicas of the group.
        zone: String,
        /// The number of replicas that survive the worst zone loss before the change.
        before: usize,
        /// The number of replicas that survive the worst zone loss after the change.
        after: usize,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Initiator {
    /// An automatic step, which never moves slots to a less fault-tolerant group.
    Automatic,
    /// The shard map change was requested by an operator, and so may move slots to any group.
    Operator,
}

impl SafetyViolation {
    /// Returns advice on how to make the change safe without forcing it.
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::TooFull { .. } => "let another node join, raise the node's memory or delete keys",
            Self::UnmappedReplicas { .. } => {
                "try again when the last change has ended (`sunstar ctl health`), or remove the node's learners"
            }
            Self::UnknownSize(_) => "start its members",
            Self::NoMajority(_) => "start its members, or decommission those that are lost",
            Self::InMaintenance { .. } => {
                "end its maintenance with `sunstar ctl back`, or let another node join"
            }
            Self::FewerLiveReplicas { .. } => "start it, or let another node join",
            Self::WorseZoneSpread { .. } => {
                "give every zone a node that is up, is not away and has room"
            }
        }
    }
}

/// Checks that changing from the latest map of `master` to `after` is safe.
pub(super) fn check_safety(
    stats: &CapacityStats,
    master: &Master,
    after: &MapDraft,
    initiator: Initiator,
) -> Result<(), SafetyViolation> {
    let before = master.map();
    let is_silent = |group: &GroupInfo| {
        // Nodes without an admin port never report, and must not keep an operator from changing anything.
        let is_down = group.members.iter().all(|node| stats.down_nodes.contains(node));
        stats.sizes.unreported_groups.contains(&group.id)
            && (is_down || initiator == Initiator::Automatic)
            || stats.sizes.loading_groups.contains(&group.id)
    };
    let handovers = old_and_new_owners(before, &after.map);
    if let Some((old, _)) = handovers.iter().find(|it| has_new_members(it) && is_silent(it.0)) {
        return Err(SafetyViolation::UnknownSize(old.id));
    }
    if let Some(group) = quorumless_recipient(stats, before, &after.map) {
        return Err(SafetyViolation::NoMajority(group));
    }
    for group in meta_and_data_groups(&after.map) {
        let former = group_members(before, group.id);
        let is_new = |node: &&NodeId| group.members.contains(node) && !former.contains(node);
        if let Some(&node) = after.policy.away.iter().find(is_new) {
            return Err(SafetyViolation::InMaintenance { node, group: group.id });
        }
    }
    check_memory(stats, before, &after.map)?;
    if after.policy.replicas < master.policy().replicas {
        return Ok(());
    }
    let kept =
        meta_and_data_groups(&after.map).filter_map(|new| Some((before.group(new.id)?, new)));
    let mut pairs = kept.chain(handovers.into_iter().filter(|_| initiator == Initiator::Automatic));
    pairs.try_for_each(|(old, new)| check_fault_tolerance(stats, after, old, new))
}

/// Returns a group that would get slots although it has no majority.
pub(super) fn quorumless_recipient(
    stats: &CapacityStats,
    before: &ShardMap,
    after: &ShardMap,
) -> Option<GroupId> {
    let moved = before.owners().iter().zip(after.owners()).filter(|(old, new)| old != new);
    moved.map(|(_, &new)| new).find(|group| stats.quorumless_groups.contains(group))
}

/// Whether any node would receive slots that it does not hold yet.
pub(super) fn needs_slot_copying(before: &ShardMap, after: &ShardMap) -> bool {
    old_and_new_owners(before, after).iter().any(has_new_members)
}

/// Returns the meta group and the data groups, without the extra lanes of multi-leader groups.
pub(super) fn meta_and_data_groups(map: &ShardMap) -> impl Iterator<Item = &GroupInfo> {
    map.all_groups().filter(|group| group.id.lane() == 0)
}

/// Returns the members of `group`, or an empty slice if it is not in the map.
pub(super) fn group_members(map: &ShardMap, group: GroupId) -> &[NodeId] {
    map.group(group).map_or(&[], |info| &info.members)
}

/// Returns the distinct pairs of a slot's old and new owner, which may be the same group.
fn old_and_new_owners<'a>(
    before: &'a ShardMap,
    after: &'a ShardMap,
) -> Vec<(&'a GroupInfo, &'a GroupInfo)> {
    let mut owners: Vec<_> = before.owners().iter().zip(after.owners()).collect();
    owners.dedup();
    let pairs = owners.into_iter().collect::<BTreeSet<_>>().into_iter();
    pairs.filter_map(|(&old, &new)| Some((before.group(old)?, after.group(new)?))).collect()
}

fn has_new_members((old, new): &(&GroupInfo, &GroupInfo)) -> bool {
    new.members.iter().any(|node| !old.members.contains(node))
}

/// Checks each node's peak memory. A new replica is copied whole before it sheds slots or other replicas leave.
fn check_memory(
    stats: &CapacityStats,
    before: &ShardMap,
    after: &ShardMap,
) -> Result<(), SafetyViolation> {
    let [old, new] = [before, after].map(|map| stats.sizes.by_group(map));
    let mut held = VecMap::<NodeId, (u64, u64)>::new();
    for group in meta_and_data_groups(after) {
        let [was, is] = [&old, &new].map(|it| it.get(&group.id).copied().unwrap_or(0));
        let former = group_members(before, group.id);
        for &node in former {
            let (now, peak) = held.entry(node).or_default();
            *now += was;
            *peak += if group.members.contains(&node) { is } else { was };
        }
        for &node in group.members.iter().filter(|it| !former.contains(it)) {
            let bytes = was.max(is);
            held.entry(node).or_default().1 += bytes - stats.unmapped_bytes(node, group.id, bytes);
        }
    }
    let grows = |node: &NodeId| held.get(node).is_some_and(|(now, peak)| peak > now);
    let mut loading = stats.sizes.loading_groups.iter();
    if let Some(&group) = loading.find(|&&it| group_members(before, it).iter().any(grows)) {
        return Err(SafetyViolation::UnknownSize(group));
    }
    let is_overfull =
        |&(node, (now, peak)): &(NodeId, (u64, u64))| peak > now && !stats.fits(node, peak);
    held.into_iter().find(is_overfull).map_or(Ok(()), |(node, (_, peak))| {
        let (bytes, bytes_max) =
            (stats.node_memory_used(node, peak), stats.capacity(node).hard_limit_bytes);
        Err(SafetyViolation::TooFull { node, bytes, bytes_max })
    })
}

fn check_fault_tolerance(
    stats: &CapacityStats,
    draft: &MapDraft,
    old: &GroupInfo,
    new: &GroupInfo,
) -> Result<(), SafetyViolation> {
    let up = |group: &GroupInfo| -> Vec<NodeId> {
        group.members.iter().copied().filter(|node| !stats.down_nodes.contains(node)).collect()
    };
    let (group, [was_up, is_up]) = (new.id, [old, new].map(up));
    let down = new.members.iter().filter(|node| stats.down_nodes.contains(node));
    let newest = down.min_by_key(|node| old.members.contains(node));
    if let Some(&node) = newest.filter(|_| is_up.len() < was_up.len()) {
        let (before, after) = (was_up.len(), is_up.len());
        return Err(SafetyViolation::FewerLiveReplicas { group, node, before, after });
    }
    let worst_loss = |up: &[NodeId]| {
        let zone_counts = up.iter().map(|&node| (1 + draft.policy.in_zone(up, node, node), node));
        zone_counts
            .max()
            .map_or((0, None), |(lost, node)| (up.len() - lost, draft.policy.zones.get(&node)))
    };
    match [worst_loss(&was_up), worst_loss(&is_up)] {
        [(before, _), (after, Some(zone))] if after < before => {
            Err(SafetyViolation::WorseZoneSpread { group, zone: zone.clone(), before, after })
        }
        _ => Ok(()),
    }
}
