//! Disks that are lost or unmounted in a cluster with automatic repair.
//!
//! ```text
//!   sound ──▶ blank disk ──the shard master's tasks──▶ groups drop the old one ──▶ readmitted ──▶ votes
//!                 ╰────────── at any step: another blank disk, or the old volume again ──────────╯
//! ```
//!
//! Members change all the time here, so the map does not show which disks may be lost. Instead only one node is damaged
//! at a time, and only while every group has its voters.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{ClusterVersion, GroupId, Incarnation, Micros, NodeId, Time};
use sunstar_placement::GroupInfo;
use sunstar_reactor::{GroupMembers, GroupOperation, Reactor};

use super::fault_mix::DATA_LOSS_FAULTS;
use super::faults::Fault;
use super::node::UnmountedDisk;
use super::peers::stored_incarnations;
use super::process::SimulatedProcess;
use super::world::World;

/// The mean interval between attempts to lose a disk. Most attempts are skipped as unsafe.
const DISK_LOSS_INTERVAL: Micros = Micros::from_millis(700);

/// The odds that a node under repair also loses its replacement disk.
const SECOND_DISK_LOSS_ONE_IN: u32 = 4;

/// Each second, a lost volume is remounted with a chance of one in N. The first N applies while a group has removed the
/// volume's replica but peers still accept its data directory; the second at all other times.
const REMOUNT_ONE_IN: (u32, u32) = (2, 8);

/// Operators' membership changes, which may leave a group with too few voters to survive a disk loss.
const MEMBERSHIP_CHANGE_FAULTS: [Fault; 4] =
    [Fault::Reconfigure, Fault::Join, Fault::AddNode, Fault::Drain];

/// The state of the lost-volume fault: the node's disk that is currently unmounted, if any.
#[derive(Debug, Default)]
pub(super) struct VolumeLoss {
    unmounted_disk: Option<(NodeId, Incarnation, UnmountedDisk)>,
}

impl World {
    /// Enables the fault of losing a disk, which the cluster must then repair by itself. The fault stays off in runs
    /// where an operator also changes group members. Call this before fault injection starts.
    pub(super) fn enable_unattended_disk_loss(&mut self, without: &BTreeSet<String>) {
        self.disk_repairs.volume_loss = Some(VolumeLoss::default());
        for &fault in DATA_LOSS_FAULTS {
            self.fault_mix.disable(fault);
        }
        let is_off = |it: Fault| !self.fault_mix.is_enabled(it) || without.contains(it.name());
        if MEMBERSHIP_CHANGE_FAULTS.into_iter().all(is_off) {
            self.fault_mix.enable(Fault::DiskLost, DISK_LOSS_INTERVAL);
        }
    }

    /// Gives a node a blank disk if the cluster can tolerate that. Its original disk may be remounted later.
    pub(super) fn detach_volume(&mut self, id: NodeId) {
        let is_damaged = self.disk_repairs.tracker.damage_of(id).is_some();
        let is_allowed = if is_damaged {
            self.disk_repairs.random.u32(..SECOND_DISK_LOSS_ONE_IN) == 0
        } else {
            self.survives_disk_loss()
        };
        let Some(incarnation) = self.incarnation_of(id).filter(|_| is_allowed) else { return };
        self.lose_power(id);
        self.fault_counts.increment(Fault::DiskLost);
        self.env.trace.log(self.env.now, || format!("{id} loses its disk {incarnation}"));
        if !is_damaged && self.disk_repairs.random.u32(..4) > 0 {
            let unmounted_disk = Some((id, incarnation, self.node_mut(id).unmount()));
            self.disk_repairs.volume_loss = Some(VolumeLoss { unmounted_disk });
        }
        self.lose_disk(id);
    }

    /// Called every second. May remount a node's lost volume, and then returns how far replacing it had progressed.
    pub(super) fn maybe_remount(&mut self) -> Option<&'static str> {
        let (id, incarnation, volume) =
            self.disk_repairs.volume_loss.as_mut()?.unmounted_disk.take()?;
        if !self.fault_mix.is_active {
            return None;
        }
        let names_another =
            |it: &GroupMembers| it.incarnations.get(&id).is_some_and(|&it| it != incarnation);
        let is_out = self.members_seen_by_leaders().values().any(names_another);
        let is_accepted = self.do_peers_accept_disk(id, incarnation);
        let odds = if is_out && is_accepted { REMOUNT_ONE_IN.0 } else { REMOUNT_ONE_IN.1 };
        if self.disk_repairs.random.u32(..odds) > 0 {
            self.disk_repairs.volume_loss =
                Some(VolumeLoss { unmounted_disk: Some((id, incarnation, volume)) });
            return None;
        }
        self.lose_power(id);
        self.env.trace.log(self.env.now, || format!("{id} has its disk {incarnation} again"));
        self.node_mut(id).remount(volume);
        self.disk_repairs.reported_members.clear();
        Some(match (is_accepted, is_out) {
            (true, false) => "volume returned in time",
            (true, true) => "volume returned after a group put it out",
            (false, _) => "volume returned after another was let in",
        })
    }

    /// Makes node `by` try once to readmit `node` with its new disk, as in `io::admin::replacement`. Each attempt acts
    /// on the groups' responses to the previous one, which may be stale. Returns whether `node` was readmitted.
    pub(super) fn readmit(&mut self, by: NodeId, node: NodeId) -> bool {
        let host = &self.nodes[&by];
        let Some(process) = &host.process else { return false };
        let Some(incarnation) = rejected_incarnation(process, host.time(&self.env), node) else {
            return false;
        };
        let peering = process.peering();
        if peering.nodes().get(&node).is_none_or(|peer| peer.up) {
            return false;
        }
        let groups: Vec<GroupId> = peering.map().all_groups().map(|info| info.id).collect();
        let reported = &self.disk_repairs.reported_members;
        if groups.iter().all(|&group| reported.accepts(group, node, incarnation)) {
            let Self { nodes, env, .. } = self;
            return nodes.get_mut(&by).is_some_and(|by| by.readmit_peer(env, node, incarnation));
        }
        for group in groups {
            self.send_group_request(group, GroupOperation::Replace { node, incarnation });
            self.send_group_request(group, GroupOperation::Members {});
        }
        false
    }

    /// Whether no volume awaits a remount, all peers accept the node's disk, and every group has its voters again.
    pub(super) fn has_node_recovered(&self, id: NodeId) -> bool {
        self.disk_repairs.volume_loss.as_ref().is_some_and(|it| it.unmounted_disk.is_none())
            && self.incarnation_of(id).is_some_and(|it| self.do_peers_accept_disk(id, it))
            && self.group_with_wrong_voters().is_none()
    }

    /// Returns a group whose committed voters, as its leader reports them, differ from the shard map or include a node
    /// that is still recorded with a disk that it has lost.
    pub(super) fn group_with_wrong_voters(&self) -> Option<GroupId> {
        let led = self.members_seen_by_leaders();
        let is_as_placed = |info: &GroupInfo| {
            let Some(members) = led.get(&info.id) else { return false };
            let counts = |&node: &NodeId| match members.incarnations.get(&node) {
                Some(&named) => self.do_peers_accept_disk(node, named),
                None => {
                    self.nodes.values().all(|it| stored_incarnations(&it.disk).is_unreplaced(node))
                }
            };
            let changes = !members.outgoing.is_empty() || !members.voters_next.is_empty();
            members.committed
                && !changes
                && members.voters == info.members
                && members.voters.iter().all(counts)
        };
        self.env.newest_map.all_groups().find(|info| !is_as_placed(info)).map(|info| info.id)
    }

    /// Whether the cluster could automatically repair the loss of any one disk.
    fn survives_disk_loss(&self) -> bool {
        let is_intact = |id: &NodeId| self.nodes[id].would_restart_intact(&self.env, &self.spec);
        // A node that has never seen a peer would mistake the peer's blank disk for its original one.
        let knows_all = |id: &NodeId| {
            let known = stored_incarnations(&self.nodes[id].disk);
            self.members().into_iter().all(|other| other == *id || known.known(other).is_some())
        };
        self.disk_repairs.no_disk_is_lost()
            && self.reactors().all(|it| it.cluster_version() == Some(ClusterVersion::NEWEST))
            && self.group_with_wrong_voters().is_none()
            && self.members().iter().all(knows_all)
            && self.members().iter().all(is_intact)
    }

    /// Whether no other node has stored a different incarnation for node `id`.
    fn do_peers_accept_disk(&self, id: NodeId, incarnation: Incarnation) -> bool {
        let others = self.members().into_iter().filter(|&other| other != id);
        let mut known =
            others.filter_map(|other| stored_incarnations(&self.nodes[&other].disk).known(id));
        known.all(|it| it.incarnation == incarnation)
    }

    pub(super) fn incarnation_of(&self, id: NodeId) -> Option<Incarnation> {
        self.nodes[&id].process.as_ref().map(|process| process.incarnation)
    }

    /// Returns each group's state as seen by its leader with the highest term.
    fn members_seen_by_leaders(&self) -> VecMap<GroupId, GroupMembers> {
        let led = self.reactors().flat_map(Reactor::groups_led);
        let is_latest = |it: &GroupMembers| self.invariants.leader_of(it.group) == Some(it.leader);
        led.filter(is_latest).map(|members| (members.group, members)).collect()
    }
}

/// Returns the data directory ID of `node` that `process` refuses as a peer, if there is exactly one.
pub(super) fn rejected_incarnation(
    process: &SimulatedProcess,
    now: Time,
    node: NodeId,
) -> Option<Incarnation> {
    let mut refused = process.peering().incarnations().refused(now).filter(|it| it.0 == node);
    refused.next().filter(|_| refused.next().is_none()).map(|it| it.1)
}
