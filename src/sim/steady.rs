//! When a cluster has come to rest: every replica is as far as every other, and all is as the newest map has it.

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId, SlotSet};
use sunstar_placement::{GroupInfo, META, ShardMap};
use sunstar_reactor::ReplicaView;

use super::node::Standing;
use super::process::Process;
use super::world::World;

/// The entries by which a replica that keeps up may lag.
const LAG_MAX: u64 = 16;

impl World {
    /// What every replica looks like, one a line.
    pub fn describe(&self) -> String {
        use std::fmt::Write;

        let mut text = String::new();
        for wish in self.describe_wishes() {
            _ = writeln!(text, "{wish}");
        }
        for info in self.map().all_groups() {
            _ = writeln!(text, "in epoch {}: {info:?}", self.map().epoch);
        }
        for (id, node) in &self.nodes {
            let Some(process) = &node.process else {
                _ = writeln!(text, "{id} does not run: {:?}", node.standing);
                continue;
            };
            for status in process.cores().map(|core| core.reactor.status(false)) {
                for group in status.groups {
                    _ = writeln!(text, "{id} {group:?}");
                }
            }
            for led in process.cores().flat_map(|core| core.reactor.groups_led()) {
                _ = writeln!(text, "{id} {led:?}");
            }
            for view in process.cores().flat_map(|core| core.reactor.replicas()) {
                let ReplicaView { group, members_epoch, .. } = view;
                _ = writeln!(text, "{id} {group} has the members of epoch {members_epoch}");
            }
        }
        text
    }

    /// What a group serves.
    pub(super) fn serves(&self, group: GroupId) -> SlotSet {
        self.invariants.owners.served(group).cloned().unwrap_or_default()
    }

    /// Whether every node runs, and in each group all replicas know the same leader, doubt nothing, and
    /// have applied all there is; and the newest map is known to all and followed.
    pub fn is_steady(&self) -> bool {
        let members = self.nodes.values().filter(|node| node.standing == Standing::Member);
        let map = self.map();
        let mut groups: VecMap<GroupId, (Option<NodeId>, Index)> = VecMap::new();
        for node in members {
            let Some(process) = &node.process else { return false };
            for core in process.cores() {
                if core.reactor.map_epoch() != map.epoch {
                    return false;
                }
                for replica in core.reactor.replicas() {
                    let settled = replica.certain && replica.unapplied == 0;
                    let seen = (replica.leader, replica.applied_index);
                    let first = *groups.entry(replica.group).or_insert(seen);
                    if !follows(&replica, node.id, map)
                        || !settled
                        || replica.leader.is_none()
                        || first != seen
                    {
                        return false;
                    }
                }
            }
        }
        let owned = |info: &GroupInfo| self.serves(info.id) == map.owned(info.id);
        groups.keys().copied().eq(map.all_groups().map(|info| info.id))
            && map.groups.iter().all(owned)
            && self.ward.nobody_is_lost()
            && self.governor.is_content(map.epoch)
    }

    /// Whether every member of every group follows the newest map and keeps up. Unlike [`Self::is_steady`], this can
    /// hold under load.
    pub(super) fn is_in_place(&self) -> bool {
        self.governor.is_content(self.map().epoch) && self.out_of_place().is_none()
    }

    /// A member for which [`Self::is_in_place`] does not hold, with its replica if it runs one.
    pub(super) fn out_of_place(&self) -> Option<(GroupId, NodeId, Option<ReplicaView>)> {
        let map = self.map();
        let members = map.all_groups().flat_map(|it| it.members.iter().map(|&node| (it.id, node)));
        let mut replicas = members.map(|(group, node)| {
            let cores = self.nodes[&node].process.iter().flat_map(Process::cores);
            let home = ShardMap::home_core(group, self.nodes[&node].smp());
            let mut here = cores.skip(home.0.into()).take(1).flat_map(|it| it.reactor.replicas());
            (group, node, here.find(|it| it.group == group))
        });
        replicas.find(|&(group, node, replica)| {
            !replica.is_some_and(|it| {
                let newest = self.invariants.begun.get(&group).copied().unwrap_or_default();
                let keeps_up = it.applied_index.plus(LAG_MAX) >= newest;
                follows(&it, node, map) && it.certain && it.leader.is_some() && keeps_up
            })
        })
    }
}

/// Whether a replica's group is where the map has it: nothing of any epoch is left to do, and the map names who
/// votes.
fn follows(replica: &ReplicaView, node: NodeId, map: &ShardMap) -> bool {
    let Some(info) = map.group(replica.group) else { return false };
    if replica.votes != info.members.contains(&node) {
        return false;
    }
    let settled = replica.arriving + replica.leaving == 0 && replica.epoch == map.epoch;
    // Lanes have no slots; their members are their group's.
    info.id == META || info.id.lane() > 0 || settled && replica.members_epoch >= info.members_epoch
}
