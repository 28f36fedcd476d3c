//! Disks that are lost or unmounted in a cluster that looks after itself.
//!
//! ```text
//!   sound ──▶ blank disk ──the shard master's chores──▶ groups put the old one out ──▶ let in ──▶ votes
//!                 ╰────────── at any step: another blank disk, or the old volume again ──────────╯
//! ```
//!
//! Members change all the time here, so the atlas cannot tell by the map who may be harmed. Instead one node is ill at a
//! time, and falls ill only while every group has its voters.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{ClusterVersion, GroupId, Incarnation, Micros, NodeId, Time};
use sunstar_placement::GroupInfo;
use sunstar_reactor::{GroupMembers, GroupOperation};

use super::faults::Fault;
use super::node::Unmounted;
use super::peers::stored;
use super::process::Process;
use super::swarm::HARMS;
use super::world::World;

/// How often a disk is aimed at, on average. Most of the time none may be harmed.
const EVERY: Micros = Micros::from_millis(700);

/// The odds that a node which is ill loses its next disk too.
const AGAIN_ONE_IN: u32 = 4;

/// The odds that a volume returns in a given second: while some group has put it out and it is still accepted, and otherwise.
const RETURNS_ONE_IN: (u32, u32) = (2, 8);

/// What administrators do to members. They may leave a group too few voters to bear the loss of a disk.
const BY_HAND: [Fault; 4] = [Fault::Reconfigure, Fault::Join, Fault::AddNode, Fault::Drain];

/// The volume that is not mounted, if any.
#[derive(Debug, Default)]
pub(super) struct Volumes {
    away: Option<(NodeId, Incarnation, Unmounted)>,
}

impl World {
    /// Before the storm: disks are lost and unmounted, unless members are changed by hand, and nobody replaces them.
    pub(super) fn leave_disks_to_the_cluster(&mut self, without: &BTreeSet<String>) {
        self.ward.volumes = Some(Volumes::default());
        for &fault in HARMS {
            self.swarm.spare(fault);
        }
        if BY_HAND.iter().all(|&it| !self.swarm.has(it) || without.contains(it.name())) {
            self.swarm.demand(Fault::DiskLost, EVERY);
        }
    }

    /// A node gets a blank disk, if the cluster can bear that. The first that it loses may return.
    pub(super) fn take_volume(&mut self, id: NodeId) {
        let is_ill = self.ward.atlas.illness(id).is_some();
        let may =
            if is_ill { self.ward.random.u32(..AGAIN_ONE_IN) == 0 } else { self.bears_loss() };
        let Some(incarnation) = self.incarnation_of(id).filter(|_| may) else { return };
        self.lose_power(id);
        self.tally.count(Fault::DiskLost);
        self.out.trace.say(self.out.now, || format!("{id} loses its disk {incarnation}"));
        if !is_ill && self.ward.random.u32(..4) > 0 {
            let away = Some((id, incarnation, self.node_mut(id).unmount()));
            self.ward.volumes = Some(Volumes { away });
        }
        self.lose_disk(id);
    }

    /// Each second: the volume that is away may return. Returns at which step it did.
    pub(super) fn maybe_remount(&mut self) -> Option<&'static str> {
        let (id, incarnation, volume) = self.ward.volumes.as_mut()?.away.take()?;
        if !self.swarm.storms {
            return None;
        }
        let names_another =
            |it: &GroupMembers| it.incarnations.get(&id).is_some_and(|&it| it != incarnation);
        let is_out = self.groups_led().values().any(names_another);
        let is_accepted = self.is_accepted(id, incarnation);
        let odds = if is_out && is_accepted { RETURNS_ONE_IN.0 } else { RETURNS_ONE_IN.1 };
        if self.ward.random.u32(..odds) > 0 {
            self.ward.volumes = Some(Volumes { away: Some((id, incarnation, volume)) });
            return None;
        }
        self.lose_power(id);
        self.out.trace.say(self.out.now, || format!("{id} has its disk {incarnation} again"));
        self.node_mut(id).remount(volume);
        self.ward.replacements.forget();
        Some(match (is_accepted, is_out) {
            (true, false) => "volume returned in time",
            (true, true) => "volume returned after a group put it out",
            (false, _) => "volume returned after another was let in",
        })
    }

    /// One round of the shard master's chore at the node `by`, as in `io::admin::replacement`. The groups' answers count in
    /// the next round, so they may be out of date. Returns whether `node` was let in.
    pub(super) fn readmit(&mut self, by: NodeId, node: NodeId) -> bool {
        let host = &self.nodes[&by];
        let Some(process) = &host.process else { return false };
        let Some(incarnation) = refused_disk(process, host.time(&self.out), node) else {
            return false;
        };
        let peering = process.peering();
        if peering.nodes().get(&node).is_none_or(|peer| peer.up) {
            return false;
        }
        let groups: Vec<GroupId> = peering.map().all_groups().map(|info| info.id).collect();
        if groups.iter().all(|&group| self.ward.replacements.names(group, node, incarnation)) {
            let Self { nodes, out, .. } = self;
            return nodes.get_mut(&by).is_some_and(|by| by.let_in(out, node, incarnation));
        }
        for group in groups {
            self.ask(group, GroupOperation::Replace { node, incarnation });
            self.ask(group, GroupOperation::Members {});
        }
        false
    }

    /// Whether a node has the disk that it will keep, all accept that, and every group has its voters again.
    pub(super) fn has_recovered(&self, id: NodeId) -> bool {
        self.ward.volumes.as_ref().is_some_and(|it| it.away.is_none())
            && self.incarnation_of(id).is_some_and(|it| self.is_accepted(id, it))
            && self.group_with_other_voters().is_none()
    }

    /// A group whose leader does not say that it has, for good, the voters that the map names and the disks that they have.
    pub(super) fn group_with_other_voters(&self) -> Option<GroupId> {
        let led = self.groups_led();
        let is_as_placed = |info: &GroupInfo| {
            let Some(members) = led.get(&info.id) else { return false };
            let counts = |&node: &NodeId| match members.incarnations.get(&node) {
                Some(&named) => self.is_accepted(node, named),
                None => self.nodes.values().all(|it| stored(&it.disk).is_first(node)),
            };
            let changes = !members.outgoing.is_empty() || !members.voters_next.is_empty();
            members.committed
                && !changes
                && members.voters == info.members
                && members.voters.iter().all(counts)
        };
        self.out.map.all_groups().find(|info| !is_as_placed(info)).map(|info| info.id)
    }

    /// Whether the cluster could make up for the loss of any one disk, by itself.
    fn bears_loss(&self) -> bool {
        let processes = self.nodes.values().filter_map(|node| node.process.as_ref());
        let mut versions =
            processes.flat_map(Process::cores).map(|core| core.reactor.cluster_version());
        // A node that has not met another would take its blank disk for the first.
        let knows_all = |id: &NodeId| {
            let known = stored(&self.nodes[id].disk);
            self.members().into_iter().all(|other| other == *id || known.known(other).is_some())
        };
        self.ward.nobody_is_lost()
            && versions.all(|version| version == ClusterVersion::NEWEST)
            && self.group_with_other_voters().is_none()
            && self.members().iter().all(knows_all)
            && self
                .members()
                .iter()
                .all(|id| self.nodes[id].would_be_certain(&self.out, &self.shape))
    }

    /// Whether no other node's disk says that another incarnation of `id` counts.
    fn is_accepted(&self, id: NodeId, incarnation: Incarnation) -> bool {
        let others = self.members().into_iter().filter(|&other| other != id);
        let mut known = others.filter_map(|other| stored(&self.nodes[&other].disk).known(id));
        known.all(|it| it.incarnation == incarnation)
    }

    fn incarnation_of(&self, id: NodeId) -> Option<Incarnation> {
        self.nodes[&id].process.as_ref().map(|process| process.incarnation)
    }

    /// Each group as its leader of the latest term sees it.
    fn groups_led(&self) -> VecMap<GroupId, GroupMembers> {
        let processes = self.nodes.values().filter_map(|node| node.process.as_ref());
        let led = processes.flat_map(Process::cores).flat_map(|core| core.reactor.groups_led());
        let is_latest = |it: &GroupMembers| self.invariants.leader_of(it.group) == Some(it.leader);
        led.filter(is_latest).map(|members| (members.group, members)).collect()
    }
}

/// The disk with which `node` calls `process` in vain, if there is just one.
pub(super) fn refused_disk(process: &Process, now: Time, node: NodeId) -> Option<Incarnation> {
    let mut refused = process.peering().incarnations().refused(now).filter(|it| it.0 == node);
    refused.next().filter(|_| refused.next().is_none()).map(|it| it.1)
}
