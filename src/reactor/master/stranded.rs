//! The leader of group 0 finds the idle groups that have lost their majority, and has them replaced.
//!
//! ```text
//!  owns no slots, seems to lack a majority ──3 s──▶ stranded ──all other groups rest──▶ forgotten
//!                                                       └ if it holds up a node, or after `--replace-after`
//! ```
//!
//! Safety depends on the last condition alone. A group *rests* when it has finished all slot moves of the newest epoch.
//! It then serves all slots that the map gives it, and asks no other group about a frozen slot. So once all others
//! rest, a stranded group has at most outdated copies. If it only seemed to be lost, replacing it merely wastes a group
//! ID.
//!
//! Nothing here is durable: a new leader finds the same groups from the map and the nodes' liveness.
//!
//! A group that holds up a drain is replaced even if it is pinned or the plan is paused. Any other is replaced once a node
//! has come back with an empty disk, once no node is down, or after `--replace-after` unless all missing nodes are away.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_placement::{GroupInfo, META, Master, ShardMap};
use sunstar_wire::movement::Order;

use super::ShardMasterService;
use super::arranging::may_auto_propose;
use super::checks::{known_incarnations, lacks_majority, may_be_group_member};
use super::leader::MasterLeader;
use super::reconciler::SlotReconciler;
use crate::convert::map::encode_command;
use crate::core::CoreState;
use crate::host::Host;

/// How often idle groups are checked while one of them seems to lack a majority.
const IDLE_GROUP_CHECK_INTERVAL: Micros = Micros::from_millis(200);

/// How soon to retry replacing a group that lost its majority, if the shard master had unapplied log entries.
const GROUP_REPLACE_RETRY_DELAY: Micros = Micros::from_millis(20);

/// How long a group without slots must seem to lack a majority before it counts as lost (stranded). The first timeout
/// applies while a node is down, the second while all nodes are up.
const IDLE_GROUP_NO_QUORUM_TIMEOUT: Micros = Micros::from_secs(3);
const NO_QUORUM_TIMEOUT_IF_ALL_UP: Micros = Micros::from_secs(30);

/// The most groups replaced at once. Each takes its own shard map change, and one event-loop turn plans them all.
const GROUPS_REPLACED_AT_ONCE_MAX: usize = 16;

impl ShardMasterService {
    /// If a check is due, finds the idle groups that have lost their majority, and proposes their replacement.
    pub(crate) fn check_idle_groups(&mut self, host: &mut Host, now: Time) {
        let leader = &mut self.leader;
        if leader.idle_group_check_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let Some(i) = host.index_of(META) else { return };
        let (core, replica) = (&host.core, &host.replicas[i]);
        let Some(master) = replica.shard_master.master.as_deref() else { return };
        leader.find_quorumless_groups(core, now, master.map());
        leader.idle_group_check_at =
            (!leader.quorumless_since.is_empty()).then_some(now + IDLE_GROUP_CHECK_INTERVAL);
        let groups = leader.groups_to_replace(core, now, master);
        if groups.is_empty() {
            return;
        }
        if !may_auto_propose(host, i) {
            leader.idle_group_check_at = Some(now + GROUP_REPLACE_RETRY_DELAY);
            return;
        }
        let mut up = known_incarnations(master.map(), core);
        up.retain(|it| core.is_reachable(it.0));
        let commands = master.replacement_commands(&groups, &up);
        if !commands.is_empty() {
            tracing::info!(?groups, "new groups replace idle ones that have no majority");
        }
        for command in commands.iter().map(encode_command) {
            if host.propose_control(now, i, &Order::Govern { command: &command }).is_err() {
                break;
            }
        }
    }
}

impl MasterLeader {
    /// If a node is down or a group differs from `map`, schedules a check for slotless groups without a majority.
    pub(super) fn schedule_idle_group_check(
        &mut self,
        core: &CoreState,
        now: Time,
        map: &ShardMap,
    ) {
        if self.term.is_some()
            && self.idle_group_check_at.is_none()
            && (down_nodes(core, map).next().is_some() || !self.all_groups_match_map(map))
        {
            self.idle_group_check_at = Some(now + IDLE_GROUP_CHECK_INTERVAL);
        }
    }

    fn find_quorumless_groups(&mut self, core: &CoreState, now: Time, map: &ShardMap) {
        let owners = map.owning_groups();
        let last_return = map.nodes.iter().filter_map(|it| core.peers.up_since(it.id)).max();
        let mut suspects = VecMap::new();
        for info in map.groups.iter().filter(|it| owners.binary_search(&it.id).is_err()) {
            let since = self.quorumless_since.get(&info.id).copied().unwrap_or(now);
            let is_silent = self.group_progress.get(&info.id).is_none_or(|at| at.epoch < map.epoch);
            if lacks_majority(core, map, info) {
                suspects.insert(info.id, since);
            } else if is_silent && have_members_ever_changed(info) {
                // Restart the wait before declaring the group's majority lost whenever any node comes back up. That
                // node may be a member: the group's current members are unknown here until its leader announces them.
                suspects.insert(info.id, last_return.map_or(since, |at| at.max(since)));
            }
        }
        let is_any_down = down_nodes(core, map).next().is_some();
        let timeout =
            if is_any_down { IDLE_GROUP_NO_QUORUM_TIMEOUT } else { NO_QUORUM_TIMEOUT_IF_ALL_UP };
        let stranded = suspects.iter().filter(|it| *it.1 + timeout <= now);
        self.supervisor.quorumless_groups = stranded.map(|it| *it.0).collect();
        self.quorumless_since = suspects;
    }

    /// Returns the idle groups without a majority that should be replaced now.
    fn groups_to_replace(&self, core: &CoreState, now: Time, master: &Master) -> Vec<GroupId> {
        let (map, policy) = (master.map(), master.policy());
        let (stranded, others): (Vec<_>, Vec<_>) =
            map.groups.iter().partition(|it| self.supervisor.quorumless_groups.contains(&it.id));
        let is_settled = |it: &&GroupInfo| {
            self.group_progress.get(&it.id).is_some_and(|at| at.has_finished_epoch(map.epoch))
        };
        // Replace no group while slots are being reassigned after a quorum loss: an unreachable group may have a copy
        // of a slot that a recovered group has lost.
        let is_reconciling = self.reconciler.as_ref().is_some_and(SlotReconciler::is_waiting);
        if is_reconciling || !others.iter().all(is_settled) {
            return Vec::new();
        }
        let holds_up_drain = |group: GroupId| {
            let mut lanes = map.lanes_of(group).filter_map(|lane| map.group(lane));
            let (directory, progress) = (&core.group_directory, &self.group_progress);
            lanes.any(|info| {
                map.draining.iter().any(|&it| may_be_group_member(directory, progress, info, it))
            })
        };
        // Waiting for a lost quorum to return is pointless if no node is down, or if a node is back with a new disk and
        // cannot be admitted until the group is replaced.
        let is_waiting_vain = self.supervisor.rejects_any_peer_data_dir(core.config.node)
            || down_nodes(core, map).next().is_none();
        let repairs = policy.replace_after_s > 0
            && down_nodes(core, map).any(|it| !policy.away.contains(&it));
        let delay = Micros::from_secs(policy.replace_after_s.into());
        let is_due = |group: &GroupId| {
            let is_overdue =
                is_waiting_vain || repairs && self.quorumless_since[group] + delay <= now;
            holds_up_drain(*group)
                || is_overdue && !policy.is_paused && !policy.pinned.contains(group)
        };
        stranded.iter().map(|it| it.id).filter(is_due).take(GROUPS_REPLACED_AT_ONCE_MAX).collect()
    }

    /// The groups that own no slots in `map`, and are known to serve none.
    pub(super) fn empty_groups(&self, map: &ShardMap) -> BTreeSet<GroupId> {
        let owners = map.owning_groups();
        let have_all = owners.iter().all(|group| {
            let progress = self.group_progress.get(group);
            progress.is_some_and(|at| at.epoch >= map.epoch && at.arriving == 0)
        });
        let has_given_all = |group: GroupId| {
            let last = map.handovers().rfind(|it| it.ranges.iter().any(|run| run.2 == group));
            let epoch = last.or_else(|| map.handovers().next()).map_or(0, |it| it.epoch);
            self.group_progress.get(&group).is_some_and(|at| at.has_finished_epoch(epoch))
        };
        let idle = map.groups.iter().map(|it| it.id).filter(|it| owners.binary_search(it).is_err());
        idle.filter(|&group| have_all || has_given_all(group)).collect()
    }

    /// Returns the groups that lack a majority and are known to serve no slots, so that nothing needs to wait for them.
    pub(super) fn lost_empty_groups(&self, map: &ShardMap) -> BTreeSet<GroupId> {
        let stranded = &self.supervisor.quorumless_groups;
        if stranded.is_empty() { BTreeSet::new() } else { stranded & &self.empty_groups(map) }
    }
}

/// Returns the data groups that lack a reachable majority now, whether they own slots or not.
pub(super) fn groups_without_majority(core: &CoreState, map: &ShardMap) -> BTreeSet<GroupId> {
    map.groups.iter().filter(|it| lacks_majority(core, map, it)).map(|it| it.id).collect()
}

fn have_members_ever_changed(info: &GroupInfo) -> bool {
    info.members_epoch > info.born || info.members != info.founders
}

pub(super) fn down_nodes(core: &CoreState, map: &ShardMap) -> impl Iterator<Item = NodeId> {
    map.nodes.iter().map(|node| node.id).filter(|&node| !core.is_reachable(node))
}
