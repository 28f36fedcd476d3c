//! A node: a machine with a clock and a disk, and a process that runs on it or does not.

use std::rc::Rc;

use sunstar_base::{ClusterId, CoreId, Incarnation, Micros, NodeId, Time};
use sunstar_peering::{Founding, Known, Peering};
use sunstar_placement::ShardMap;
use sunstar_reactor::map_bytes::encode_map;
use sunstar_reactor::{AdminAnswer, Input, Offline, Reactor, ReactorConfig, RecoverError};
use sunstar_wal::Superblock;

use super::clock::NodeClock;
use super::disk::{Disk, Done, Files, Lost, Refusal, Settings, Speed, Start};
use super::event::{Event, Life};
use super::hardware::{Bottleneck, Intake};
use super::letter::Letter;
use super::network::Delivery;
use super::packet::{Packet, Port};
use super::peers::stored;
use super::process::{Core, Process};
use super::seeker::Seeker;
use super::shape::Shape;
use super::surroundings::Surroundings;
use super::turn::{Reach, Turned};

/// The cluster of a world's first nodes.
pub(super) const CLUSTER: ClusterId = ClusterId(0x5075_a235);

/// A machine.
#[derive(Debug)]
pub(super) struct Node {
    /// The number in the machine's addresses. Outside `lives` it is also the node's name.
    pub(super) id: NodeId,
    pub(super) identity: Identity,
    pub(super) clock: NodeClock,
    pub(super) disk: Disk,
    /// What it goes by as long as its disk keeps no later one: of the first start, or what it was told when
    /// it joined or returned with a blank disk.
    first_map: ShardMap,
    /// Whether a running cluster has told it that map.
    was_told: bool,
    /// Cores that its processes are started with.
    smp: u16,
    /// Whether the next one dies while it moves the groups to other cores, if it does that.
    dies_on_the_way: bool,
    /// Whether the machine has power.
    powered: bool,
    pub(super) process: Option<Process>,
    /// A process that has not found its cluster yet, in the place of `process`.
    pub(super) seeker: Option<Seeker>,
    /// What administrators are answered.
    pub(super) answers: Vec<AdminAnswer>,
    /// What it is to the cluster.
    pub(super) standing: Standing,
    /// The memory that it is started with, for all its cores, if it is not the shape's.
    pub(super) memory_max: Option<u64>,
}

/// The node that a machine runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Identity {
    pub(super) cluster: ClusterId,
    pub(super) name: NodeId,
    /// The founding settings, if `Bootstrap` has let this disk take part in a first start.
    pub(super) founding: Option<Founding>,
}

/// A node's data directory while it is not mounted, with the first map that it had been given.
#[derive(Debug)]
pub(super) struct Unmounted {
    files: Files,
    identity: Identity,
    first_map: ShardMap,
    was_told: bool,
}

/// What a node is to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// It was asked to join, and has not been started.
    Newcomer,
    /// It belongs to it.
    Member,
    /// It was removed, and never starts again.
    Retired,
}

/// Why a process does not start.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// What is on the disk cannot be used.
    #[error(transparent)]
    Disk(#[from] Refusal),
    /// A reactor cannot start from it.
    #[error(transparent)]
    Reactor(#[from] RecoverError),
}

impl Node {
    pub(super) fn new(
        id: NodeId,
        smp: u16,
        first_map: ShardMap,
        clock: NodeClock,
        random: &mut fastrand::Rng,
    ) -> Self {
        Self {
            id,
            clock,
            disk: Disk::new(Speed::default(), random.fork()),
            first_map,
            was_told: false,
            smp,
            dies_on_the_way: false,
            powered: true,
            process: None,
            seeker: None,
            identity: Identity { cluster: CLUSTER, name: id, founding: None },
            answers: Vec::new(),
            standing: Standing::Member,
            memory_max: None,
        }
    }

    /// What its clock shows.
    pub(super) fn time(&self, out: &Surroundings) -> Time {
        self.clock.read(out.now)
    }

    /// Starts its process from what its disk holds.
    ///
    /// # Errors
    /// If it cannot start from that.
    pub(super) fn start(&mut self, out: &mut Surroundings, shape: &Shape) -> Result<(), Failure> {
        assert!(self.process.is_none(), "{} runs", self.id);
        let now = self.time(out);
        let Start { superblock, map, cores, formatted, .. } = self.open_disk(shape)?;
        let (map, mut started) = (Rc::new(map), Vec::new());
        for (core, recovered) in (0..).map(CoreId).zip(cores) {
            let config = self.config(core, now, shape, &map, &superblock);
            let peering =
                Peering::new(now, peering_settings(self, &config), map.clone(), stored(&self.disk));
            let transport =
                out.gateways.map(|gateways| gateways.open(&config, self.id, map.clone(), now));
            let mut reactor = Reactor::new(now, config, recovered)?;
            reactor.set_limits(shape.limits);
            reactor.note_cpu_wait(shape.cpu_wait);
            reactor.step(now, Input::LimitMesh { nodes: shape.mesh_max });
            reactor.step(now, Input::HoldVersion { newest: out.version_max });
            if shape.gathers {
                reactor.step(now, Input::GatherAtFirstStart);
            }
            if shape.is_supervised {
                reactor.step(now, Input::SuperviseAtFirstStart { balances: false });
            }
            let intake = shape.hardware.map(Intake::new);
            started.push(Core { intake, ..Core::new(reactor, peering, transport) });
        }
        if let Some(hardware) = shape.hardware.filter(|_| !out.network.has_link(self.id)) {
            out.network.set_link(self.id, hardware.link_bytes_per_us);
            self.disk.bandwidth = Bottleneck::new(hardware.disk_bytes_per_us);
        }
        if !std::mem::replace(&mut self.powered, true) {
            out.network.lighten(out.now, self.id);
        }
        let life = out.next_life();
        let process = Process::new(self.id, superblock.incarnation, life, started);
        let process = self.process.insert(process);
        (process.has_formatted, process.free_bytes) = (formatted, shape.free_bytes);
        out.trace.say(out.now, || format!("{} starts", self.id));
        out.plan_in(Micros(1), Event::Tick { node: self.id, life });
        Ok(())
    }

    /// Its cores as `recover-quorum` finds them while no process runs.
    pub(super) fn open_offline(
        &mut self,
        out: &Surroundings,
        shape: &Shape,
    ) -> Result<Vec<Offline>, Failure> {
        let Start { superblock, map, cores, .. } = self.open_disk(shape)?;
        let config = |core| self.config(CoreId(core), self.time(out), shape, &map, &superblock);
        (0..).zip(cores).map(|(core, found)| Ok(Offline::recover(config(core), found)?)).collect()
    }

    fn open_disk(&mut self, shape: &Shape) -> Result<Start, Refusal> {
        let settings = Settings {
            cluster: self.identity.cluster,
            node: self.identity.name,
            map: &self.first_map,
            joins: self.was_told,
            smp: self.smp,
            segment_bytes: shape.segment_bytes,
            dies_on_the_way: std::mem::take(&mut self.dies_on_the_way),
        };
        self.disk.start(&settings)
    }

    fn config(
        &self,
        core: CoreId,
        now: Time,
        shape: &Shape,
        map: &ShardMap,
        superblock: &Superblock,
    ) -> ReactorConfig {
        let wall_offset = self.clock.wall_offset();
        let incarnation = superblock.incarnation;
        ReactorConfig {
            cluster: self.identity.cluster,
            node: self.identity.name,
            incarnation,
            core,
            smp: superblock.smp,
            shard_map: map.clone(),
            seed: wall_offset ^ now.0 ^ incarnation.0.rotate_left(u32::from(core.0)),
            wall_offset,
            election_timeout: shape.election_timeout,
            heartbeat_interval: shape.heartbeat_interval,
            lease: shape.lease,
            segment_bytes: shape.segment_bytes,
            log_seed: superblock.log_seed,
            log_writes_in_flight_max: 4,
            live_segments_max: shape.live_segments_max,
            entries_memory_max: shape.entries_memory_max,
            memory_max: self.memory_max.unwrap_or(shape.memory_max),
            piece_bytes: shape.piece_bytes,
        }
    }

    pub(super) fn smp(&self) -> u16 {
        self.smp
    }

    /// Its next process has so many cores, and perhaps dies on the way to having them.
    pub(super) fn set_smp(&mut self, smp: u16, dies_on_the_way: bool) {
        (self.smp, self.dies_on_the_way) = (smp, dies_on_the_way);
    }

    /// Its process and what that acts on, if it runs and does not stand still.
    fn attentive<'a>(
        &'a mut self,
        out: &'a mut Surroundings,
    ) -> Option<(&'a mut Process, Reach<'a>)> {
        let (now, wall_offset) = (self.time(out), self.clock.wall_offset());
        let Self { process, disk, answers, .. } = self;
        let process = process.as_mut().filter(|process| !process.stands_still())?;
        Some((process, Reach { out, disk, answers, now, wall_offset }))
    }

    /// Whether it runs, and none of its replicas doubts anything.
    pub(super) fn is_certain(&self) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|process| process.cores().all(|core| is_certain(&core.reactor)))
    }

    /// Whether it would run, and none of its replicas would doubt anything, were it started from what its
    /// disk holds now.
    pub(super) fn would_be_certain(&self, out: &Surroundings, shape: &Shape) -> bool {
        let Ok((superblock, cores)) = self.disk.examine() else { return false };
        let Ok(kept) = self.disk.kept_map() else { return false };
        let map = kept.as_ref().unwrap_or(&self.first_map);
        let now = self.time(out);
        (0..).map(CoreId).zip(cores).all(|(core, recovered)| {
            let config = self.config(core, now, shape, map, &superblock);
            let reactor = Reactor::new(now, config, recovered);
            reactor.is_ok_and(|reactor| is_certain(&reactor))
        })
    }

    /// Lets another node's new disk in, durably. Returns whether it counts here from now on.
    pub(super) fn let_in(
        &mut self,
        out: &mut Surroundings,
        node: NodeId,
        incarnation: Incarnation,
    ) -> bool {
        let Some((process, mut reach)) = self.attentive(out) else { return false };
        let peering = &mut process.core(CoreId(0)).peering;
        let stored = peering.replace(reach.clocks(), node, incarnation, reach.disk);
        process.pump_peering(CoreId(0), &mut reach);
        process.wake(reach.out, CoreId(0));
        stored.is_ok()
    }

    /// Whether its process, or the next one, knows that this disk of another node counts.
    pub(super) fn counts(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let known = |known: Known| known.incarnation == incarnation && known.generation > 0;
        stored(&self.disk).known(node).is_some_and(known)
    }

    /// It joins, or returns with a blank disk: this is what it is told before it formats that.
    pub(super) fn is_told(&mut self, map: ShardMap) {
        assert!(self.process.is_none(), "{} runs", self.id);
        (self.first_map, self.was_told, self.standing) = (map, true, Standing::Member);
    }

    /// Has the next start format the blank disk as this node, with this map.
    pub(super) fn enrol(&mut self, identity: Identity, map: ShardMap) {
        (self.identity, self.first_map, self.was_told) =
            (identity, map, identity.founding.is_none());
    }

    /// A copy of its data directory, as a snapshot of the volume would have it.
    pub(super) fn copy_disk(&self) -> Unmounted {
        self.directory(self.disk.copy())
    }

    /// Takes its data directory away, and leaves a blank one.
    pub(super) fn unmount(&mut self) -> Unmounted {
        let files = self.disk.mount(Files::default());
        self.directory(files)
    }

    fn directory(&self, files: Files) -> Unmounted {
        Unmounted {
            files,
            identity: self.identity,
            first_map: self.first_map.clone(),
            was_told: self.was_told,
        }
    }

    /// Gives it that directory back. The one that it had meanwhile is lost.
    pub(super) fn remount(
        &mut self,
        Unmounted { files, identity, first_map, was_told }: Unmounted,
    ) {
        self.disk.mount(files);
        (self.identity, self.first_map, self.was_told) = (identity, first_map, was_told);
    }

    /// It was removed: its process ends, and there will be no other.
    pub(super) fn retire(&mut self, out: &mut Surroundings) {
        self.kill(out);
        self.standing = Standing::Retired;
    }

    /// The process of that life, if it runs.
    fn alive(&mut self, life: Life) -> Option<&mut Process> {
        self.process.as_mut().filter(|process| process.life == life)
    }

    /// Its process dies, if it runs. Returns whether it did.
    pub(super) fn kill(&mut self, out: &mut Surroundings) -> bool {
        if let Some(seeker) = self.seeker.take() {
            seeker.end(out);
        }
        let Some(process) = self.process.take() else { return false };
        self.disk.kill();
        for (wire, side) in process.all_wires() {
            out.network.close_abruptly(out.now, wire, side);
        }
        true
    }

    /// The machine loses its power, whether a process runs or not. Returns what the disk lost.
    pub(super) fn lose_power(&mut self, out: &mut Surroundings) -> Lost {
        self.powered = false;
        if let Some(process) = self.process.take() {
            for (wire, side) in process.all_wires() {
                out.network.darken(wire, side);
            }
        }
        self.disk.power_loss()
    }

    /// The process stands still from now on. Returns whether it ran before.
    pub(super) fn pause(&mut self) -> Option<Life> {
        let process = self.process.as_mut()?;
        process.pause().then_some(process.life)
    }

    /// The process of that life goes on.
    pub(super) fn resume(&mut self, out: &mut Surroundings, life: Option<Life>) {
        let Self { process: Some(process), id, .. } = self else { return };
        let meant = life.is_none_or(|life| process.life == life);
        if meant && process.resume(out) {
            out.trace.say(out.now, || format!("{id} goes on"));
            let life = process.life;
            out.plan_in(Micros(1), Event::Tick { node: *id, life });
        }
    }

    /// The disk completes what it was asked, and is held no longer.
    pub(super) fn release_disk(&mut self, out: &mut Surroundings) {
        self.disk.hold(false);
        plan_disk(self.id, &self.disk, out);
    }

    /// A core takes a turn. Returns what became of it.
    pub(super) fn turn(&mut self, out: &mut Surroundings, life: Life, core: CoreId) -> Turned {
        // An earlier life's turn: this one may not even have such a core.
        let Some(process) = self.alive(life) else { return Turned::Nothing };
        process.core(core).waking = false;
        let Some((process, mut reach)) = self.attentive(out) else { return Turned::Nothing };
        let disk_due = reach.disk.deadline();
        let turned = process.turn(core, &mut reach);
        if turned != Turned::Nothing || self.disk.deadline() != disk_due {
            plan_disk(self.id, &self.disk, out);
        }
        turned
    }

    /// A letter from another core arrives.
    pub(super) fn letter(
        &mut self,
        out: &mut Surroundings,
        life: Life,
        core: CoreId,
        letter: Letter,
    ) {
        if let Some(process) = self.alive(life) {
            process.give(out, core, letter);
        }
    }

    /// The process looks at its clock.
    pub(super) fn tick(&mut self, out: &mut Surroundings, life: Life) {
        let attentive = self.attentive(out).filter(|(process, _)| process.life == life);
        let Some((process, mut reach)) = attentive else { return };
        let disk_due = reach.disk.deadline();
        let next = process.tick(&mut reach);
        if self.disk.deadline() != disk_due {
            plan_disk(self.id, &self.disk, out);
        }
        let at = self.clock.when(next).max(out.now + Micros(1));
        out.schedule.plan(at, Event::Tick { node: self.id, life });
    }

    /// The disk is done with something. Returns whether the process died of it.
    pub(super) fn disk_done(&mut self, out: &mut Surroundings, at: Time) -> bool {
        if self.disk.deadline() != Some(at) {
            return false;
        }
        while let Some((core, done)) = self.disk.poll(out.now) {
            if done == Done::WriteFailed {
                return self.kill(out);
            }
            if let Some(process) = &mut self.process {
                process.give(out, core, Letter::Disk(done));
            }
        }
        plan_disk(self.id, &self.disk, out);
        false
    }

    /// Something arrives from the network.
    pub(super) fn deliver(&mut self, out: &mut Surroundings, delivery: Delivery) {
        let Delivery { wire, side, packet, .. } = delivery;
        if !self.powered {
            return out.network.darken(wire, side);
        }
        if let Some(seeker) = &mut self.seeker {
            return seeker.receive(out, wire, side, &packet);
        }
        let Some(process) = &mut self.process else { return out.close(wire, side) };
        if let Packet::Call(port) = packet {
            process.accept(out, wire, port);
        } else if !process.receive(out, wire, &packet) {
            out.close(wire, side);
        }
    }
}

fn peering_settings(machine: &Node, config: &ReactorConfig) -> sunstar_peering::Settings {
    let ReactorConfig { cluster, node, incarnation, core, smp, election_timeout, .. } = *config;
    let resp_address = Some(Port::Redis.of(machine.id));
    sunstar_peering::Settings {
        cluster,
        node,
        incarnation,
        core,
        smp,
        election_timeout,
        resp_address,
        plain_address: None,
        founding: machine.identity.founding,
        encode_map,
    }
}

fn is_certain(reactor: &Reactor) -> bool {
    reactor.replicas().all(|replica| replica.certain)
}

/// Has the disk looked at when it is done with something.
fn plan_disk(node: NodeId, disk: &Disk, out: &mut Surroundings) {
    if let Some(at) = disk.deadline() {
        out.schedule.plan(at.max(out.now), Event::Disk { node, at });
    }
}

#[cfg(test)]
mod tests {
    use super::super::world::World;
    use super::*;

    #[test]
    fn a_turn_of_an_earlier_life_means_nothing_to_one_with_fewer_cores() {
        let id = NodeId(1);
        let mut shape = Shape::small(1, 1);
        shape.cores = vec![3];
        let mut world = World::new(7, shape);
        let step_until = |world: &mut World, done: &dyn Fn(&Node) -> bool| {
            while !done(&world.nodes[&id]) {
                world.step();
            }
        };
        step_until(&mut world, &|node| node.process.is_some());
        let late = world.now() + Micros::from_secs(1);
        let World { nodes, out, .. } = &mut world;
        let node = nodes.get_mut(&id).expect("the only one");
        let process = node.process.as_mut().expect("it runs");
        process.core(CoreId(2)).busy_until = late;
        process.wake(out, CoreId(2));
        let earlier = process.life;
        node.set_smp(1, false);
        world.kill(id);
        world.restart_in(Micros(1), id);
        let runs_anew = |process: &Process| process.life != earlier && process.smp() == 1;
        step_until(&mut world, &|node| node.process.as_ref().is_some_and(runs_anew));
        assert!(world.now() < late, "the turn is still to come");
        while world.now() <= late {
            world.step();
        }
    }
}
