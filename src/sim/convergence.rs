//! Detects when a cluster has converged: all replicas have caught up, and follow the newest shard map.

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId, SlotSet};
use sunstar_placement::{GroupInfo, META, ShardMap};
use sunstar_reactor::ReplicaView;

use super::node::MemberState;
use super::process::SimulatedProcess;
use super::world::World;

/// The number of entries by which a replica may lag and still count as caught up.
const LAG_ENTRIES_MAX: u64 = 16;

impl World {
    /// Describes the state of every replica, one per line.
    pub fn describe_replicas(&self) -> String {
        use std::fmt::Write;

        let mut text = String::new();
        for task in self.describe_admin_tasks() {
            _ = writeln!(text, "{task}");
        }
        for info in self.shard_map().all_groups() {
            _ = writeln!(text, "in epoch {}: {info:?}", self.shard_map().epoch);
        }
        for (id, node) in &self.nodes {
            let Some(process) = &node.process else {
                _ = writeln!(text, "{id} does not run: {:?}", node.member_state);
                continue;
            };
            for group in process.cores().flat_map(|core| core.reactor.status(false).groups) {
                _ = writeln!(text, "{id} {group:?}");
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

    pub(super) fn served_slots(&self, group: GroupId) -> SlotSet {
        self.invariants.slot_owners.served_slots(group).cloned().unwrap_or_default()
    }

    /// Whether every node is running and follows the newest map, and each group's replicas agree on the leader, suspect
    /// no data loss and have applied all entries.
    pub fn has_converged(&self) -> bool {
        let members = self.nodes.values().filter(|node| node.member_state == MemberState::Member);
        let map = self.shard_map();
        let mut groups: VecMap<GroupId, (Option<NodeId>, Index)> = VecMap::new();
        for node in members {
            let Some(process) = &node.process else { return false };
            for core in process.cores() {
                let lacks_upgrade =
                    core.reactor.cluster_version() < Some(self.invariants.settled_version);
                if core.reactor.map_epoch() != map.epoch || lacks_upgrade {
                    return false;
                }
                for replica in core.reactor.replicas() {
                    let is_idle = replica.leader.is_some() && replica.unapplied_entries == 0;
                    let seen = (replica.leader, replica.applied_index);
                    let first = *groups.entry(replica.group).or_insert(seen);
                    let is_settled = is_idle && replica.is_intact && first == seen;
                    if !is_settled || !matches_map(&replica, node.id, map) {
                        return false;
                    }
                }
            }
        }
        let owned = |info: &GroupInfo| self.served_slots(info.id) == map.owned_slots(info.id);
        groups.keys().copied().eq(map.all_groups().map(|info| info.id))
            && map.groups.iter().all(owned)
            && self.disk_repairs.no_disk_is_lost()
            && self.map_admin.is_done(map.epoch)
    }

    /// Whether every member of every group follows the newest map and keeps up. Unlike [`Self::has_converged`], this can
    /// hold under load.
    pub(super) fn is_caught_up(&self) -> bool {
        self.map_admin.is_done(self.shard_map().epoch) && self.lagging_member().is_none()
    }

    /// Whether every replica follows the newest map and keeps up, and every group has its preferred leader.
    pub(super) fn has_settled(&self) -> bool {
        let preferred = |group| Some(self.shard_map().group(group)?.preferred_leader);
        self.is_caught_up()
            && self
                .reactors()
                .all(|core| core.replicas().all(|it| it.leader == preferred(it.group)))
    }

    /// Whether every replica merges all lanes that the map lists. A new group takes them up one by one.
    pub(super) fn merges_all_lanes(&self) -> bool {
        let replicas = self.reactors().flat_map(|core| core.status(false).groups);
        let mut with_state = replicas.filter(|it| it.group.lane() == 0);
        with_state.all(|it| it.lanes.len().max(1) >= self.shard_map().lanes_of(it.group).count())
    }

    /// Returns a member for which [`Self::is_caught_up`] does not hold, with its replica if it runs one.
    pub(super) fn lagging_member(&self) -> Option<(GroupId, NodeId, Option<ReplicaView>)> {
        let map = self.shard_map();
        let members = map.all_groups().flat_map(|it| it.members.iter().map(|&node| (it.id, node)));
        let mut replicas = members.map(|(group, node)| {
            let cores = self.nodes[&node].process.iter().flat_map(SimulatedProcess::cores);
            let home = ShardMap::core_of_group(group, self.nodes[&node].core_count());
            let mut here = cores.skip(home.0.into()).take(1).flat_map(|it| it.reactor.replicas());
            (group, node, here.find(|it| it.group == group))
        });
        replicas.find(|&(group, node, replica)| {
            !replica.is_some_and(|it| {
                let newest =
                    self.invariants.client_visible_index.get(&group).copied().unwrap_or_default();
                let keeps_up = it.applied_index.plus(LAG_ENTRIES_MAX) >= newest;
                matches_map(&it, node, map) && it.is_intact && it.leader.is_some() && keeps_up
            })
        })
    }
}

/// Whether a replica matches the map: no migration is pending, and it votes exactly if the map lists its node.
fn matches_map(replica: &ReplicaView, node: NodeId, map: &ShardMap) -> bool {
    let Some(info) = map.group(replica.group) else { return false };
    if replica.is_voter != info.members.contains(&node) {
        return false;
    }
    let settled = replica.arriving_slots + replica.leaving_slots == 0 && replica.epoch == map.epoch;
    // A multi-leader group's extra Raft logs (lanes) need no further check: they own no slots and share its members.
    info.id == META || info.id.lane() > 0 || settled && replica.members_epoch >= info.members_epoch
}
