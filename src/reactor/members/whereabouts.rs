//! Keeps the `directory` of every core current: announces where the groups here are, and asks for others.

use sunstar_base::backoff::Backoff;
use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_placement::{META, ShardMap};
use sunstar_raft::RoleKind;

use super::Reviews;
use crate::core::Core;
use crate::effects::CoreMessage;
use crate::host::Host;
use crate::messages::whereabouts::Whereabouts;
use crate::movement::Movement;
use crate::replica::Replica;

/// The longest pause between two inquiries for a leader, in election timeouts.
const INQUIRY_TIMEOUTS_MAX: u64 = 8;

impl Reviews {
    /// Announces the members and the leader of a replica's group, if they have changed.
    pub(crate) fn tell_whereabouts(&mut self, host: &mut Host, movement: &mut Movement, i: usize) {
        let replica = &mut host.replicas[i];
        if replica.has_told_all() {
            return;
        }
        let Some(leader) = replica.raft.leader() else { return };
        let (index, configuration) = replica.raft.committed_configuration();
        let committed = replica.raft.commit_place();
        // Announced again once an entry of the term is committed, which settles more of other logs.
        let announcement = (index, replica.raft.term(), committed.0);
        if replica.membership.told == announcement
            || configuration.voters.is_empty()
            || !replica.is_here()
        {
            return;
        }
        replica.membership.told = announcement;
        host.core.peers.review_strangers_soon();
        let (configuration, group) = (configuration.clone(), replica.group);
        let told = Whereabouts { committed, configuration, term: announcement.1, leader };
        self.learn(host, movement, group, &told);
        if leader == host.core.config.node || host.core.peers.is_hub() {
            tell_nodes(&mut host.core, group, &told);
        }
        tell_cores(&mut host.core, group, &told);
    }

    /// Takes another node's announcement of a group's members and leader, and answers it if this
    /// core knows better.
    pub(crate) fn whereabouts_told(
        &mut self,
        host: &mut Host,
        movement: &mut Movement,
        from: NodeId,
        group: GroupId,
        told: &Whereabouts,
    ) {
        if self.learn(host, movement, group, told) {
            tell_cores(&mut host.core, group, told);
            if host.core.peers.is_hub() {
                tell_nodes(&mut host.core, group, told);
            }
            if let Some(i) = host.position(group) {
                host.touch(i);
            }
        }
        let newer =
            |known: &&Whereabouts| known.committed > told.committed || known.term > told.term;
        if let Some(known) = host.core.directory.find(group).filter(newer).cloned() {
            tell_node(&mut host.core, from, group, &known);
        }
    }

    /// Records a group's members and leader in the directory. Returns whether anything is new.
    pub(crate) fn learn(
        &mut self,
        host: &mut Host,
        movement: &mut Movement,
        group: GroupId,
        told: &Whereabouts,
    ) -> bool {
        let news = host.core.directory.learn(group, told);
        if news && host.core.map.has_lanes(group) {
            // Lanes follow their group's members.
            self.look_at_members_at(Time(0));
        }
        if news && group == META {
            // Another leader of group 0 knows nothing of what was reported to the last one.
            movement.report_all(host);
            host.core.peers.review_strangers_soon();
        }
        news
    }
}

/// Announces the groups that this node leads to a node that came up. A hub announces all groups.
pub(crate) fn tell_all_whereabouts(host: &mut Host, node: NodeId) {
    if host.core.peers.is_hub() {
        return tell_directory(&mut host.core, node);
    }
    for i in 0..host.replicas.len() {
        let replica = &host.replicas[i];
        let (group, told) = (replica.group, host.core.directory.find(replica.group));
        if replica.is_leader()
            && let Some(told) = told.filter(|told| told.term == replica.raft.term()).cloned()
        {
            tell_node(&mut host.core, node, group, &told);
        }
    }
}

/// Asks all nodes about the group of a replica that finds no leader. The replica may have been
/// removed without hearing of it, and the voters that it would ask may have left too; or it is in
/// doubt and asks for no votes.
pub(crate) fn ask_whereabouts(host: &mut Host, now: Time, i: usize) {
    let (replica, timeout) = (&mut host.replicas[i], host.core.config.election_timeout);
    let doubts = replica.raft.leader().is_none() && replica.raft.doubt().is_some();
    let seeks = doubts || replica.raft.role() == RoleKind::PreCandidate;
    if !seeks || !replica.is_here() {
        replica.membership.seeks_since.take_if(|_| replica.raft.leader().is_some());
        return;
    }
    let sought = now.since(*replica.membership.seeks_since.get_or_insert(now));
    let pauses = Backoff { first: timeout, longest: Micros(INQUIRY_TIMEOUTS_MAX * timeout.0) };
    if now < replica.membership.asked_at + pauses.after_failing(sought) {
        return;
    }
    replica.membership.asked_at = now;
    let group = replica.group;
    host.core.inquire(group);
}

fn tell_nodes(core: &mut Core, group: GroupId, told: &Whereabouts) {
    for node in core.peers.audience() {
        tell_node(core, node, group, told);
    }
}

fn tell_directory(core: &mut Core, node: NodeId) {
    let (map, here, smp) = (core.map.clone(), core.config.core, core.config.smp);
    for info in map.all_groups().filter(|info| ShardMap::home_core(info.id, smp) == here) {
        if let Some(known) = core.directory.find(info.id).filter(|it| it.is_led()).cloned() {
            tell_node(core, node, info.id, &known);
        }
    }
}

/// Sends an announcement to `node`, unless it is a member and so knows by itself.
fn tell_node(core: &mut Core, node: NodeId, group: GroupId, told: &Whereabouts) {
    if !told.configuration.is_member(node) {
        core.send_whereabouts(node, group, told);
    }
}

fn tell_cores(core: &mut Core, group: GroupId, told: &Whereabouts) {
    core.tell_other_cores(|| CoreMessage::Whereabouts { group, told: told.clone() });
}

/// Asks about the groups founded after `epoch`. A leader announces its group once, and nodes that
/// do not know the group yet ignore that.
pub(crate) fn ask_for_groups_born_after(host: &mut Host, epoch: u64) {
    let (map, config) = (host.core.map.clone(), &host.core.config);
    let (core, smp) = (config.core, config.smp);
    let ours = map.all_groups().filter(|info| {
        info.born > epoch
            && ShardMap::home_core(info.id, smp) == core
            && !host.positions.contains_key(&info.id)
    });
    for info in ours.collect::<Vec<_>>() {
        host.core.inquire(info.id);
    }
}

impl Replica {
    /// Whether the replica's last announcement is still current: it was made after an entry of this
    /// term was committed, and the configuration is the same.
    fn has_told_all(&self) -> bool {
        let (raft, (configuration, term, committed)) = (&self.raft, self.membership.told);
        (term, committed) == (raft.term(), raft.term())
            && configuration == raft.configuration_index()
            && raft.is_configuration_committed()
    }
}
