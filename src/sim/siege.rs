//! Runs in which one fault lasts, and service is demanded *while* it lasts.
//!
//! A storm asks for liveness only after its faults have ended, so it cannot see what waits for a fault to end. In a siege
//! slots move all the time, the fault strikes at a moment in which some are frozen, and it stays. Meanwhile:
//!
//! - no slot is served by nobody for five seconds, unless a group that it concerns has lost its majority;
//! - clients get writes done in every slot whose holder has a majority and room, and keys live as long as they are to
//!   (`witness`);
//! - when the map stops changing, every slot gets to its owner, unless holder or owner is a victim of the fault.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, Micros, NodeId, SLOT_COUNT, Slot, SlotSet, Time};
use sunstar_placement::{GroupInfo, META};
use sunstar_reactor::PlacementOperation;

use super::faults::Fault;
use super::network::Way;
use super::swarm::span;
use super::world::World;

/// So long a slot may be served by nobody.
const UNSERVED_MAX: Micros = Micros::from_secs(5);

/// So long the cluster has to form.
pub(super) const QUIET_AT_FIRST: Micros = Micros::from_secs(3);

/// Between two faults of clocks and processes, µs: the one before is over by then.
const BETWEEN_FAULTS: std::ops::Range<u64> = 3_500_000..5_000_000;

/// How long a process is down or paused.
const AWAY: (Micros, Micros) = (Micros::from_millis(5), Micros::from_millis(1_500));

/// How wrong a wall clock is.
const WRONG_BY: (Micros, Micros) = (Micros::from_secs(1), Micros::from_secs(3 * 86_400));

/// So many changes of all even slots are more than the shard master remembers.
const SCATTERINGS: u32 = 6;

/// The fault that lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Siege {
    /// One of the others, as the seed chooses.
    Any,
    /// The link between the leaders of a giver and a taker is down; everybody else is connected.
    Link,
    /// The nodes of a taker have too little memory.
    Memory,
    /// The disks of a taker are full.
    Disk,
    /// A group is cut off for hundreds of epochs, in a cluster of up to 20 nodes and 60 groups.
    Laggard,
    /// Wall clocks are wrong and are corrected, while processes pause and start anew.
    Clocks,
    /// A taker's session table is full, until the sessions expire.
    Sessions,
    /// Two of three nodes are lost, and an operator recovers the cluster from the third.
    Quorum,
    /// A giver or a taker is lost for good. The run ends without it.
    Loss,
}

impl Siege {
    /// The one that `seed` runs. Laggards take twenty times as long, and come least often.
    pub(super) fn of(self, seed: u64) -> Self {
        match (self, seed % 4) {
            (Self::Any, _) if seed % 51 == 4 => Self::Laggard,
            (Self::Any, _) if seed % 51 == 21 => Self::Sessions,
            (Self::Any, _) if seed % 17 == 5 => Self::Quorum,
            (Self::Any, _) if seed % 17 == 6 => Self::Loss,
            (Self::Any, 0) => Self::Link,
            (Self::Any, 1) => Self::Memory,
            (Self::Any, 2) => Self::Disk,
            (Self::Any, _) => Self::Clocks,
            (chosen, _) => chosen,
        }
    }
}

/// Who moves the slots and does the harm.
#[derive(Debug)]
pub(super) struct Besieger {
    kind: Siege,
    /// The slots that clients use.
    slots: Vec<Slot>,
    /// The map changes until then.
    until: Time,
    /// When it changes next, and the slots that moved last.
    move_at: Time,
    moved: Vec<(u16, u16)>,
    /// From then on the next fault strikes; nothing if there is none to come.
    strike_at: Option<Time>,
    /// Changes of all even slots that are still to come.
    scatterings: u32,
    /// How far the wall clocks that are right are ahead of where they began, µs.
    correction: i64,
    random: fastrand::Rng,
}

/// The nodes that a lasting fault has struck.
#[derive(Debug, Default)]
pub(super) struct Victims {
    /// They have no memory to spare: a group takes no writes that need some while one of them is a member.
    short_of_memory: BTreeSet<NodeId>,
    /// Their disks are full.
    full: BTreeSet<NodeId>,
    /// The group whose session table is full, or is being filled.
    crowded: Option<GroupId>,
    /// Nobody reaches them.
    cut_off: BTreeSet<NodeId>,
    /// Slots that may have been frozen for a group on those: it cannot be asked, so they wait.
    stranded: SlotSet,
}

impl Victims {
    /// Whether a node is with the majority: administrators ask no other.
    pub(super) fn is_reached(&self, node: NodeId) -> bool {
        !self.cut_off.contains(&node)
    }
}

impl Besieger {
    pub(super) fn new(
        kind: Siege,
        slots: Vec<Slot>,
        until: Time,
        mut random: fastrand::Rng,
    ) -> Self {
        let move_at = Time(QUIET_AT_FIRST.0);
        let strike_at = Some(move_at + Micros(random.u64(..2_000_000)));
        Self {
            kind,
            slots,
            until,
            move_at,
            moved: Vec::new(),
            strike_at,
            scatterings: 0,
            correction: 0,
            random,
        }
    }

    /// Does what is due. Cheap if nothing is.
    pub(super) fn go_on(&mut self, world: &mut World) {
        let now = world.now();
        if now >= self.until {
            return;
        }
        if now >= self.move_at {
            let pause_max = if self.kind == Siege::Laggard { 160_000 } else { 1_500_000 };
            // Some changes overtake the one before while its slots are frozen.
            let pause_max = if self.random.u32(..3) == 0 { 10_000 } else { pause_max };
            self.move_at = now + Micros(self.random.u64(1_000..pause_max));
            if world.is_governed() {
                self.move_slots(world);
            }
        }
        if self.strike_at.is_some_and(|at| at <= now) {
            self.strike(world);
        }
    }

    fn move_slots(&mut self, world: &mut World) {
        let groups: Vec<GroupId> = world.map().groups.iter().map(|info| info.id).collect();
        // Towards the end: every map behind them is large.
        if self.scatterings > 0 && world.now() + Micros::from_secs(2) > self.until {
            return self.scatter(world, &groups);
        }
        if self.moved.is_empty() || self.random.u32(..3) > 0 {
            let mut around = |_| {
                let first = self.slots[self.random.usize(..self.slots.len())].number();
                let more = if self.random.u32(..4) == 0 { self.random.u16(..60) } else { 0 };
                (first, (first + more).min(SLOT_COUNT - 1))
            };
            self.moved = (0..3).map(&mut around).collect();
        }
        let to = groups[self.random.usize(..groups.len())];
        world.wish(Fault::Move, PlacementOperation::Move { slots: self.moved.clone(), to });
    }

    /// Gives every second slot to another group.
    fn scatter(&mut self, world: &mut World, groups: &[GroupId]) {
        self.scatterings -= 1;
        let slots = (0..SLOT_COUNT).step_by(2).map(|slot| (slot, slot)).collect();
        let to = groups[self.scatterings as usize % groups.len()];
        world.wish(Fault::Move, PlacementOperation::Move { slots, to });
    }

    fn strike(&mut self, world: &mut World) {
        if self.kind == Siege::Clocks {
            self.strike_at = Some(world.now() + Micros(self.random.u64(BETWEEN_FAULTS)));
            return self.confuse_clocks(world);
        }
        if let Some(group) = world.victims.crowded {
            let is_full = world.leak_sessions(group);
            world.tally.add(Fault::SessionsFull, u64::from(is_full));
            self.strike_at = (!is_full).then_some(world.now() + Micros::from_millis(50));
            return;
        }
        let Some((slot, giver, _)) = world.invariants.owners.unserved().next() else { return };
        let map = world.out.map.clone();
        let members = |group| map.group(group).map(|info| info.members.clone()).unwrap_or_default();
        let taker = map.group_of(slot);
        match self.kind {
            Siege::Link => {
                let leaders = [giver, taker].map(|group| world.invariants.leader_of(group));
                let [Some(one), Some(other)] = leaders else { return };
                if one == other {
                    return;
                }
                world.cut_ways(Fault::Bridge, &[(one, other), (other, one)]);
            }
            Siege::Sessions => return world.victims.crowded = Some(taker),
            Siege::Quorum if world.lose_quorum() => {}
            Siege::Quorum => return self.strike_at = Some(world.now() + UNSERVED_MAX),
            Siege::Memory => {
                for node in members(taker) {
                    world.victims.short_of_memory.insert(node);
                    world.restart_with_memory(node, Some(1 << self.random.u32(4..16)));
                }
            }
            Siege::Disk => {
                for node in members(taker).into_iter().skip(self.random.usize(..2)) {
                    world.victims.full.insert(node);
                    world.tally.count(Fault::DiskFull);
                    world.node_mut(node).disk.fill(true);
                }
            }
            _ => {
                let mut nodes = members(if self.random.bool() { giver } else { taker });
                nodes.retain(|node| !members(META).contains(node));
                if nodes.len() < 2 {
                    return;
                }
                world.cut_off(nodes);
                if self.kind == Siege::Loss {
                    world.destroy_cut_off();
                } else if self.random.bool() {
                    self.scatterings = SCATTERINGS;
                }
            }
        }
        self.strike_at = None;
    }

    /// One thing at a time, and never more than one wall clock wrong.
    fn confuse_clocks(&mut self, world: &mut World) {
        let nodes = world.members();
        let node = nodes[self.random.usize(..nodes.len())];
        let away = span(&mut self.random, AWAY);
        let ahead = span(&mut self.random, WRONG_BY).0.cast_signed();
        let wrong = if self.random.bool() { ahead } else { -ahead };
        let what = self.random.u32(..7);
        if what < 2 {
            self.correction += wrong;
        }
        for &node in &nodes {
            world.set_wall_clock(node, self.correction);
        }
        match what {
            // A group that begins now has another log time than the others.
            0 if world.map().groups.len() < 4 => {
                world.wish(Fault::Join, PlacementOperation::Join { groups: 1, lanes: 1 });
            }
            0 | 1 => {}
            2 => world.set_wall_clock(node, self.correction + wrong),
            3 => {
                world.kill(node);
                world.set_wall_clock(node, self.correction + wrong);
                world.restart_in(away, node);
            }
            // A clock that is behind may hide an outage of all: of two that disagree the smaller counts.
            4 => {
                for &node in &nodes {
                    world.kill(node);
                    world.restart_in(away, node);
                }
                world.set_wall_clock(node, self.correction + ahead);
            }
            5 => world.pause_for(node, away),
            _ => nodes.iter().for_each(|&node| world.pause_for(node, away)),
        }
    }
}

impl World {
    /// A slot that nobody has served for too long, and who served it last.
    pub(super) fn neglected_slot(&self) -> Option<(Slot, GroupId)> {
        let mut unserved = self.invariants.owners.unserved();
        let found = unserved.find(|&(slot, giver, since)| {
            since + UNSERVED_MAX < self.now()
                && !self.is_cut_off(giver)
                && !self.victims.stranded.contains(slot)
        });
        found.map(|(slot, giver, _)| (slot, giver))
    }

    /// A slot that is not with its owner, although nothing keeps it from there.
    pub(super) fn stranded_slot(&self) -> Option<Slot> {
        Slot::all().find(|&slot| {
            let owner = self.map().group_of(slot);
            let holder = self.invariants.owners.server(slot);
            holder.is_some_and(|it| it != owner && !self.is_victim(it) && !self.is_victim(owner))
        })
    }

    /// Whether clients may demand that a write to the slot gets done.
    pub(super) fn owes_service(&self, slot: Slot) -> bool {
        let holder = self.invariants.owners.server(slot);
        // Clients find the holder by asking the owner.
        holder.is_some_and(|it| !self.is_victim(it)) && !self.is_cut_off(self.map().group_of(slot))
    }

    /// Whether a slot is out of reach because of a group that is cut off.
    pub(super) fn is_lost(&self, slot: Slot) -> bool {
        !self.victims.cut_off.is_empty() && !self.owes_service(slot)
    }

    /// The lasting fault ends, as far as healing does not see to that.
    pub(super) fn lift_siege(&mut self) {
        if self.victims.crowded.is_some() {
            self.suspend();
        }
        for node in std::mem::take(&mut self.victims).short_of_memory {
            self.restart_with_memory(node, None);
        }
    }

    fn is_victim(&self, group: GroupId) -> bool {
        let Victims { short_of_memory, full, .. } = &self.victims;
        self.map().group(group).is_some_and(|info| {
            info.members.iter().any(|node| short_of_memory.contains(node))
                || has_most_in(info, full)
        }) || self.is_cut_off(group)
            || self.victims.crowded == Some(group)
    }

    fn is_cut_off(&self, group: GroupId) -> bool {
        self.map().group(group).is_some_and(|info| has_most_in(info, &self.victims.cut_off))
    }

    fn cut_off(&mut self, nodes: Vec<NodeId>) {
        let others = self.members().into_iter().filter(|node| !nodes.contains(node));
        let ways =
            others.flat_map(|other| nodes.iter().flat_map(move |&it| [(it, other), (other, it)]));
        self.cut_ways(Fault::Partition, &ways.collect::<Vec<Way>>());
        self.victims.cut_off.extend(nodes);
        let map = self.out.map.clone();
        let was_theirs = |slot: &Slot| {
            let owners =
                std::iter::successors(Some(map.group_of(*slot)), |&it| map.owner_before(*slot, it));
            owners.take(3).any(|owner| self.is_cut_off(owner))
        };
        self.victims.stranded = Slot::all().filter(was_theirs).collect();
    }

    /// The nodes that are cut off never come back.
    fn destroy_cut_off(&mut self) {
        self.tally.count(Fault::GroupLost);
        for node in self.nodes.values_mut().filter(|node| self.victims.cut_off.contains(&node.id)) {
            node.retire(&mut self.out);
        }
    }

    fn restart_with_memory(&mut self, node: NodeId, memory_max: Option<u64>) {
        self.kill(node);
        self.node_mut(node).memory_max = memory_max;
        self.restart_in(AWAY.0, node);
    }
}

fn has_most_in(group: &GroupInfo, nodes: &BTreeSet<NodeId>) -> bool {
    group.members.iter().filter(|node| nodes.contains(node)).count() * 2 >= group.members.len()
}
