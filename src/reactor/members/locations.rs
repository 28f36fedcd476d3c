//! Keeps every core's `directory` current: announces the members and leaders of local groups, and queries the rest.

use sunstar_base::backoff::Backoff;
use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_placement::META;
use sunstar_raft::RoleKind;

use super::MembershipChecks;
use crate::core::CoreState;
use crate::effects::CoreMessage;
use crate::host::Host;
use crate::messages::location::GroupLocation;
use crate::movement::SlotMover;
use crate::replica::Replica;
use crate::state::ReplicaIndex;

/// The longest pause between two inquiries for a leader, in election timeouts.
const LEADER_QUERY_GAP_FACTOR_MAX: u64 = 8;

impl MembershipChecks {
    /// Announces the members and the leader of a replica's group, if they have changed.
    pub(crate) fn announce_location(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        i: ReplicaIndex,
    ) {
        let replica = &mut host.replicas[i];
        if replica.is_last_announcement_current() {
            return;
        }
        let Some(leader) = replica.raft.leader() else { return };
        let (index, configuration) = replica.raft.committed_configuration();
        let committed = replica.raft.commit_place();
        // The members are announced again whenever this tuple changes. It includes the last committed entry's term, so
        // that a new leader's first commit overrides announcements made from older logs.
        let announcement = (index, replica.raft.term(), committed.0);
        let is_announced = replica.membership.last_announced == announcement;
        if is_announced || configuration.voters.is_empty() || !replica.is_hosted() {
            return;
        }
        replica.membership.last_announced = announcement;
        host.core.peers.mark_monitored_set_stale();
        let (configuration, group) = (configuration.clone(), replica.group);
        let location = GroupLocation { committed, configuration, term: announcement.1, leader };
        self.record_members_and_leader(host, movement, group, &location);
        if leader == host.core.config.node || host.core.peers.relays_announcements() {
            announce_to_nodes(&mut host.core, group, &location);
        }
        announce_to_cores(&mut host.core, group, &location);
    }

    /// Handles another node's announcement of a group's members and leader, and replies if this core has a newer view.
    pub(crate) fn handle_location(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        from: NodeId,
        group: GroupId,
        location: &GroupLocation,
    ) {
        if self.record_members_and_leader(host, movement, group, location) {
            announce_to_cores(&mut host.core, group, location);
            if host.core.peers.relays_announcements() {
                announce_to_nodes(&mut host.core, group, location);
            }
            if let Some(i) = host.index_of(group) {
                host.schedule_replica(i);
            }
        }
        let newer = |known: &&GroupLocation| {
            known.committed > location.committed || known.term > location.term
        };
        if let Some(known) = host.core.group_directory.find(group).filter(newer).cloned() {
            announce_to_node(&mut host.core, from, group, &known);
        }
    }

    /// Records a group's members and leader in the directory. Returns whether anything is new.
    pub(crate) fn record_members_and_leader(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        group: GroupId,
        location: &GroupLocation,
    ) -> bool {
        let changed = host.core.group_directory.merge_announcement(group, location);
        if changed && host.core.map.is_multi_leader(group) {
            // Recheck membership, because the group's lanes (its additional Raft logs) must have the same members.
            self.schedule_map_check(Time(0));
        }
        if changed && group == META {
            // Resend slot migration progress, because the shard master may have a new leader that has not received it.
            movement.resend_migration_progress(host);
            host.core.peers.mark_monitored_set_stale();
        }
        changed
    }
}

/// Announces the groups that this node leads to a node that came up. A hub (a host of group 0) announces all groups.
pub(crate) fn announce_all_locations(host: &mut Host, node: NodeId) {
    if host.core.peers.relays_announcements() {
        return announce_known_leaders(&mut host.core, node);
    }
    for replica in &host.replicas {
        let (group, location) = (replica.group, host.core.group_directory.find(replica.group));
        if replica.is_leader()
            && let Some(location) = location.filter(|it| it.term == replica.raft.term()).cloned()
        {
            announce_to_node(&mut host.core, node, group, &location);
        }
    }
}

/// Asks all nodes for the members and leader of a group whose local replica finds no leader. Raft alone may never tell
/// it: it and the voters that it knows may all have been removed, or it lost data and so never campaigns.
pub(crate) fn locate_group_if_leaderless(host: &mut Host, now: Time, i: ReplicaIndex) {
    let (replica, timeout) = (&mut host.replicas[i], host.core.config.election_timeout);
    let is_in_doubt = replica.raft.leader().is_none() && replica.raft.doubt().is_some();
    let is_leaderless = is_in_doubt || replica.raft.role() == RoleKind::PreCandidate;
    if !is_leaderless || !replica.is_hosted() {
        replica.membership.leaderless_since.take_if(|_| replica.raft.leader().is_some());
        return;
    }
    let leaderless_for = now.since(*replica.membership.leaderless_since.get_or_insert(now));
    let pauses =
        Backoff { first: timeout, longest: Micros(LEADER_QUERY_GAP_FACTOR_MAX * timeout.0) };
    if now < replica.membership.location_queried_at + pauses.after_failing(leaderless_for) {
        return;
    }
    replica.membership.location_queried_at = now;
    let group = replica.group;
    host.core.query_location(group);
}

fn announce_to_nodes(core: &mut CoreState, group: GroupId, location: &GroupLocation) {
    for node in core.peers.broadcast_targets() {
        announce_to_node(core, node, group, location);
    }
}

fn announce_known_leaders(core: &mut CoreState, node: NodeId) {
    let map = core.map.clone();
    for info in map.all_groups() {
        let known = core.group_directory.find_announced(info.id);
        if let Some(known) = known.filter(|_| core.config.is_home_of(info.id)).cloned() {
            announce_to_node(core, node, info.id, &known);
        }
    }
}

/// Sends a group's members and leader to `node`, unless `node` is a member and so already knows them.
fn announce_to_node(core: &mut CoreState, node: NodeId, group: GroupId, location: &GroupLocation) {
    if !location.configuration.is_member(node) {
        core.send_location(node, group, location);
    }
}

fn announce_to_cores(core: &mut CoreState, group: GroupId, location: &GroupLocation) {
    core.broadcast_to_cores(|| CoreMessage::GroupLocation { group, location: location.clone() });
}

/// Asks who leads the groups created after shard map epoch `epoch`. A leader announces itself only once, and this node
/// has ignored that announcement if its map did not list the group yet.
pub(crate) fn query_new_group_locations(host: &mut Host, epoch: u64) {
    let map = host.core.map.clone();
    for info in map.all_groups().filter(|info| info.born > epoch) {
        if host.core.config.is_home_of(info.id) && !host.replica_indices.contains_key(&info.id) {
            host.core.query_location(info.id);
        }
    }
}

impl Replica {
    /// Whether the replica's last announcement is still current: it was made after an entry of this
    /// term was committed, and the configuration is the same.
    fn is_last_announcement_current(&self) -> bool {
        let (raft, (configuration, term, committed)) = (&self.raft, self.membership.last_announced);
        (term, committed) == (raft.term(), raft.term())
            && configuration == raft.configuration_index()
            && raft.is_configuration_committed()
    }
}
