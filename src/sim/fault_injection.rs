//! Injects faults into machines, processes, clocks and disks. Network partitions have their own module.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use sunstar_base::{CoreId, Micros, NodeId};
use sunstar_reactor::Input;

use super::clock::NO_DRIFT_RATE_PER_MILLE;
use super::disk::WriteFault;
use super::event::{Event, FaultEnd, Pid};
use super::fault_mix::{DATA_LOSS_FAULTS, MAP_CHANGE_FAULTS, random_duration};
use super::faults::{Fault, FaultCounts};
use super::inbox::InboxItem;
use super::network::PacketFaultCounts;
use super::network_conditions::LinkQuality;
use super::node::{MemberState, Node};
use super::process::SimulatedProcess;
use super::world::World;

const CRASH_DOWNTIME: RangeInclusive<Micros> = Micros::from_millis(5)..=Micros::from_secs(4);
/// The delay before a process restarts once faults have stopped.
const QUICK_RESTART_DELAY: Micros = Micros::from_millis(50);
const PAUSE_DURATION: RangeInclusive<Micros> = Micros::from_millis(5)..=Micros::from_secs(6);
const STALL_DURATION: RangeInclusive<Micros> = Micros(100)..=Micros::from_millis(500);
/// The range of the time that a stopping process gets to hand over its leaderships.
const SHUTDOWN_GRACE: RangeInclusive<Micros> = Micros::from_millis(1)..=Micros::from_secs(2);
const DISK_FAULT_DURATION: RangeInclusive<Micros> = Micros::from_millis(50)..=Micros::from_secs(8);
const CLOCK_JUMP_RANGE: RangeInclusive<Micros> = Micros::from_millis(1)..=Micros::from_secs(20);

/// How long machines are suspended: just over the one-hour idle timeout of sessions.
const SUSPEND_DURATION: Micros = Micros::from_secs(3_700);

/// The faults of a run with constant shard map changes, each with its mean interval.
const MAP_CHURN_FAULTS: &[(Fault, Micros)] = &[
    (Fault::Move, Micros::from_millis(500)),
    (Fault::Join, Micros::from_secs(4)),
    (Fault::Leave, Micros::from_secs(5)),
    (Fault::AddNode, Micros::from_secs(6)),
    (Fault::Drain, Micros::from_secs(5)),
    (Fault::Transfer, Micros::from_millis(1_500)),
    (Fault::Reconfigure, Micros::from_secs(4)),
    (Fault::Crash, Micros::from_secs(3)),
    (Fault::PowerLoss, Micros::from_secs(6)),
    (Fault::Pause, Micros::from_secs(6)),
    (Fault::Partition, Micros::from_secs(6)),
    (Fault::OneWayCut, Micros::from_secs(6)),
    (Fault::Break, Micros::from_secs(2)),
    (Fault::DiskHeld, Micros::from_secs(6)),
    (Fault::BadWeather, Micros::from_secs(20)),
];

impl World {
    /// Starts injecting the random faults that the seed selects, except those named in `without`.
    pub fn start_faults(&mut self, without: &BTreeSet<String>) {
        self.fault_mix.is_active = true;
        for &fault in Fault::ALL {
            if without.contains(fault.name()) {
                self.fault_mix.disable(fault);
            }
            self.schedule_fault(fault);
        }
    }

    /// Starts constant shard map changes and the faults that disrupt them, except those named in `without`.
    pub fn start_map_churn(&mut self, without: &BTreeSet<String>) {
        for &fault in Fault::ALL {
            self.fault_mix.disable(fault);
        }
        let enabled = MAP_CHURN_FAULTS.iter().filter(|(it, _)| !without.contains(it.name()));
        for &(fault, every) in enabled {
            self.enable_fault(fault, every);
        }
    }

    /// Starts injecting `fault` at a mean interval of `every`.
    pub fn enable_fault(&mut self, fault: Fault, every: Micros) {
        self.fault_mix.is_active = true;
        self.fault_mix.enable(fault, every);
        self.schedule_fault(fault);
    }

    /// Stops injecting faults, ends the current ones, and restarts stopped processes.
    pub fn heal(&mut self) {
        self.fault_mix.is_active = false;
        self.env.corrupt_next_send = false;
        self.heal_partitions();
        self.end_fault(FaultEnd::NormalNetwork);
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in ids {
            self.heal_node(id);
        }
        self.expedite_map_changes();
    }

    fn heal_node(&mut self, id: NodeId) {
        self.end_fault(FaultEnd::FreeDiskSpace(id));
        self.end_fault(FaultEnd::ResumeDisk(id));
        self.end_fault(FaultEnd::RestoreDiskSpeed(id));
        self.end_fault(FaultEnd::UnblockCoreQueues(id));
        self.resume(id, None);
        let Self { nodes, env, spec, .. } = self;
        let node = nodes.get_mut(&id).expect("a node of the cluster");
        if spec.read_lease.is_none() {
            node.clock.set_rate(env.now, NO_DRIFT_RATE_PER_MILLE);
        }
        if node.process.as_ref().is_none_or(SimulatedProcess::will_exit) {
            node.kill(env);
            self.restart_in(QUICK_RESTART_DELAY, id);
        }
    }

    /// How often each fault happened so far.
    pub fn fault_totals(&self) -> FaultCounts {
        let mut counts = self.fault_counts.clone();
        let PacketFaultCounts { retransmitted, lost, duplicated, reordered, stalled } =
            self.env.network.packet_faults;
        counts.add(Fault::PacketResent, retransmitted);
        counts.add(Fault::BatchLost, lost);
        counts.add(Fault::BatchDoubled, duplicated);
        counts.add(Fault::BatchOvertaken, reordered);
        counts.add(Fault::PacketStalled, stalled);
        counts
    }

    /// Kills a node's process, if it is running.
    pub fn kill(&mut self, id: NodeId) {
        if self.nodes.get_mut(&id).expect("a node of the cluster").kill(&mut self.env) {
            self.on_process_death(id, Fault::Crash);
        }
    }

    /// Cuts the power of a node's machine.
    pub fn lose_power(&mut self, id: NodeId) {
        let Self { nodes, env, fault_counts, .. } = self;
        let lost = nodes.get_mut(&id).expect("a node of the cluster").lose_power(env);
        env.trace.log(env.now, || format!("{id} loses its power: {lost:?}"));
        fault_counts.add(Fault::SectorTorn, lost.reverted_sectors as u64);
        fault_counts.add(Fault::NameLost, lost.reverted_dir_changes as u64);
        self.on_process_death(id, Fault::PowerLoss);
    }

    /// Schedules a start of the node's process, which is skipped if one is running by then.
    pub fn restart_in(&mut self, after: Micros, node: NodeId) {
        self.env.schedule_in(after, Event::StartNode { node });
    }

    /// Sets a node's clock rate, in thousandths of the true rate.
    pub fn set_clock_rate(&mut self, node: NodeId, rate: u64) {
        self.fault_counts.increment(Fault::ClockRate);
        let now = self.env.now;
        self.node_mut(node).clock.set_rate(now, rate);
    }

    /// Moves a node's clock forward.
    pub fn jump_clock(&mut self, node: NodeId, by: Micros) {
        self.fault_counts.increment(Fault::ClockJump);
        let now = self.env.now;
        self.node_mut(node).clock.jump(now, by);
    }

    /// Sets a node's wall clock to `ahead` µs after the true time.
    pub fn set_wall_skew(&mut self, node: NodeId, ahead: i64) {
        self.fault_counts.increment(Fault::ClockSet);
        let Self { nodes, env, .. } = self;
        let node = nodes.get_mut(&node).expect("it is one of ours");
        env.trace.log(env.now, || format!("the wall clock of {} is {ahead} µs ahead", node.id));
        node.clock.set_wall_skew(env.now, ahead);
        let offset_us = node.clock.wall_clock_offset_us();
        if let Some(process) = &mut node.process {
            process.broadcast(env, || InboxItem::Input(Input::WallClockChanged { offset_us }));
        }
    }

    /// Counts a process's death, and schedules its restart while faults are being injected.
    pub(super) fn on_process_death(&mut self, id: NodeId, fault: Fault) {
        self.env.trace.log(self.env.now, || format!("{id} is down: {fault}"));
        self.fault_counts.increment(fault);
        if self.fault_mix.is_active {
            let down = random_duration(self.fault_mix.rng_for(fault), CRASH_DOWNTIME);
            self.restart_in(down, id);
        } else if fault == Fault::WriteError {
            // This write error was queued before the faults stopped, so the node still needs a restart.
            self.restart_in(QUICK_RESTART_DELAY, id);
        }
    }

    /// Injects one fault of the given kind, and schedules the next.
    pub(super) fn inject_fault(&mut self, fault: Fault) {
        if !self.fault_mix.is_active {
            return;
        }
        self.schedule_fault(fault);
        let id = self.pick_target_node(fault);
        match fault {
            Fault::Crash => self.crash_soon(id),
            Fault::CrashAll => self.inject_on_all_nodes(fault, Self::kill),
            Fault::PowerLoss => self.lose_power(id),
            Fault::PowerLossAll => self.inject_on_all_nodes(fault, Self::lose_power),
            Fault::Pause => self.pause(id),
            Fault::Suspend => self.suspend_all(),
            Fault::FlippedBit => self.env.corrupt_next_send = true,
            Fault::Stall => self.stall_core(id),
            Fault::Stop => self.stop_gracefully(id),
            Fault::Partition | Fault::Bridge | Fault::OneWayCut | Fault::Flap => {
                self.inject_partition(fault, id);
            }
            Fault::Break => self.break_random_connection(id),
            Fault::BadWeather => self.degrade_network(),
            Fault::ClockRate | Fault::ClockJump | Fault::ClockSet => {
                self.inject_clock_fault(fault, id);
            }
            Fault::DiskFull | Fault::DiskSlow | Fault::DiskHeld => {
                self.inject_disk_fault(fault, id);
            }
            Fault::WriteError => self.inject_write_error(id),
            Fault::Transfer | Fault::Reconfigure => self.change_random_group(fault, id),
            _ if MAP_CHANGE_FAULTS.contains(&fault) => self.change_map_randomly(fault),
            Fault::MeshFull => self.fill_core_queues(id),
            Fault::CoresChange => self.change_core_count(id),
            _ if DATA_LOSS_FAULTS.contains(&fault) => self.damage_disk(fault, id),
            follows => unreachable!("{follows} follows from others"),
        }
    }

    pub(super) fn end_fault(&mut self, fault_end: FaultEnd) {
        let now = self.env.now;
        match fault_end {
            FaultEnd::RestoreLinks(routes) => {
                for route in routes {
                    self.env.network.restore_route(now, route);
                }
            }
            FaultEnd::FlapLinks(routes, left) => self.flap_links(routes, left),
            FaultEnd::ResumeProcess(id, pid) => self.resume(id, Some(pid)),
            FaultEnd::NormalNetwork => self.env.network.conditions = self.spec.link_quality,
            FaultEnd::FreeDiskSpace(id) => self.node_mut(id).disk.set_full(false),
            FaultEnd::ResumeDisk(id) => {
                self.nodes.get_mut(&id).expect("a node of the cluster").resume_disk(&mut self.env);
            }
            FaultEnd::UnblockCoreQueues(id) => self.set_core_queues_full(id, false),
            FaultEnd::RestoreDiskSpeed(id) => {
                self.node_mut(id).disk.speed_mut().slowdown = 1;
            }
        }
    }

    fn resume(&mut self, id: NodeId, pid: Option<Pid>) {
        self.nodes.get_mut(&id).expect("a node of the cluster").resume(&mut self.env, pid);
    }

    /// Schedules the next occurrence of `fault`, if that kind is enabled.
    fn schedule_fault(&mut self, fault: Fault) {
        if let Some(after) = self.fault_mix.next_delay(fault) {
            self.env.schedule_in(after, Event::InjectFault(fault));
        }
    }

    fn inject_on_all_nodes(&mut self, fault: Fault, inject: impl Fn(&mut Self, NodeId)) {
        self.fault_counts.increment(fault);
        for id in self.members() {
            inject(self, id);
        }
    }

    /// Crashes a node's process, either at once or after a few more I/O actions.
    fn crash_soon(&mut self, id: NodeId) {
        let random = self.fault_mix.rng_for(Fault::Crash);
        let after = random.u32(0..40);
        if random.u32(0..4) == 0 {
            return self.kill(id);
        }
        if let Some(process) = &mut self.node_mut(id).process {
            process.crash_countdown = Some(after);
        }
    }

    fn pause(&mut self, id: NodeId) {
        let long = random_duration(self.fault_mix.rng_for(Fault::Pause), PAUSE_DURATION);
        self.pause_for(id, long);
    }

    pub(super) fn pause_for(&mut self, id: NodeId, long: Micros) {
        if let Some(pid) = self.node_mut(id).pause() {
            self.fault_counts.increment(Fault::Pause);
            self.env.trace.log(self.env.now, || format!("{id} stands still for {long}"));
            self.env.schedule_in(long, Event::EndFault(FaultEnd::ResumeProcess(id, pid)));
        }
    }

    /// All machines are suspended together. Their clocks count that time, so leases and sessions run out.
    pub(super) fn suspend_all(&mut self) {
        self.fault_counts.increment(Fault::Suspend);
        self.env.trace.log(self.env.now, || "all machines are suspended".to_owned());
        for node in self.nodes.values_mut() {
            node.clock.jump(self.env.now, SUSPEND_DURATION);
        }
    }

    fn stall_core(&mut self, id: NodeId) {
        let random = self.fault_mix.rng_for(Fault::Stall);
        let (long, core) = (random_duration(random, STALL_DURATION), random.u16(..));
        let until = self.env.now + long;
        let Some(process) = &mut self.node_mut(id).process else { return };
        let core = CoreId(core % process.core_count());
        process.core(core).busy_until = until;
        self.fault_counts.increment(Fault::Stall);
    }

    /// Starts a graceful shutdown of a node's process, and schedules its exit.
    fn stop_gracefully(&mut self, id: NodeId) {
        let long = random_duration(self.fault_mix.rng_for(Fault::Stop), SHUTDOWN_GRACE);
        let Self { nodes, env, .. } = self;
        let node = nodes.get_mut(&id).expect("a node of the cluster");
        let Some(process) = &mut node.process else { return };
        for core in (0..process.core_count()).map(CoreId) {
            process.push_input(env, core, InboxItem::Input(Input::HandOverLeadership));
        }
        env.trace.log(env.now, || format!("{id} is to stop in {long}"));
        process.is_shutting_down = true;
        env.schedule_in(long, Event::StopNode { node: id, process_id: process.id });
        self.fault_counts.increment(Fault::Stop);
    }

    fn fill_core_queues(&mut self, id: NodeId) {
        let long = random_duration(self.fault_mix.rng_for(Fault::MeshFull), DISK_FAULT_DURATION);
        if self.nodes[&id].core_count() > 1 {
            self.fault_counts.increment(Fault::MeshFull);
            self.set_core_queues_full(id, true);
            self.env.schedule_in(long, Event::EndFault(FaultEnd::UnblockCoreQueues(id)));
        }
    }

    fn set_core_queues_full(&mut self, id: NodeId, full: bool) {
        if let Some(process) = &mut self.node_mut(id).process {
            process.are_core_queues_full = full;
        }
    }

    fn degrade_network(&mut self) {
        let random = self.fault_mix.rng_for(Fault::BadWeather);
        let long = random_duration(random, Micros::from_millis(100)..=Micros::from_secs(8));
        self.env.network.conditions = LinkQuality::degraded(random);
        self.fault_counts.increment(Fault::BadWeather);
        self.env.schedule_in(long, Event::EndFault(FaultEnd::NormalNetwork));
    }

    fn inject_clock_fault(&mut self, fault: Fault, id: NodeId) {
        let runs = self.node_mut(id).process.is_some();
        let leases = self.spec.read_lease.is_some();
        let random = self.fault_mix.rng_for(fault);
        match fault {
            Fault::ClockRate if leases && runs => {}
            Fault::ClockRate => {
                let rate = random.u64(NO_DRIFT_RATE_PER_MILLE / 2..=2 * NO_DRIFT_RATE_PER_MILLE);
                self.set_clock_rate(id, rate);
            }
            Fault::ClockJump => {
                let by = random_duration(random, CLOCK_JUMP_RANGE);
                self.jump_clock(id, by);
            }
            _ => {
                let ahead = random.i64(-3_600_000_000..=3_600_000_000);
                self.set_wall_skew(id, ahead);
            }
        }
    }

    fn inject_disk_fault(&mut self, fault: Fault, id: NodeId) {
        let random = self.fault_mix.rng_for(fault);
        let (long, slowness) =
            (random_duration(random, DISK_FAULT_DURATION), 1 << random.u32(1..7));
        let disk = &mut self.node_mut(id).disk;
        let fault_end = match fault {
            Fault::DiskFull => {
                disk.set_full(true);
                FaultEnd::FreeDiskSpace(id)
            }
            Fault::DiskSlow => {
                disk.speed_mut().slowdown = slowness;
                FaultEnd::RestoreDiskSpeed(id)
            }
            _ => {
                disk.set_stalled(true);
                FaultEnd::ResumeDisk(id)
            }
        };
        self.fault_counts.increment(fault);
        self.env.trace.log(self.env.now, || format!("{id}: {fault} for {long}"));
        self.env.schedule_in(long, Event::EndFault(fault_end));
    }

    /// Makes the next log write of a random core fail.
    fn inject_write_error(&mut self, id: NodeId) {
        let core = self.fault_mix.rng_for(Fault::WriteError).u16(..);
        let node = self.node_mut(id);
        let Some(process) = &node.process else { return };
        node.disk.queue_write_fault(CoreId(core % process.core_count()), WriteFault::Failed);
    }

    fn pick_target_node(&mut self, fault: Fault) -> NodeId {
        // The running leaders of groups with migrating slots are good fault targets.
        let (members, mut movers) =
            (self.members(), self.invariants.leaders_with_migrating_slots());
        movers.retain(|id| self.nodes[id].process.is_some());
        let random = self.fault_mix.rng_for(fault);
        let among = if random.bool() && !movers.is_empty() { movers } else { members };
        random.choice(among).expect("a cluster has members")
    }

    /// The nodes that belong to the cluster, running or not.
    pub(super) fn members(&self) -> Vec<NodeId> {
        let members = self.nodes.values().filter(|node| node.member_state == MemberState::Member);
        members.map(|node| node.id).collect()
    }

    pub(super) fn node_mut(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("a node of the cluster")
    }

    /// Ends a process whose shutdown grace period is over, and schedules its restart.
    pub(super) fn finish_shutdown(&mut self, id: NodeId) {
        self.nodes.get_mut(&id).expect("a node of the cluster").kill(&mut self.env);
        let down = random_duration(self.fault_mix.rng_for(Fault::Stop), CRASH_DOWNTIME);
        self.restart_in(down, id);
    }
}
