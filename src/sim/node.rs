//! A simulated node: a machine with a clock, a disk and possibly a running process.

use std::rc::Rc;

use sunstar_base::{ClusterId, CoreId, Incarnation, Micros, NodeId, Time};
use sunstar_peering::{FoundingConfig, IncarnationRecord, Peering};
use sunstar_placement::{NodeInfo, ShardMap};
use sunstar_reactor::map_bytes::encode_map;
use sunstar_reactor::{AdminAnswer, Input, OfflineCore, Reactor, ReactorConfig, RecoverError};
use sunstar_wal::Superblock;

use super::bootstrapper::Bootstrapper;
use super::clock::NodeClock;
use super::cluster_spec::{ClusterSpec, node_info};
use super::disk::{
    Disk, DiskCompletion, DiskContents, DiskSpeed, OpenError, OpenSettings, PowerLossDamage,
    RecoveredDisk,
};
use super::environment::Environment;
use super::event::{Event, Pid};
use super::event_loop::{IoContext, TurnOutcome};
use super::hardware::{BandwidthLimit, TrafficMeter};
use super::inbox::InboxItem;
use super::network::Delivery;
use super::packet::{Packet, Port};
use super::peers::stored_incarnations;
use super::pool::SimulatedPool;
use super::process::{SimulatedCore, SimulatedProcess};

/// The cluster ID of the simulation's initial nodes.
pub(super) const CLUSTER_ID: ClusterId = ClusterId(0x5075_a235);

#[derive(Debug)]
pub(super) struct Node {
    /// The host number in the machine's network addresses. Also the node ID, except in cluster lifecycle simulations.
    pub(super) id: NodeId,
    pub(super) identity: SimNodeIdentity,
    pub(super) clock: NodeClock,
    pub(super) disk: Disk,
    /// The shard map to use until the disk has a later one: the cluster's initial map, or the map received when the
    /// node joined or returned with a blank disk.
    startup_map: ShardMap,
    /// Whether `startup_map` was received from a running cluster.
    has_join_map: bool,
    core_count: u16,
    /// Whether the next process crashes while it moves groups between cores, after a change of the core count.
    crashes_in_reshard: bool,
    has_power: bool,
    pub(super) process: Option<SimulatedProcess>,
    /// The node's process while it is still discovering its cluster; `process` is unset meanwhile.
    pub(super) bootstrapper: Option<Bootstrapper>,
    /// The responses to admin requests that have not been collected yet.
    pub(super) admin_responses: Vec<AdminAnswer>,
    pub(super) member_state: MemberState,
    /// Overrides `ClusterSpec::memory_max` for this node.
    pub(super) memory_max: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SimNodeIdentity {
    pub(super) cluster: ClusterId,
    pub(super) node_id: NodeId,
    /// The cluster's initial settings, if `Bootstrap` let this disk take part in creating the cluster.
    pub(super) founding_settings: Option<FoundingConfig>,
}

/// A node's unmounted data directory, with the initial shard map that the node was given.
#[derive(Debug)]
pub(super) struct UnmountedDisk {
    files: DiskContents,
    identity: SimNodeIdentity,
    startup_map: ShardMap,
    has_join_map: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberState {
    /// The node is being added, and has not started yet.
    Joining,
    Member,
    /// The node was removed, and never starts again.
    Retired,
}

/// Why a process does not start.
#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    /// The disk's contents are unusable.
    #[error(transparent)]
    Disk(#[from] OpenError),
    /// A reactor cannot recover from the stored data.
    #[error(transparent)]
    Reactor(#[from] RecoverError),
}

impl Node {
    pub(super) fn new(
        id: NodeId,
        core_count: u16,
        startup_map: ShardMap,
        clock: NodeClock,
        random: &mut fastrand::Rng,
    ) -> Self {
        Self {
            id,
            clock,
            disk: Disk::new(DiskSpeed::default(), random.fork()),
            startup_map,
            has_join_map: false,
            core_count,
            crashes_in_reshard: false,
            has_power: true,
            process: None,
            bootstrapper: None,
            identity: SimNodeIdentity { cluster: CLUSTER_ID, node_id: id, founding_settings: None },
            admin_responses: Vec::new(),
            member_state: MemberState::Member,
            memory_max: None,
        }
    }

    pub(super) fn time(&self, env: &Environment) -> Time {
        self.clock.read(env.now)
    }

    /// Starts the node's process from its disk.
    ///
    /// # Errors
    /// If recovery from the disk fails.
    pub(super) fn start(
        &mut self,
        env: &mut Environment,
        spec: &ClusterSpec,
    ) -> Result<(), StartError> {
        assert!(self.process.is_none(), "{} runs", self.id);
        let now = self.time(env);
        let RecoveredDisk { superblock, map, cores, was_blank, .. } = self.open_disk(spec)?;
        let (map, mut started) = (Rc::new(map), Vec::new());
        for (core, recovered) in (0..).map(CoreId).zip(cores) {
            let config = self.config(core, now, spec, &map, &superblock);
            let settings = peering_settings(self, &config);
            let peering = Peering::new(now, settings, map.clone(), stored_incarnations(&self.disk));
            let pool = SimulatedPool::new(&config, spec.has_tiny_pools);
            let transport = env
                .gateway_config
                .map(|it| it.create_gateway(&config, self.id, map.clone(), pool.pool.clone(), now));
            let mut reactor = Reactor::new(now, config, recovered)?;
            reactor.set_execution_limits(spec.limits);
            reactor.record_cpu_wait(spec.cpu_wait);
            reactor.step(now, Input::SetFullMeshNodeLimit { nodes_max: spec.full_mesh_nodes_max });
            reactor.step(now, Input::CapClusterVersion { version_max: env.cluster_version_max });
            if spec.concentrates_slots {
                reactor.step(now, Input::GatherSlotsAtBootstrap);
            }
            if spec.has_auto_repair {
                reactor.step(now, Input::SuperviseAtBootstrap { auto_balance: false });
            }
            if let Some(advertised) = self.new_addresses(&map).filter(|_| core == CoreId(0)) {
                reactor.step(now, Input::Advertise(&advertised));
            }
            let traffic_meter = spec.hardware.map(TrafficMeter::new);
            started.push(SimulatedCore {
                traffic_meter,
                ..SimulatedCore::new(reactor, peering, transport, pool)
            });
        }
        if let Some(hardware) = spec.hardware.filter(|_| !env.network.has_bandwidth_limit(self.id))
        {
            env.network.limit_bandwidth(self.id, hardware.link_bytes_per_us);
            self.disk.bandwidth = BandwidthLimit::new(hardware.disk_bytes_per_us);
        }
        if !std::mem::replace(&mut self.has_power, true) {
            env.network.on_power_restored(env.now, self.id);
        }
        let process_id = env.next_process_id();
        let process = SimulatedProcess::new(self.id, superblock.incarnation, process_id, started);
        let process = self.process.insert(process);
        (process.started_with_blank_disk, process.free_disk_bytes) =
            (was_blank, spec.free_disk_bytes);
        env.trace.log(env.now, || format!("{} starts", self.id));
        env.schedule_in(Micros(1), Event::Tick { node: self.id, process_id });
        Ok(())
    }

    /// Returns this machine's addresses, if `map` lists its node at others.
    fn new_addresses(&self, map: &ShardMap) -> Option<NodeInfo> {
        let own = NodeInfo { id: self.identity.node_id, ..node_info(self.id) };
        (*map.node(own.id)? != own).then_some(own)
    }

    /// Opens the data of each core of a stopped node, as `recover-quorum` does.
    pub(super) fn open_offline(
        &mut self,
        env: &Environment,
        spec: &ClusterSpec,
    ) -> Result<Vec<OfflineCore>, StartError> {
        let RecoveredDisk { superblock, map, cores, .. } = self.open_disk(spec)?;
        let config = |core| self.config(CoreId(core), self.time(env), spec, &map, &superblock);
        let recover = |(core, found)| Ok(OfflineCore::recover(config(core), found)?);
        (0..).zip(cores).map(recover).collect()
    }

    fn open_disk(&mut self, spec: &ClusterSpec) -> Result<RecoveredDisk, OpenError> {
        let settings = OpenSettings {
            cluster_id: self.identity.cluster,
            node: self.identity.node_id,
            fallback_map: &self.startup_map,
            is_joining_cluster: self.has_join_map,
            cores: self.core_count,
            segment_bytes: spec.segment_bytes,
            crashes_in_reshard: std::mem::take(&mut self.crashes_in_reshard),
        };
        self.disk.recover(&settings)
    }

    fn config(
        &self,
        core: CoreId,
        now: Time,
        spec: &ClusterSpec,
        map: &ShardMap,
        superblock: &Superblock,
    ) -> ReactorConfig {
        let wall_clock_offset_us = self.clock.wall_clock_offset_us();
        let incarnation = superblock.incarnation;
        ReactorConfig {
            cluster: self.identity.cluster,
            node: self.identity.node_id,
            incarnation,
            core,
            core_count: superblock.core_count,
            shard_map: map.clone(),
            seed: wall_clock_offset_us ^ now.0 ^ incarnation.0.rotate_left(u32::from(core.0)),
            wall_clock_offset_us,
            election_timeout: spec.election_timeout,
            heartbeat_interval: spec.heartbeat_interval,
            lease: spec.read_lease,
            lease_length: spec.lease_length,
            segment_bytes: spec.segment_bytes,
            segment_salt_seed: superblock.segment_salt_seed,
            log_writes_in_flight_max: 4,
            live_segments_max: spec.live_segments_max,
            entry_cache_bytes_max: spec.entry_cache_bytes_max,
            memory_max: self.memory_max.unwrap_or(spec.memory_max),
            slot_piece_bytes: spec.migration_piece_bytes,
        }
    }

    pub(super) fn core_count(&self) -> u16 {
        self.core_count
    }

    /// Sets the next process's core count, and whether it crashes while moving groups between cores.
    pub(super) fn set_core_count(&mut self, smp: u16, crashes_in_reshard: bool) {
        (self.core_count, self.crashes_in_reshard) = (smp, crashes_in_reshard);
    }

    /// Returns the node's process and its I/O context, unless it is stopped or paused.
    fn active_process<'a>(
        &'a mut self,
        env: &'a mut Environment,
    ) -> Option<(&'a mut SimulatedProcess, IoContext<'a>)> {
        let (now, wall_clock_offset_us) = (self.time(env), self.clock.wall_clock_offset_us());
        let Self { process, disk, admin_responses, .. } = self;
        let process = process.as_mut().filter(|process| !process.is_paused)?;
        let io = IoContext { env, disk, admin_responses, now, wall_clock_offset_us };
        Some((process, io))
    }

    /// Whether the node is running, has every replica that `map` gives it, and none of them may have lost data. The map
    /// is needed because a replica added to an existing group leaves no trace if its core's log is lost.
    pub(super) fn is_intact(&self, map: &ShardMap) -> bool {
        let Some(process) = &self.process else { return false };
        let replicas = || process.cores().flat_map(|core| core.reactor.replicas());
        let mut groups = map.all_groups().filter(|group| group.members.contains(&self.id));
        groups.all(|group| replicas().any(|replica| replica.group == group.id))
            && replicas().all(|replica| replica.is_intact)
    }

    /// Whether a restart from the current disk would succeed, with no replica suspecting data loss.
    pub(super) fn would_restart_intact(&self, env: &Environment, spec: &ClusterSpec) -> bool {
        let Ok((superblock, cores)) = self.disk.dry_run_recovery() else { return false };
        let Ok(kept) = self.disk.stored_map() else { return false };
        let map = kept.as_ref().unwrap_or(&self.startup_map);
        let now = self.time(env);
        (0..).map(CoreId).zip(cores).all(|(core, recovered)| {
            let config = self.config(core, now, spec, map, &superblock);
            let reactor = Reactor::new(now, config, recovered);
            reactor.is_ok_and(|reactor| reactor.replicas().all(|replica| replica.is_intact))
        })
    }

    /// Durably accepts another node's new disk. Returns whether that succeeded.
    pub(super) fn readmit_peer(
        &mut self,
        env: &mut Environment,
        node: NodeId,
        incarnation: Incarnation,
    ) -> bool {
        let Some((process, mut io)) = self.active_process(env) else { return false };
        let peering = &mut process.core(CoreId(0)).peering;
        let stored =
            peering.replace_incarnation(io.monotonic_and_wall_time(), node, incarnation, io.disk);
        process.pump_peering(CoreId(0), &mut io);
        process.wake(io.env, CoreId(0));
        stored.is_ok()
    }

    /// Whether this node has durably accepted `incarnation` as the replacement disk of `node`.
    pub(super) fn has_readmitted_peer(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let known =
            |known: IncarnationRecord| known.incarnation == incarnation && known.generation > 0;
        stored_incarnations(&self.disk).known(node).is_some_and(known)
    }

    /// Gives a stopped node the map with which it joins, or rejoins with a blank disk.
    pub(super) fn set_join_map(&mut self, map: ShardMap) {
        assert!(self.process.is_none(), "{} runs", self.id);
        (self.startup_map, self.has_join_map, self.member_state) = (map, true, MemberState::Member);
    }

    /// Sets the identity and map with which the next start formats the blank disk.
    pub(super) fn set_identity(&mut self, identity: SimNodeIdentity, map: ShardMap) {
        (self.identity, self.startup_map, self.has_join_map) =
            (identity, map, identity.founding_settings.is_none());
    }

    /// Copies the node's data directory, like a volume snapshot.
    pub(super) fn copy_disk(&self) -> UnmountedDisk {
        self.unmounted_disk(self.disk.copy())
    }

    /// Detaches the node's data directory, and leaves a blank one.
    pub(super) fn unmount(&mut self) -> UnmountedDisk {
        let files = self.disk.swap_contents(DiskContents::default());
        self.unmounted_disk(files)
    }

    fn unmounted_disk(&self, files: DiskContents) -> UnmountedDisk {
        let Self { identity, has_join_map, .. } = *self;
        UnmountedDisk { files, identity, startup_map: self.startup_map.clone(), has_join_map }
    }

    /// Reattaches a data directory, and discards the current one.
    pub(super) fn remount(&mut self, disk: UnmountedDisk) {
        let UnmountedDisk { files, identity, startup_map, has_join_map } = disk;
        self.disk.swap_contents(files);
        (self.identity, self.startup_map, self.has_join_map) =
            (identity, startup_map, has_join_map);
    }

    /// Stops a removed node permanently.
    pub(super) fn retire(&mut self, env: &mut Environment) {
        self.kill(env);
        self.member_state = MemberState::Retired;
    }

    /// Returns the running process if its ID is `pid`.
    pub(super) fn process_with_id(&mut self, pid: Pid) -> Option<&mut SimulatedProcess> {
        self.process.as_mut().filter(|process| process.id == pid)
    }

    /// Kills the node's process, and returns whether one was running.
    pub(super) fn kill(&mut self, env: &mut Environment) -> bool {
        if let Some(bootstrapper) = self.bootstrapper.take() {
            bootstrapper.close_all(env);
        }
        let Some(process) = self.process.take() else { return false };
        self.disk.crash_process();
        for (wire, side) in process.connections() {
            env.network.close_abruptly(env.now, wire, side);
        }
        true
    }

    /// Cuts the machine's power, and returns what the disk lost.
    pub(super) fn lose_power(&mut self, env: &mut Environment) -> PowerLossDamage {
        self.has_power = false;
        if let Some(process) = self.process.take() {
            for (wire, side) in process.connections() {
                env.network.close_silently(wire, side);
            }
        }
        self.disk.lose_power()
    }

    /// Pauses the process. Returns its ID, unless it was already paused or stopped.
    pub(super) fn pause(&mut self) -> Option<Pid> {
        let process = self.process.as_mut()?;
        process.pause().then_some(process.id)
    }

    /// Resumes the paused process, unless `process_id` identifies a different process.
    pub(super) fn resume(&mut self, env: &mut Environment, process_id: Option<Pid>) {
        let Self { process: Some(process), id, .. } = self else { return };
        let is_target = process_id.is_none_or(|process_id| process.id == process_id);
        if is_target && process.resume(env) {
            env.trace.log(env.now, || format!("{id} goes on"));
            env.schedule_in(Micros(1), Event::Tick { node: *id, process_id: process.id });
        }
    }

    pub(super) fn resume_disk(&mut self, env: &mut Environment) {
        self.disk.set_stalled(false);
        schedule_disk_event(self.id, &self.disk, env);
    }

    pub(super) fn run_core_turn(
        &mut self,
        env: &mut Environment,
        pid: Pid,
        core: CoreId,
    ) -> TurnOutcome {
        // Ignore a turn scheduled for an earlier process, since the current one may not even have this core.
        let Some(process) = self.process_with_id(pid) else { return TurnOutcome::Idle };
        process.core(core).is_turn_scheduled = false;
        let Some((process, mut io)) = self.active_process(env) else { return TurnOutcome::Idle };
        let disk_due = io.disk.deadline();
        let outcome = process.run_turn(core, &mut io);
        if outcome != TurnOutcome::Idle || self.disk.deadline() != disk_due {
            schedule_disk_event(self.id, &self.disk, env);
        }
        outcome
    }

    /// Runs the process's periodic timer, and schedules the next tick.
    pub(super) fn tick(&mut self, env: &mut Environment, process_id: Pid) {
        let active = self.active_process(env).filter(|(process, _)| process.id == process_id);
        let Some((process, mut io)) = active else { return };
        let disk_due = io.disk.deadline();
        let next = process.tick(&mut io);
        if self.disk.deadline() != disk_due {
            schedule_disk_event(self.id, &self.disk, env);
        }
        let at = self.clock.true_time_of(next).max(env.now + Micros(1));
        env.schedule.push(at, Event::Tick { node: self.id, process_id });
    }

    /// Delivers completed disk operations. Returns whether a write error killed the process.
    pub(super) fn poll_disk(&mut self, env: &mut Environment, at: Time) -> bool {
        if self.disk.deadline() != Some(at) {
            return false;
        }
        while let Some((core, done)) = self.disk.poll(env.now) {
            if done == DiskCompletion::WriteFailed {
                return self.kill(env);
            }
            if let Some(process) = &mut self.process {
                process.push_input(env, core, InboxItem::DiskCompletion(done));
            }
        }
        schedule_disk_event(self.id, &self.disk, env);
        false
    }

    pub(super) fn deliver(&mut self, env: &mut Environment, delivery: Delivery) {
        let Delivery { wire, receiving_side, packet, .. } = delivery;
        if !self.has_power {
            return env.network.close_silently(wire, receiving_side);
        }
        if let Some(bootstrapper) = &mut self.bootstrapper {
            return bootstrapper.receive(env, wire, receiving_side, &packet);
        }
        let Some(process) = &mut self.process else { return env.close(wire, receiving_side) };
        if let Packet::Connect(port) = packet {
            process.accept(env, wire, port);
        } else if !process.receive(env, wire, &packet) {
            env.close(wire, receiving_side);
        }
    }
}

fn peering_settings(machine: &Node, config: &ReactorConfig) -> sunstar_peering::Settings {
    let ReactorConfig { cluster, node, incarnation, core, core_count, election_timeout, .. } =
        *config;
    let resp_address = Some(Port::Redis.address(machine.id));
    sunstar_peering::Settings {
        cluster,
        node,
        incarnation,
        core,
        core_count,
        election_timeout,
        peer_address: machine.new_addresses(&config.shard_map).map(|it| it.peer_address),
        admin_port: 0,
        resp_addresses: sunstar_peering::RespAddresses {
            cluster: resp_address,
            ..Default::default()
        },
        founding_config: machine.identity.founding_settings,
        encode_map,
        nonce_seed: [0; 32],
    }
}

/// Schedules an event for the disk's next completion.
fn schedule_disk_event(node: NodeId, disk: &Disk, env: &mut Environment) {
    if let Some(at) = disk.deadline() {
        env.schedule.push(at.max(env.now), Event::DiskCompletion { node, at });
    }
}

#[cfg(test)]
mod tests {
    use super::super::world::World;
    use super::*;

    #[test]
    fn a_node_that_lacks_a_replica_is_not_intact() {
        let (id, mut world) = (NodeId(1), World::new(7, ClusterSpec::small(1, 1)));
        while !world.nodes[&id].is_intact(&world.env.newest_map) {
            world.step();
        }
        let map = World::new(7, ClusterSpec::small(1, 2)).shard_map().clone();
        assert!(!world.nodes[&id].is_intact(&map));
    }

    #[test]
    fn stale_core_wakeup_is_ignored_after_a_restart_with_fewer_cores() {
        let id = NodeId(1);
        let mut world =
            World::new(7, ClusterSpec { core_counts: vec![3], ..ClusterSpec::small(1, 1) });
        let step_until = |world: &mut World, done: &dyn Fn(&Node) -> bool| {
            while !done(&world.nodes[&id]) {
                world.step();
            }
        };
        step_until(&mut world, &|node| node.process.is_some());
        let late = world.now() + Micros::from_secs(1);
        let World { nodes, env, .. } = &mut world;
        let node = nodes.get_mut(&id).expect("the only one");
        let process = node.process.as_mut().expect("it runs");
        process.core(CoreId(2)).busy_until = late;
        process.wake(env, CoreId(2));
        let earlier = process.id;
        node.set_core_count(1, false);
        world.kill(id);
        world.restart_in(Micros(1), id);
        let runs_anew =
            |process: &SimulatedProcess| process.id != earlier && process.core_count() == 1;
        step_until(&mut world, &|node| node.process.as_ref().is_some_and(runs_anew));
        assert!(world.now() < late, "the turn is still to come");
        while world.now() <= late {
            world.step();
        }
    }
}
