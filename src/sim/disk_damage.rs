//! Injects disk corruption and loss, and tracks each damaged node until the cluster has repaired it.
//!
//! Only nodes that the [`DiskDamageTracker`] allows are damaged. They are then checked every half second. A node is repaired
//! once it suspects no data loss, and would not after a restart. If it refuses to start, it gets a blank disk and is
//! readmitted (`replacement`), as an operator would do.

use std::ops::RangeInclusive;

use sunstar_base::{CoreId, Micros, NodeId};
use sunstar_placement::ShardMap;

use super::atlas::{DiskDamage, DiskDamageTracker, RepairProgress};
use super::disk::{OpenError, WriteFault};
use super::event::Event;
use super::fault_mix::random_duration;
use super::faults::Fault;
use super::node::{MemberState, StartError};
use super::replacement::ReportedMemberships;
use super::volume_loss::VolumeLoss;
use super::world::World;

const REPAIR_CHECK_INTERVAL: Micros = Micros::from_millis(500);
const CORES_MAX: u16 = 3;
const DISK_SWAP_TIME: RangeInclusive<Micros> = Micros::from_millis(50)..=Micros::from_secs(6);
/// The odds that a member which has lost its disk starts without the current shard map.
const STALE_MAP_ONE_IN: u32 = 4;

/// The nodes with damaged disks, and the state of their repair.
#[derive(Debug)]
pub(super) struct DiskRepairState {
    pub(super) tracker: DiskDamageTracker,
    pub(super) reported_members: ReportedMemberships,
    /// The state of unmounted volumes; set only in runs where the cluster readmits nodes by itself.
    pub(super) volume_loss: Option<VolumeLoss>,
    /// Whether the next check is scheduled, as it is while any node is damaged.
    is_check_scheduled: bool,
    pub(super) random: fastrand::Rng,
}

impl DiskRepairState {
    pub(super) fn new(random: fastrand::Rng) -> Self {
        let (tracker, reported_members) = Default::default();
        Self { tracker, reported_members, volume_loss: None, is_check_scheduled: false, random }
    }

    /// Whether every node that lost its disk has been readmitted to the cluster.
    pub(super) fn no_disk_is_lost(&self) -> bool {
        self.tracker.damaged_nodes().all(|(_, damage)| damage != DiskDamage::Lost)
    }
}

impl World {
    /// Damages a node's disk, if the cluster can tolerate that.
    pub(super) fn damage_disk(&mut self, fault: Fault, id: NodeId) {
        if self.disk_repairs.volume_loss.is_some() {
            return self.detach_volume(id);
        }
        if !self.may_damage(id) {
            return;
        }
        let Some(what) = self.apply_disk_damage(fault, id) else { return };
        self.fault_counts.increment(fault);
        self.env.trace.log(self.env.now, || format!("{id}: {fault}{what}"));
        self.disk_repairs.tracker.mark_damaged(id);
        self.schedule_repair_check();
    }

    /// Applies a disk fault. Returns a description of its location, or `None` if there was nothing to damage.
    fn apply_disk_damage(&mut self, fault: Fault, id: NodeId) -> Option<String> {
        let core = self.fault_mix.rng_for(fault).u16(..);
        let node = self.nodes.get_mut(&id).expect("a node of the cluster");
        let disk = &mut node.disk;
        let core = CoreId(core.checked_rem(disk.core_count())?);
        match fault {
            Fault::BitRot => {
                let place = disk.random_position().filter(|&place| disk.flip_bit(place))?;
                Some(format!(" {place:?}"))
            }
            Fault::SectorUnreadable => {
                let place = disk.random_position()?;
                disk.make_unreadable(place);
                Some(format!(" {place:?}"))
            }
            Fault::WriteLost | Fault::WriteMisdirected => {
                let lost = fault == Fault::WriteLost;
                let write_fault = if lost { WriteFault::Lost } else { WriteFault::Misdirected };
                let is_to_come =
                    node.process.is_some() && disk.queue_write_fault(core, write_fault);
                is_to_come.then(|| format!(" of {core}, the next"))
            }
            Fault::DiskForgot => {
                disk.dry_run_recovery().ok()?;
                self.lose_power(id);
                self.node_mut(id).disk.wipe_core(core);
                Some(format!(" all of {core}"))
            }
            _ => {
                self.lose_power(id);
                self.lose_disk(id);
                Some(String::new())
            }
        }
    }

    /// Whether the other nodes could repair damage to this node's disk. A node that may have lost data, even one at its
    /// first start, cannot help.
    fn may_damage(&self, id: NodeId) -> bool {
        let mut tracker = self.disk_repairs.tracker.clone();
        if tracker.damage_of(id) == Some(DiskDamage::Lost) {
            return false;
        }
        for (&other, node) in self.nodes.iter().filter(|(other, _)| **other != id) {
            if !node.would_restart_intact(&self.env, &self.spec) {
                tracker.mark_damaged(other);
            }
        }
        tracker
            .may_damage(id, self.env.newest_map.all_groups().map(|group| group.members.as_slice()))
    }

    /// Kills a node's process, and restarts it with a different number of cores.
    pub(super) fn change_core_count(&mut self, id: NodeId) {
        let random = self.fault_mix.rng_for(Fault::CoresChange);
        let (smp, dies) = (random.u16(1..=CORES_MAX), random.u32(0..3) == 0);
        let Self { nodes, env, .. } = self;
        let node = nodes.get_mut(&id).expect("a node of the cluster");
        if node.core_count() == smp || !node.kill(env) {
            return;
        }
        node.set_core_count(smp, dies);
        env.trace.log(env.now, || format!("{id} is to have {smp} cores"));
        self.on_process_death(id, Fault::CoresChange);
    }

    /// Replaces a stopped node's disk with a blank one.
    ///
    /// The node usually gets the current map from its peers, as in `io::node::bootstrap`. Otherwise it reuses its
    /// previous initial map, like a founding node that reaches no peer in time.
    pub(super) fn lose_disk(&mut self, id: NodeId) {
        self.node_mut(id).disk.wipe();
        let is_member = self.nodes[&id].member_state == MemberState::Member
            && self.env.newest_map.node(id).is_some();
        if is_member && self.disk_repairs.random.u32(..STALE_MAP_ONE_IN) > 0 {
            let map = ShardMap::clone(&self.env.newest_map);
            self.env.trace.log(self.env.now, || format!("{id} is told the map of {}", map.epoch));
            self.node_mut(id).set_join_map(map);
        }
        self.disk_repairs.tracker.mark_disk_lost(id);
        self.disk_repairs.reported_members.clear();
        self.schedule_repair_check();
    }

    /// Handles a node that cannot start from its disk.
    ///
    /// # Panics
    /// If no injected disk damage explains the failure.
    pub(super) fn on_start_failure(&mut self, id: NodeId, failure: &StartError) {
        if let StartError::Disk(OpenError::Crashed | OpenError::NoSpace) = failure {
            // A crash or a full disk during startup loses no data, so retry the start.
            self.env.trace.log(self.env.now, || format!("{id} does not get far: {failure}"));
            let range = *DISK_SWAP_TIME.start()..=Micros::from_millis(500);
            let absence = random_duration(&mut self.disk_repairs.random, range);
            return self.restart_in(absence, id);
        }
        let is_corrupted = self.disk_repairs.tracker.damage_of(id) == Some(DiskDamage::Corrupted);
        assert!(is_corrupted, "{id} does not start, and its disk was not harmed: {failure}");
        self.env.trace.log(self.env.now, || format!("{id} cannot start: {failure}"));
        self.fault_counts.increment(Fault::StartRefused);
        self.lose_disk(id);
        let absence = random_duration(&mut self.disk_repairs.random, DISK_SWAP_TIME);
        self.restart_in(absence, id);
    }

    pub(super) fn check_repairs(&mut self) {
        self.disk_repairs.is_check_scheduled = false;
        self.collect_memberships();
        let damaged: Vec<(NodeId, DiskDamage)> =
            self.disk_repairs.tracker.damaged_nodes().collect();
        for (id, damage) in damaged {
            let is_unattended = self.disk_repairs.volume_loss.is_some();
            let votes = damage == DiskDamage::Lost
                && if is_unattended { self.has_node_recovered(id) } else { self.replace_disk(id) };
            let condition = self.repair_progress(id, votes);
            let is_repaired = self.disk_repairs.tracker.clear_if_repaired(id, condition);
            if is_repaired {
                self.node_mut(id).disk.undo_snapshot_damage();
            }
            let now = if is_repaired { "is sound again" } else { "is still ill" };
            self.env.trace.log(self.env.now, || format!("{id} {now}: {damage:?}, {condition:?}"));
        }
        if self.disk_repairs.tracker.damaged_nodes().next().is_some() {
            self.schedule_repair_check();
        }
    }

    fn repair_progress(&mut self, id: NodeId, is_voter: bool) -> RepairProgress {
        let Self { nodes, env, spec, .. } = self;
        let node = nodes.get_mut(&id).expect("a node of the cluster");
        let pending = node.disk.has_pending_damage();
        let is_intact = node.is_intact(&env.newest_map);
        let would_restart_intact = is_intact && !pending && node.would_restart_intact(env, spec);
        RepairProgress { is_intact, would_restart_intact, is_voter }
    }

    fn schedule_repair_check(&mut self) {
        if !std::mem::replace(&mut self.disk_repairs.is_check_scheduled, true) {
            self.env.schedule_in(REPAIR_CHECK_INTERVAL, Event::CheckRepairs);
        }
    }
}
