//! Keeps the `directory` of every core current: announces where the groups here are, and asks for others.

use sunstar_base::{CoreId, GroupId, NodeId, Time};
use sunstar_placement::{META, ShardMap};
use sunstar_raft::RoleKind;
use sunstar_wire::peer::PeerBody;

use super::directory::Whereabouts;
use crate::Reactor;
use crate::effects::{CoreMessage, CoreSend};
use crate::replica::Replica;

impl Reactor {
    /// Tells whom it concerns where the group of a replica is, if that has changed.
    pub(crate) fn tell_whereabouts(&mut self, i: usize) {
        let replica = &mut self.replicas[i];
        if replica.has_told_all() {
            return;
        }
        let Some(leader) = replica.raft.leader() else { return };
        let (index, configuration) = replica.raft.committed_configuration();
        let committed = replica.raft.commit_place();
        // Told again once something of the term is committed: that settles more.
        let story = (index, replica.raft.term(), committed.0);
        if replica.membership.told == story || configuration.voters.is_empty() || !replica.is_here()
        {
            return;
        }
        replica.membership.told = story;
        self.core.peers.review_strangers_soon();
        let (configuration, group) = (configuration.clone(), replica.group);
        let told = Whereabouts { committed, configuration, term: story.1, leader };
        self.learn(group, &told);
        if leader == self.core.config.node || self.core.peers.is_hub() {
            self.tell_nodes(group, &told);
        }
        self.tell_cores(group, &told);
    }

    /// Tells a node that came up where the groups are that this one leads. A hub tells it of all groups.
    pub(crate) fn tell_all_whereabouts(&mut self, node: NodeId) {
        if self.core.peers.is_hub() {
            return self.tell_directory(node);
        }
        for i in 0..self.replicas.len() {
            let replica = &self.replicas[i];
            let (group, told) = (replica.group, self.core.directory.find(replica.group));
            if replica.is_leader()
                && let Some(told) = told.filter(|told| told.term == replica.raft.term()).cloned()
            {
                self.tell_node(node, group, &told);
            }
        }
    }

    /// A replica that finds no leader may have left its group without hearing of it, and those it
    /// would ask for their votes may have left too; or it is in doubt and asks for none. It says to all
    /// what it knows: whoever knows more answers.
    pub(crate) fn ask_whereabouts(&mut self, now: Time, i: usize) {
        let (replica, timeout) = (&mut self.replicas[i], self.core.config.election_timeout);
        let doubts = replica.raft.leader().is_none() && replica.raft.doubt().is_some();
        let seeks = doubts || replica.raft.role() == RoleKind::PreCandidate;
        if !seeks || !replica.is_here() || now < replica.membership.asked_at + timeout {
            return;
        }
        replica.membership.asked_at = now;
        let group = replica.group;
        self.inquire(group);
    }

    /// Asks all nodes but strangers where a group is, by telling them what is known here.
    pub(crate) fn inquire(&mut self, group: GroupId) {
        let Some(known) = self.core.directory.find(group).cloned() else { return };
        for node in self.core.peers.audience() {
            self.send_whereabouts(node, group, &known);
        }
    }

    /// Another node tells where a group is, as far as it knows.
    pub(crate) fn whereabouts_told(&mut self, from: NodeId, group: GroupId, told: &Whereabouts) {
        if self.learn(group, told) {
            self.tell_cores(group, told);
            if self.core.peers.is_hub() {
                self.tell_nodes(group, told);
            }
            if let Some(i) = self.position(group) {
                self.touch(i);
            }
        }
        let newer =
            |known: &&Whereabouts| known.committed > told.committed || known.term > told.term;
        if let Some(known) = self.core.directory.find(group).filter(newer).cloned() {
            self.tell_node(from, group, &known);
        }
    }

    /// Takes in where a group is. Returns whether anything of it is new.
    pub(crate) fn learn(&mut self, group: GroupId, told: &Whereabouts) -> bool {
        let news = self.core.directory.learn(group, told);
        if news && self.core.map.has_lanes(group) {
            // They go where their group goes.
            self.look_at_members_at(Time(0));
        }
        if news && group == META {
            // Another leader of group 0 knows nothing of what was reported to the last one.
            self.report_movements();
            self.core.peers.review_strangers_soon();
        }
        news
    }

    fn tell_nodes(&mut self, group: GroupId, told: &Whereabouts) {
        for node in self.core.peers.audience() {
            self.tell_node(node, group, told);
        }
    }

    fn tell_directory(&mut self, node: NodeId) {
        let (map, core, smp) = (self.core.map.clone(), self.core.config.core, self.core.config.smp);
        for info in map.all_groups().filter(|info| ShardMap::home_core(info.id, smp) == core) {
            if let Some(known) = self.core.directory.find(info.id).filter(|it| it.is_led()).cloned()
            {
                self.tell_node(node, info.id, &known);
            }
        }
    }

    /// Members know by themselves.
    fn tell_node(&mut self, node: NodeId, group: GroupId, told: &Whereabouts) {
        if !told.configuration.is_member(node) {
            self.send_whereabouts(node, group, told);
        }
    }

    fn send_whereabouts(&mut self, node: NodeId, group: GroupId, told: &Whereabouts) {
        let configuration = &told.configuration.encode();
        let (committed, leader) = (told.committed, told.leader);
        let body = PeerBody::Whereabouts { committed, leader, configuration };
        self.core.peers.send_body(node, group, told.term, &body);
    }

    fn tell_cores(&mut self, group: GroupId, told: &Whereabouts) {
        let config = &self.core.config;
        for to in (0..config.smp).map(CoreId).filter(|&core| core != config.core) {
            let message = CoreMessage::Whereabouts { group, told: told.clone() };
            self.forwards.push(CoreSend { to, message });
        }
    }

    /// Who leads a group tells all nodes once, and those that do not know the group yet pass over it.
    pub(crate) fn ask_for_groups_born_after(&mut self, epoch: u64) {
        let (map, config) = (self.core.map.clone(), &self.core.config);
        let (core, smp) = (config.core, config.smp);
        let ours = map.all_groups().filter(|info| {
            info.born > epoch
                && ShardMap::home_core(info.id, smp) == core
                && !self.positions.contains_key(&info.id)
        });
        for info in ours.collect::<Vec<_>>() {
            self.inquire(info.id);
        }
    }
}

impl Replica {
    /// Whether nothing can have changed of what was told last of where the group is: something of this term was
    /// committed by then.
    fn has_told_all(&self) -> bool {
        let (raft, (configuration, term, committed)) = (&self.raft, self.membership.told);
        (term, committed) == (raft.term(), raft.term())
            && configuration == raft.configuration_index()
            && raft.is_configuration_committed()
    }
}
