//! The one check that every change of the map passes, whoever asks for it: room, marks, and what each group survives.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, NodeId};

use super::room::{FULL_PERCENT, Facts};
use super::words::mebibytes;
use crate::draft::Draft;
use crate::{GroupInfo, Master, ShardMap};

/// Why a change would make the cluster worse.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    /// A node would be too full.
    #[error(
        "{node} would hold {} of its {}, and no change fills a node beyond {FULL_PERCENT}%",
        mebibytes(*bytes),
        mebibytes(*bytes_max)
    )]
    NoRoom {
        /// The node.
        node: NodeId,
        /// What it would hold.
        bytes: u64,
        /// Its `--memory`, or a lower `maxmemory` plus what the policy may evict.
        bytes_max: u64,
    },
    /// The change fits only without the replicas that nodes hold beside the map.
    #[error(
        "{node} still holds {} of replicas that the map does not give it, and the change fits only without those",
        mebibytes(*bytes)
    )]
    Leftovers {
        /// The node that holds most of them.
        node: NodeId,
        /// Their size on that node.
        bytes: u64,
    },
    /// Nodes would get slots that may be of any size, or get more beside such slots.
    #[error("the size of {0} is unknown: none of its members has loaded and reported it")]
    UnknownSize(GroupId),
    /// An idle group would get slots that it cannot serve.
    #[error("{0} would get slots, and has no majority")]
    Stranded(GroupId),
    /// A node under maintenance would get a replica.
    #[error("{node} would get a replica of {group}, and is marked as away")]
    Away {
        /// The node.
        node: NodeId,
        /// The group.
        group: GroupId,
    },
    /// Fewer replicas would be up.
    #[error("{group} would have {after} replicas that are up instead of {before}: {node} is down")]
    Down {
        /// The group.
        group: GroupId,
        /// A member that it would have, and that is down.
        node: NodeId,
        /// Its replicas that are up.
        before: usize,
        /// Those that would be.
        after: usize,
    },
    /// The loss of one zone would take more replicas.
    #[error(
        "the loss of zone {zone} would leave {group} with {after} of its replicas instead of {before}"
    )]
    Zone {
        /// The group.
        group: GroupId,
        /// The zone that would have most of them.
        zone: String,
        /// The replicas that the worst loss of a zone leaves now.
        before: usize,
        /// Those that it would leave.
        after: usize,
    },
}

/// Who wants a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Author {
    /// It never gives slots to a group that survives less than their owner.
    Cluster,
    /// It may give slots to any group.
    Operator,
}

impl Objection {
    /// What an operator can do about it, short of forcing the change.
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::NoRoom { .. } => "let another node join, raise the node's memory or delete keys",
            Self::Leftovers { .. } => {
                "try again when the last change has ended (`sunstar ctl health`), or remove the node's learners"
            }
            Self::UnknownSize(_) => "start its members",
            Self::Stranded(_) => "start its members, or decommission those that are lost",
            Self::Away { .. } => {
                "end its maintenance with `sunstar ctl back`, or let another node join"
            }
            Self::Down { .. } => "start it, or let another node join",
            Self::Zone { .. } => "give every zone a node that is up, is not away and has room",
        }
    }
}

/// Whether `after` may follow the latest epoch of `master`.
pub(super) fn check(
    facts: &Facts,
    master: &Master,
    after: &Draft,
    author: Author,
) -> Result<(), Objection> {
    let before = master.latest();
    let is_silent = |group: &GroupInfo| {
        // Nodes without an admin port never report, and must not keep an operator from changing anything.
        let is_down = group.members.iter().all(|node| facts.down.contains(node));
        facts.weights.unknown.contains(&group.id) && (is_down || author == Author::Cluster)
            || facts.weights.loading.contains(&group.id)
    };
    let handovers = handovers(before, &after.map);
    if let Some((old, _)) = handovers.iter().find(|it| reaches_others(it) && is_silent(it.0)) {
        return Err(Objection::UnknownSize(old.id));
    }
    if let Some((_, new)) = handovers.iter().find(|it| facts.stranded.contains(&it.1.id)) {
        return Err(Objection::Stranded(new.id));
    }
    for group in groups(&after.map) {
        let former = members(before, group.id);
        let is_new = |node: &&NodeId| group.members.contains(node) && !former.contains(node);
        if let Some(&node) = after.policy.away.iter().find(is_new) {
            return Err(Objection::Away { node, group: group.id });
        }
    }
    check_room(facts, before, &after.map)?;
    if after.policy.replicas < master.policy().replicas {
        return Ok(());
    }
    let kept = groups(&after.map).filter_map(|new| Some((before.group(new.id)?, new)));
    let mut pairs = kept.chain(handovers.into_iter().filter(|_| author == Author::Cluster));
    pairs.try_for_each(|(old, new)| check_survival(facts, after, old, new))
}

/// Whether some node is to get slots that it does not have.
pub(super) fn gives_slots(before: &ShardMap, after: &ShardMap) -> bool {
    handovers(before, after).iter().any(reaches_others)
}

/// Group 0 and those that may own slots.
pub(super) fn groups(map: &ShardMap) -> impl Iterator<Item = &GroupInfo> {
    map.all_groups().filter(|group| group.id.lane() == 0)
}

/// None, if the group is not listed.
pub(super) fn members(map: &ShardMap, group: GroupId) -> &[NodeId] {
    map.group(group).map_or(&[], |info| &info.members)
}

/// Each owner of slots with each that owns some of them afterwards, which may be the same group.
fn handovers<'a>(before: &'a ShardMap, after: &'a ShardMap) -> Vec<(&'a GroupInfo, &'a GroupInfo)> {
    let mut owners: Vec<_> = before.owners().iter().zip(after.owners()).collect();
    owners.dedup();
    let pairs = owners.into_iter().collect::<BTreeSet<_>>().into_iter();
    pairs.filter_map(|(&old, &new)| Some((before.group(old)?, after.group(new)?))).collect()
}

fn reaches_others((old, new): &(&GroupInfo, &GroupInfo)) -> bool {
    new.members.iter().any(|node| !old.members.contains(node))
}

/// A replica arrives whole before slots leave it, and before the node's other replicas go. So all that counts at once.
fn check_room(facts: &Facts, before: &ShardMap, after: &ShardMap) -> Result<(), Objection> {
    let [old, new] = [before, after].map(|map| facts.weights.by_group(map));
    let mut held = BTreeMap::<NodeId, (u64, u64)>::new();
    for group in groups(after) {
        let [was, is] = [&old, &new].map(|it| it.get(&group.id).copied().unwrap_or(0));
        let former = members(before, group.id);
        for &node in former {
            let (now, peak) = held.entry(node).or_default();
            *now += was;
            *peak += if group.members.contains(&node) { is } else { was };
        }
        for &node in group.members.iter().filter(|it| !former.contains(it)) {
            let bytes = was.max(is);
            held.entry(node).or_default().1 += bytes - facts.has_already(node, group.id, bytes);
        }
    }
    let grows = |node: &NodeId| held.get(node).is_some_and(|(now, peak)| peak > now);
    let mut loading = facts.weights.loading.iter();
    if let Some(&group) = loading.find(|&&it| members(before, it).iter().any(grows)) {
        return Err(Objection::UnknownSize(group));
    }
    let is_overfull =
        |&(node, (now, peak)): &(NodeId, (u64, u64))| peak > now && !facts.fits(node, peak);
    held.into_iter().find(is_overfull).map_or(Ok(()), |(node, (_, peak))| {
        let (bytes, bytes_max) = (facts.taken(node, peak), facts.capacity(node).bytes_max);
        Err(Objection::NoRoom { node, bytes, bytes_max })
    })
}

fn check_survival(
    facts: &Facts,
    draft: &Draft,
    old: &GroupInfo,
    new: &GroupInfo,
) -> Result<(), Objection> {
    let up = |group: &GroupInfo| -> Vec<NodeId> {
        group.members.iter().copied().filter(|node| !facts.down.contains(node)).collect()
    };
    let (group, [was_up, is_up]) = (new.id, [old, new].map(up));
    let down = new.members.iter().filter(|node| facts.down.contains(node));
    let newest = down.min_by_key(|node| old.members.contains(node));
    if let Some(&node) = newest.filter(|_| is_up.len() < was_up.len()) {
        return Err(Objection::Down { group, node, before: was_up.len(), after: is_up.len() });
    }
    let worst_loss = |up: &[NodeId]| {
        let crowds = up.iter().map(|&node| (1 + draft.policy.crowd(up, node, node), node));
        crowds
            .max()
            .map_or((0, None), |(lost, node)| (up.len() - lost, draft.policy.zones.get(&node)))
    };
    match [worst_loss(&was_up), worst_loss(&is_up)] {
        [(before, _), (after, Some(zone))] if after < before => {
            Err(Objection::Zone { group, zone: zone.clone(), before, after })
        }
        _ => Ok(()),
    }
}
