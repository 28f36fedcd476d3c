//! Lasting-fault runs ("sieges"), which require service *while* one fault persists.
//!
//! An ordinary run checks liveness only after its faults end, so it cannot detect work that waits for a fault to end.
//! Here slots move constantly, and the fault starts while some are frozen. During the fault:
//!
//! - no slot is unserved for five seconds, unless a group involved has lost its majority;
//! - writes succeed in every slot whose holder has a majority and free space, and TTLs are accurate (`GuaranteeProbe`);
//! - once the map stops changing, every slot reaches its owner, unless the fault affects its holder or owner.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, Micros, NodeId, SLOT_COUNT, Slot, SlotSet, Time};
use sunstar_placement::{GroupInfo, META};
use sunstar_reactor::PlacementOperation;

use super::fault_mix::random_duration;
use super::faults::Fault;
use super::network::HostRoute;
use super::world::World;

const SLOT_DOWNTIME_MAX: Micros = Micros::from_secs(5);

/// The time that the cluster gets to form before slots move.
pub(super) const WARM_UP_TIME: Micros = Micros::from_secs(3);

/// The time between two clock or process faults in µs; long enough for the previous fault to end.
const FAULT_INTERVAL_MICROS: Range<u64> = 3_500_000..5_000_000;

const PROCESS_DOWNTIME: RangeInclusive<Micros> =
    Micros::from_millis(5)..=Micros::from_millis(1_500);

const CLOCK_ERROR_RANGE: RangeInclusive<Micros> =
    Micros::from_secs(1)..=Micros::from_secs(3 * 86_400);

/// How often all even-numbered slots must be moved before the history of shard map changes exceeds its size limit.
const MOVES_TO_FILL_MAP_HISTORY: u32 = 6;

/// The kind of fault that persists throughout a lasting-fault run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LastingFaultKind {
    /// A kind of lasting fault chosen by the seed.
    Any,
    /// Only the link between the leaders of a migration's source and destination group is down.
    Link,
    /// The nodes of a migration's destination group have too little memory.
    Memory,
    /// The disks of a migration's destination group are full.
    Disk,
    /// A group is partitioned off for hundreds of shard map changes, in a cluster of up to 20 nodes and 60 groups.
    Laggard,
    /// Wall clocks are set wrong and later corrected, while processes pause and restart.
    Clocks,
    /// The session table of a migration's destination group is full, until the sessions expire.
    Sessions,
    /// Two of three nodes are lost, and an operator recovers the cluster from the third.
    Quorum,
    /// A migration's source or destination group is lost permanently. The run ends without it.
    Loss,
}

impl LastingFaultKind {
    /// Replaces `Any` with a fault kind picked by `seed`. `Laggard` is rarest, since its runs take 20 times as long.
    pub(super) fn concrete_kind(self, seed: u64) -> Self {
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

/// Injects one long-lasting fault into a simulation while it keeps migrating slots.
#[derive(Debug)]
pub(super) struct LastingFaultInjector {
    kind: LastingFaultKind,
    /// The slots that clients use.
    slots_with_client_keys: Vec<Slot>,
    /// When the shard map changes stop.
    moves_end_at: Time,
    /// The time of the next slot move, and the slots of the previous one.
    next_slot_move_at: Time,
    last_moved_slot_ranges: Vec<(u16, u16)>,
    /// The earliest time of the next fault, or `None` if no more follow.
    next_fault_at: Option<Time>,
    /// How many more times all even-numbered slots are to be moved to another group, which fragments the shard map.
    scattered_moves_left: u32,
    /// The offset of all correct wall clocks from their initial setting, in µs.
    wall_clock_offset_us: i64,
    random: fastrand::Rng,
}

/// The nodes, groups and slots that a lasting fault affects.
#[derive(Debug, Default)]
pub(super) struct FaultTargets {
    /// The nodes without free memory. A group with such a member rejects writes that need memory.
    nodes_out_of_memory: BTreeSet<NodeId>,
    nodes_with_full_disk: BTreeSet<NodeId>,
    /// The group whose session table is full, or is being filled.
    group_with_full_sessions: Option<GroupId>,
    isolated_nodes: BTreeSet<NodeId>,
    /// Slots that may be frozen for a migration to an isolated group, and so may stay unserved.
    slots_stuck_in_migration: SlotSet,
}

impl FaultTargets {
    /// Whether a node is on the majority side of the partition. The simulated operator uses only those nodes.
    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        !self.isolated_nodes.contains(&node)
    }
}

impl LastingFaultInjector {
    pub(super) fn new(
        kind: LastingFaultKind,
        slots_with_client_keys: Vec<Slot>,
        moves_end_at: Time,
        mut random: fastrand::Rng,
    ) -> Self {
        let next_slot_move_at = Time(WARM_UP_TIME.0);
        let next_fault_at = Some(next_slot_move_at + Micros(random.u64(..2_000_000)));
        Self {
            kind,
            slots_with_client_keys,
            moves_end_at,
            next_slot_move_at,
            last_moved_slot_ranges: Vec::new(),
            next_fault_at,
            scattered_moves_left: 0,
            wall_clock_offset_us: 0,
            random,
        }
    }

    /// Moves slots and injects the fault when they are due. Cheap otherwise.
    pub(super) fn poll(&mut self, world: &mut World) {
        let now = world.now();
        if now >= self.moves_end_at {
            return;
        }
        if now >= self.next_slot_move_at {
            let pause_max =
                if self.kind == LastingFaultKind::Laggard { 160_000 } else { 1_500_000 };
            // Sometimes start the next move while the slots of the previous one are still frozen.
            let pause_max = if self.random.u32(..3) == 0 { 10_000 } else { pause_max };
            self.next_slot_move_at = now + Micros(self.random.u64(1_000..pause_max));
            if world.admin_tasks_done() {
                self.move_slots(world);
            }
        }
        if self.next_fault_at.is_some_and(|at| at <= now) {
            self.inject(world);
        }
    }

    fn move_slots(&mut self, world: &mut World) {
        let groups: Vec<GroupId> = world.shard_map().groups.iter().map(|info| info.id).collect();
        // Scatter alternate slots only near the end of the run, since the many ranges make every later shard map large.
        if self.scattered_moves_left > 0 && world.now() + Micros::from_secs(2) > self.moves_end_at {
            return self.scatter_slots(world, &groups);
        }
        if self.last_moved_slot_ranges.is_empty() || self.random.u32(..3) > 0 {
            let mut around = |_| {
                let slots = &self.slots_with_client_keys;
                let first = slots[self.random.usize(..slots.len())].number();
                let more = if self.random.u32(..4) == 0 { self.random.u16(..60) } else { 0 };
                (first, (first + more).min(SLOT_COUNT - 1))
            };
            self.last_moved_slot_ranges = (0..3).map(&mut around).collect();
        }
        let to = groups[self.random.usize(..groups.len())];
        let slots = self.last_moved_slot_ranges.clone();
        world.edit_map(Fault::Move, PlacementOperation::Move { slots, to });
    }

    /// Gives every second slot to another group.
    fn scatter_slots(&mut self, world: &mut World, groups: &[GroupId]) {
        self.scattered_moves_left -= 1;
        let slots = (0..SLOT_COUNT).step_by(2).map(|slot| (slot, slot)).collect();
        let to = groups[self.scattered_moves_left as usize % groups.len()];
        world.edit_map(Fault::Move, PlacementOperation::Move { slots, to });
    }

    fn inject(&mut self, world: &mut World) {
        if self.kind == LastingFaultKind::Clocks {
            self.next_fault_at = Some(world.now() + Micros(self.random.u64(FAULT_INTERVAL_MICROS)));
            return self.inject_clock_fault(world);
        }
        if let Some(group) = world.fault_targets.group_with_full_sessions {
            let is_full = world.open_unused_sessions(group);
            world.fault_counts.add(Fault::SessionsFull, u64::from(is_full));
            self.next_fault_at = (!is_full).then_some(world.now() + Micros::from_millis(50));
            return;
        }
        let unserved = world.invariants.slot_owners.unserved_slots().next();
        let Some((slot, source, _)) = unserved else { return };
        let map = world.env.newest_map.clone();
        let members = |group| map.group(group).map_or_default(|info| info.members.clone());
        let destination = map.group_of(slot);
        match self.kind {
            LastingFaultKind::Link => {
                let leaders = [source, destination].map(|group| world.invariants.leader_of(group));
                let [Some(one), Some(other)] = leaders else { return };
                if one == other {
                    return;
                }
                world.cut_links(Fault::Bridge, &[(one, other), (other, one)]);
            }
            LastingFaultKind::Sessions => {
                return world.fault_targets.group_with_full_sessions = Some(destination);
            }
            LastingFaultKind::Quorum if world.lose_and_recover_quorum() => {}
            LastingFaultKind::Quorum => {
                return self.next_fault_at = Some(world.now() + SLOT_DOWNTIME_MAX);
            }
            LastingFaultKind::Memory => {
                for node in members(destination) {
                    world.fault_targets.nodes_out_of_memory.insert(node);
                    world.restart_with_memory_limit(node, Some(1 << self.random.u32(4..16)));
                }
            }
            LastingFaultKind::Disk => {
                for node in members(destination).into_iter().skip(self.random.usize(..2)) {
                    world.fault_targets.nodes_with_full_disk.insert(node);
                    world.fault_counts.increment(Fault::DiskFull);
                    world.node_mut(node).disk.set_full(true);
                }
            }
            _ => {
                let mut nodes = members(if self.random.bool() { source } else { destination });
                nodes.retain(|node| !members(META).contains(node));
                if nodes.len() < 2 {
                    return;
                }
                world.isolate_nodes(nodes);
                if self.kind == LastingFaultKind::Loss {
                    world.destroy_isolated_nodes();
                } else if self.random.bool() {
                    self.scattered_moves_left = MOVES_TO_FILL_MAP_HISTORY;
                }
            }
        }
        self.next_fault_at = None;
    }

    /// Injects one clock or process fault. At most one wall clock is wrong at a time.
    fn inject_clock_fault(&mut self, world: &mut World) {
        let nodes = world.members();
        let node = nodes[self.random.usize(..nodes.len())];
        let downtime = random_duration(&mut self.random, PROCESS_DOWNTIME);
        let ahead = random_duration(&mut self.random, CLOCK_ERROR_RANGE).0.cast_signed();
        let wrong = if self.random.bool() { ahead } else { -ahead };
        let what = self.random.u32(..7);
        if what < 2 {
            self.wall_clock_offset_us += wrong;
        }
        for &node in &nodes {
            world.set_wall_skew(node, self.wall_clock_offset_us);
        }
        match what {
            // Add a group, because its log timestamps will differ from those of the groups that existed before.
            0 if world.shard_map().groups.len() < 4 => {
                world.edit_map(Fault::Join, PlacementOperation::Join { groups: 1, lanes: 1 });
            }
            0 | 1 => {}
            2 => world.set_wall_skew(node, self.wall_clock_offset_us + wrong),
            3 => {
                world.kill(node);
                world.set_wall_skew(node, self.wall_clock_offset_us + wrong);
                world.restart_in(downtime, node);
            }
            // Restart all nodes with one clock set ahead, never behind. Log timestamps follow the slower of two nodes'
            // clocks, so with a clock behind, the downtime might not count as elapsed.
            4 => {
                for &node in &nodes {
                    world.kill(node);
                    world.restart_in(downtime, node);
                }
                world.set_wall_skew(node, self.wall_clock_offset_us + ahead);
            }
            5 => world.pause_for(node, downtime),
            _ => nodes.iter().for_each(|&node| world.pause_for(node, downtime)),
        }
    }
}

impl World {
    /// Returns a slot that has been unserved for too long, with the group that last served it.
    pub(super) fn long_unserved_slot(&self) -> Option<(Slot, GroupId)> {
        let mut unserved = self.invariants.slot_owners.unserved_slots();
        let found = unserved.find(|&(slot, source, since)| {
            since + SLOT_DOWNTIME_MAX < self.now()
                && !self.is_group_isolated(source)
                && !self.fault_targets.slots_stuck_in_migration.contains(slot)
        });
        found.map(|(slot, source, _)| (slot, source))
    }

    /// Returns a slot whose migration is unfinished, although the fault affects neither source nor destination group.
    pub(super) fn unmigrated_slot(&self) -> Option<Slot> {
        Slot::all().find(|&slot| {
            let owner = self.shard_map().group_of(slot);
            let holder = self.invariants.slot_owners.serving_group(slot);
            holder.is_some_and(|it| {
                it != owner && !self.is_group_affected(it) && !self.is_group_affected(owner)
            })
        })
    }

    /// Whether writes to `slot` must succeed despite the lasting fault.
    pub(super) fn must_accept_writes_to(&self, slot: Slot) -> bool {
        let holder = self.invariants.slot_owners.serving_group(slot);
        // During a migration, clients first ask the slot's new owner, which redirects them. So it must be reachable too.
        holder.is_some_and(|it| !self.is_group_affected(it))
            && !self.is_group_isolated(self.shard_map().group_of(slot))
    }

    /// Whether a slot is unreachable because a partition isolates a group.
    pub(super) fn is_slot_unreachable(&self, slot: Slot) -> bool {
        !self.fault_targets.isolated_nodes.is_empty() && !self.must_accept_writes_to(slot)
    }

    /// Undoes what `heal` leaves of the run's long-lasting fault: a full session table, or lowered memory limits.
    pub(super) fn end_lasting_fault(&mut self) {
        if self.fault_targets.group_with_full_sessions.is_some() {
            self.suspend_all();
        }
        for node in std::mem::take(&mut self.fault_targets).nodes_out_of_memory {
            self.restart_with_memory_limit(node, None);
        }
    }

    fn is_group_affected(&self, group: GroupId) -> bool {
        let FaultTargets { nodes_out_of_memory, nodes_with_full_disk, .. } = &self.fault_targets;
        self.shard_map().group(group).is_some_and(|info| {
            info.members.iter().any(|node| nodes_out_of_memory.contains(node))
                || loses_quorum_without(info, nodes_with_full_disk)
        }) || self.is_group_isolated(group)
            || self.fault_targets.group_with_full_sessions == Some(group)
    }

    fn is_group_isolated(&self, group: GroupId) -> bool {
        let isolated = &self.fault_targets.isolated_nodes;
        self.shard_map().group(group).is_some_and(|info| loses_quorum_without(info, isolated))
    }

    fn isolate_nodes(&mut self, nodes: Vec<NodeId>) {
        let others = self.members().into_iter().filter(|node| !nodes.contains(node));
        let routes =
            others.flat_map(|other| nodes.iter().flat_map(move |&it| [(it, other), (other, it)]));
        self.cut_links(Fault::Partition, &routes.collect::<Vec<HostRoute>>());
        self.fault_targets.isolated_nodes.extend(nodes);
        let map = self.env.newest_map.clone();
        let was_theirs = |slot: &Slot| {
            let owners =
                std::iter::successors(Some(map.group_of(*slot)), |&it| map.owner_before(*slot, it));
            owners.take(3).any(|owner| self.is_group_isolated(owner))
        };
        self.fault_targets.slots_stuck_in_migration = Slot::all().filter(was_theirs).collect();
    }

    fn destroy_isolated_nodes(&mut self) {
        self.fault_counts.increment(Fault::GroupLost);
        let isolated = &self.fault_targets.isolated_nodes;
        for node in self.nodes.values_mut().filter(|node| isolated.contains(&node.id)) {
            node.retire(&mut self.env);
        }
    }

    fn restart_with_memory_limit(&mut self, node: NodeId, memory_max: Option<u64>) {
        self.kill(node);
        self.node_mut(node).memory_max = memory_max;
        self.restart_in(*PROCESS_DOWNTIME.start(), node);
    }
}

fn loses_quorum_without(group: &GroupInfo, nodes: &BTreeSet<NodeId>) -> bool {
    group.members.iter().filter(|node| nodes.contains(node)).count() * 2 >= group.members.len()
}
