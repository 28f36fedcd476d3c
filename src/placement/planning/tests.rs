//! Tests the supervisor against a model cluster that follows the map instantly. No step may reduce a group's fault
//! tolerance, or give a replica to a node that is down.

mod core_groups;
mod group_size;
mod growth;

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, NodeId, Slot, Time, WallTime};
use sunstar_testbed::extent;

use super::*;
use crate::layout_owners::tests::node_info;
use crate::{
    BackupEntry, BackupName, CatalogueChange, Command, GroupInfo, Layout, META, Master, NodeTasks,
    PlacementStep, PolicyChange, PolicyOverrides, Refusal, Schedule, ShardMap,
};

const SLOT_BYTES: u64 = 64 << 10;

struct World {
    master: Master,
    placement_supervisor: Supervisor,
    now_s: u64,
    reports: BTreeMap<NodeId, NodeState>,
    /// The nodes that are down, each with the second in which it failed.
    down_since: BTreeMap<NodeId, u64>,
    rejected_nodes: Vec<NodeId>,
    /// Returns a slot's bytes and commands per second.
    slot_usage: fn(u16) -> (u64, u64),
    /// A scale factor for the bytes from `slot_usage`, in percent.
    fill_percent: u64,
    /// The percentage of each group's bytes that may not be evicted, or `None` if nodes do not report it.
    unevictable_percent: Option<u64>,
    /// Groups that their leaders leave out of reports.
    unreported_groups: BTreeSet<GroupId>,
    /// The replicas that await deletion after a map change, as (node, group, bytes), and the deletion time in seconds.
    unmapped_replicas: (Vec<(NodeId, GroupId, u64)>, u64),
    step_descriptions: Vec<String>,
    tasks: Vec<(NodeId, NodeTasks)>,
}

impl World {
    /// Creates a cluster whose slots start in few groups, and get spread over all nodes however little data they hold.
    fn new(nodes: u64, zones: u64) -> Self {
        let mut world = Self::with_initial_map(nodes, zones);
        _ = world.apply(&Command::Arrange(Layout::New));
        let mut map = world.shard_map().clone();
        map.layout = Layout::Manual;
        world.master = Master::new(map);
        world.set_policy(PolicyOverrides::for_new_cluster(true)).unwrap();
        world
    }

    /// Creates a cluster with its initial map. Pairs of nodes share a zone, which is the worst case for that map.
    fn with_initial_map(nodes: u64, zones: u64) -> Self {
        let map =
            ShardMap::initial((1..=nodes).map(node_info).collect(), nodes.try_into().unwrap());
        let mut world = Self {
            master: Master::new(map.unwrap()),
            placement_supervisor: Supervisor::default(),
            now_s: 0,
            reports: BTreeMap::new(),
            down_since: BTreeMap::new(),
            rejected_nodes: Vec::new(),
            slot_usage: |_| (SLOT_BYTES, 0),
            fill_percent: 100,
            unevictable_percent: Some(0),
            unreported_groups: BTreeSet::new(),
            unmapped_replicas: (Vec::new(), 0),
            step_descriptions: Vec::new(),
            tasks: Vec::new(),
        };
        for id in 1..=nodes {
            let zone = ((id - 1) / 2).checked_rem(zones);
            world.start(id, &zone.map_or(String::new(), |it| format!("z{it}")));
        }
        world
    }

    fn new_converged(nodes: u64, zones: u64) -> Self {
        let mut world = Self::new(nodes, zones);
        world.converge();
        world
    }

    fn shard_map(&self) -> &ShardMap {
        self.master.map()
    }

    fn now(&self) -> Time {
        Time(self.now_s * 1_000_000)
    }

    fn report_mut(&mut self, id: u64) -> &mut NodeState {
        self.reports.get_mut(&NodeId(id)).unwrap()
    }

    fn start(&mut self, id: u64, zone: &str) {
        let state = NodeState { zone: zone.to_owned(), memory: 4 << 30, ..NodeState::default() };
        self.reports.insert(NodeId(id), state);
    }

    fn join(&mut self, id: u64, zone: &str) {
        self.apply(&Command::AddNodeIn(node_info(id), zone.to_owned())).unwrap();
        self.start(id, zone);
    }

    fn kill(&mut self, ids: impl IntoIterator<Item = u64>) {
        self.down_since.extend(ids.into_iter().map(|id| (NodeId(id), self.now_s)));
    }

    fn set_policy(&mut self, settings: PolicyOverrides) -> Result<u64, Refusal> {
        self.apply(&Command::SetPolicy(PolicyChange { settings, ..PolicyChange::default() }))
    }

    fn set_replace_after(&mut self, seconds: u32) {
        let replace_after_s = Some(seconds);
        self.set_policy(PolicyOverrides { replace_after_s, ..PolicyOverrides::default() }).unwrap();
    }

    fn apply(&mut self, command: &Command) -> Result<u64, Refusal> {
        self.master.apply(command, WallTime(self.now_s * 1_000_000))
    }

    fn live_members(&self, group: &GroupInfo) -> Vec<NodeId> {
        group.members.iter().copied().filter(|it| !self.down_since.contains_key(it)).collect()
    }

    /// Returns each group's usage report, with the leader that would send it.
    fn group_usages(&self) -> Vec<(NodeId, GroupUsage)> {
        let (map, mut slots) = (self.master.map(), BTreeMap::<GroupId, Vec<u16>>::new());
        for (first, last, group) in map.ranges() {
            slots.entry(group).or_default().extend(first..=last);
        }
        let part = |slots: &[u16]| {
            let usages = slots.iter().map(|&it| (self.slot_usage)(it));
            let (bytes, commands) = usages.fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
            let run = (slots[0], slots[slots.len() - 1]);
            RangeUsage { run, bytes: bytes * self.fill_percent / 100, commands }
        };
        let usage = |group: &GroupInfo| {
            let (reached, slots) =
                (self.live_members(group), slots.get(&group.id).map_or(&[][..], |it| it));
            let leader = reached.iter().copied().max_by_key(|&it| it == group.preferred_leader)?;
            let parts = slots.chunks(slots.len().div_ceil(32).max(1)).map(part).collect();
            let has_majority = 2 * reached.len() > group.members.len();
            let usage = GroupUsage { group: group.id, epoch: map.epoch, reached, parts };
            (has_majority && !self.unreported_groups.contains(&group.id)).then_some((leader, usage))
        };
        map.all_groups().filter_map(usage).collect()
    }

    /// Simulates `seconds`, and returns the descriptions of the steps taken.
    fn run(&mut self, seconds: u64) -> Vec<String> {
        for _ in 0..seconds / 2 {
            self.now_s += 2;
            let (now, usages) = (self.now(), self.group_usages());
            let Some(&(leader, _)) = usages.iter().find(|it| it.1.group == META) else { continue };
            let down: Vec<_> =
                self.down_since.iter().map(|(&node, at)| (node, self.now_s - at)).collect();
            let mut up: Vec<_> = self.reports.keys().copied().collect();
            up.retain(|it| !self.down_since.contains_key(it));
            let (map, sizes) = (self.master.map(), self.group_sizes());
            for &node in &up {
                let groups =
                    usages.iter().filter(|it| it.0 == node).map(|it| it.1.clone()).collect();
                let held = map.all_groups().filter(|it| it.members.contains(&node));
                let held = held.map(|it| (it.id, sizes.get(&it.id).copied().unwrap_or(0)));
                let partial = &self.reports[&node].partial;
                let held = held.map(|it| if partial.contains(&it.0) { (it.0, 0) } else { it });
                let (leftovers, until) = &self.unmapped_replicas;
                let leftovers = leftovers.iter().filter(|it| it.0 == node && self.now_s < *until);
                let replicas: Vec<_> = held.chain(leftovers.map(|it| (it.1, it.2))).collect();
                let kept =
                    |it: &(GroupId, u64)| Some((it.0, it.1 * self.unevictable_percent? / 100));
                let kept = replicas.iter().filter_map(kept).collect();
                let (down, refused) = (down.clone(), self.rejected_nodes.clone());
                let configured = self.reports[&node].clone();
                let state = NodeState { replicas, kept, down, refused, groups, ..configured };
                self.placement_supervisor.record_report(now, map, node, state);
            }
            let groups_matching_map = &map.all_groups().map(|it| it.id).collect();
            let master = &self.master;
            let view = MasterView { master, leader, groups_matching_map };
            let command = self.placement_supervisor.replan(now, WallTime(now.0), view);
            command.inspect(|command| self.apply_and_check(command));
            let tasks_of = |node| (node, self.placement_supervisor.respond(node, leader).chores);
            let tasks = up.into_iter().take(9).map(tasks_of);
            self.tasks.extend(tasks.filter(|it| it.1 != NodeTasks::default()));
        }
        std::mem::take(&mut self.step_descriptions)
    }

    fn apply_and_check(&mut self, command: &Command) {
        let (before, held) = (self.master.map().clone(), self.bytes_by_node());
        self.apply(command).unwrap();
        self.assert_none_is_overfilled(&held, command);
        if let Command::Take(PlacementStep { reason, .. }) = command.without_amendment() {
            self.step_descriptions.push(reason.clone());
            let owners = Slot::all().map(|it| (before.group_of(it), self.shard_map().group_of(it)));
            self.assert_fault_tolerance(&before, owners.chain([(META, META)]).collect(), reason);
        }
    }

    /// Asserts that `command` overfills no node, with a margin because the supervisor knows sizes only per slot range.
    fn assert_none_is_overfilled(&self, before: &BTreeMap<NodeId, u64>, command: &Command) {
        for (node, bytes) in self.bytes_by_node() {
            let memory = self.reports[&node].memory;
            let is_ok =
                bytes <= before.get(&node).copied().unwrap_or(0) || bytes <= memory / 100 * 92;
            assert!(is_ok, "{node} gets {bytes} of {memory} by {command:?}");
        }
    }

    /// Asserts that fault tolerance has not dropped. `pairs` maps groups of `before` to their successors.
    fn assert_fault_tolerance(
        &self,
        before: &ShardMap,
        pairs: BTreeSet<(GroupId, GroupId)>,
        why: &str,
    ) {
        let (after, zones) = (self.master.map(), &self.master.policy().zones);
        // Count all members, the live members, and the live members that survive the worst zone loss.
        let strength = |group: &GroupInfo| {
            let up = self.live_members(group);
            let beside = |node: &NodeId| {
                let zone = zones.get(node);
                let shares_zone = |other: &NodeId| zone.is_some() && zones.get(other) == zone;
                up.iter().filter(|it| *it == node || shares_zone(it)).count()
            };
            [group.members.len(), up.len(), up.len() - up.iter().map(beside).max().unwrap_or(0)]
        };
        for (old, new) in pairs {
            let [old, new] =
                [(before, old), (after, new)].map(|(map, id)| strength(map.group(id).unwrap()));
            assert!(old.iter().zip(new).all(|(old, new)| *old <= new), "{old:?} to {new:?}: {why}");
        }
    }

    /// Runs until a minute passes without a step.
    fn converge(&mut self) -> Vec<String> {
        let mut steps = Vec::new();
        while let more @ [_, ..] = &self.run(60)[..] {
            steps.extend_from_slice(more);
            assert!(steps.len() < 400, "no end: {:?}", &steps[390..]);
        }
        steps
    }

    fn waits(&mut self) -> String {
        self.placement_supervisor.respond(NodeId(0), NodeId(1)).waits.join("; ")
    }

    /// Returns the actual data size of each group that owns slots.
    fn group_sizes(&self) -> BTreeMap<GroupId, u64> {
        let mut sizes = BTreeMap::new();
        for (first, last, group) in self.master.map().ranges() {
            let bytes: u64 = (first..=last).map(|slot| (self.slot_usage)(slot).0).sum();
            *sizes.entry(group).or_default() += bytes * self.fill_percent / 100;
        }
        sizes
    }

    /// Returns the actual size of the replicas on each node that holds slots.
    fn bytes_by_node(&self) -> BTreeMap<NodeId, u64> {
        let mut held = BTreeMap::new();
        for (group, bytes) in self.group_sizes() {
            for &node in &self.master.map().group(group).unwrap().members {
                *held.entry(node).or_default() += bytes;
            }
        }
        held
    }

    fn node_bytes(&self, node: NodeId) -> u64 {
        self.bytes_by_node().get(&node).copied().unwrap_or(0)
    }

    fn assert_even_and_spread(&self) {
        let mut zones = BTreeMap::<&str, Vec<u64>>::new();
        for (node, state) in self.reports.iter().filter(|it| !self.down_since.contains_key(it.0)) {
            zones.entry(&state.zone).or_default().push(self.node_bytes(*node));
        }
        for (zone, bytes) in &zones {
            let (least, most) = (bytes.iter().min().unwrap(), bytes.iter().max().unwrap());
            assert!(least * 5 > most * 4, "zone {zone}: {bytes:?}");
        }
        for exposure in self.master.policy().zone_loss_impacts(self.master.map(), &[]) {
            assert_eq!(exposure.stops, [], "{}", exposure.zone);
        }
    }
}

#[test]
fn steady_load_and_transient_faults_cause_no_copying() {
    for &nodes in extent(&[6][..], &[6, 12, 200]) {
        let mut world = World::new_converged(nodes, 3);
        world.assert_even_and_spread();
        world.slot_usage = |_| (SLOT_BYTES, 1);
        world.converge();
        assert_eq!(world.run(100), [""; 0], "a steady load on {nodes}");

        world.kill((1..=nodes).filter(|id| (id - 1) / 2 % 3 == 1));
        assert_eq!(world.run(if nodes < 100 { extent(400, 7_200) } else { 400 }), [""; 0]);
        assert!(world.waits().starts_with("zone z1 is down"), "{}", world.waits());
        world.down_since.clear();
        world.run(10);
        world.kill([1, 4]);
        assert_eq!(world.run(400), [""; 0], "two nodes together");

        for _ in 0..3 {
            world.down_since.clear();
            assert_eq!(world.run(4), [""; 0]);
            world.kill([5]);
            assert_eq!(world.run(200), [""; 0], "a flapping node");
        }
        for id in (1..=nodes).take(6) {
            world.down_since.clear();
            world.report_mut(id).program = "next".to_owned();
            world.kill([id % nodes + 1].into_iter().filter(|_| id < nodes));
            assert_eq!(world.run(if id == 2 { 400 } else { 20 }), [""; 0], "an upgrade");
        }
    }
}

#[test]
fn the_last_node_to_return_from_a_partition_is_not_replaced() {
    for has_new_leader in [false, true] {
        let mut world = World::new_converged(6, 3);
        world.kill([3, 4]);
        world.run(1_000);
        world.down_since.remove(&NodeId(4));
        if has_new_leader {
            world.placement_supervisor = Supervisor::default();
        }
        assert_eq!(world.run(if has_new_leader { 50 } else { 290 }), [""; 0]);
        assert!(world.run(20)[0].starts_with("n3 stayed down"));
    }
}

#[test]
fn a_dead_node_is_replaced_within_its_zone_and_filled_when_it_returns() {
    for &nodes in extent(&[6, 9][..], &[6, 9, 200]) {
        let mut world = World::new_converged(nodes, 3);
        world.kill([1]);
        assert_eq!(world.run(290), [""; 0]);
        assert!(world.waits().starts_with("n1 is down, and is replaced in"), "{}", world.waits());
        assert!(world.converge()[0].starts_with("n1 stayed down: rebuild g"));
        assert!(world.shard_map().all_groups().all(|it| !it.members.contains(&NodeId(1))));
        world.assert_even_and_spread();

        world.down_since.clear();
        world.run(100);
        assert_eq!(world.node_bytes(NodeId(1)), 0, "no step is undone at once");
        assert_eq!(world.run(600)[0], "n1 has returned: give it its share");
        world.converge();
        world.assert_even_and_spread();
    }
}

#[test]
fn nodes_that_join_get_their_share_of_bytes_however_skewed() {
    for zones in [0, 3] {
        let mut world = World::new(6, zones);
        world.slot_usage = |slot| (if slot < 2_000 { 8 * SLOT_BYTES } else { SLOT_BYTES / 2 }, 0);
        for id in 7..=10 {
            // Wait for the cooldown to end, because the best balancing step may reverse a recent one.
            world.run(700);
            world.converge();
            world.assert_even_and_spread();
            world.join(id, if zones == 0 { "" } else { "z0" });
        }
    }
}

#[test]
fn a_joining_node_gets_a_fair_share_and_nothing_else_moves() {
    let mut world = World::new_converged(6, 3);
    for id in 7..=12 {
        let before: Vec<_> = (1..id).map(|it| world.node_bytes(NodeId(it))).collect();
        world.join(id, &format!("z{}", id % 3));
        let mut earlier = (1..).zip(&before);
        assert!(earlier.all(|(it, &bytes)| world.node_bytes(NodeId(it)) <= bytes), "n{id}");
        assert!(Some(&world.node_bytes(NodeId(id))) < before.iter().max(), "n{id}");
        world.run(700);
        world.converge();
    }
}

#[test]
fn six_nodes_in_three_zones_keep_their_keys_in_two_groups() {
    assert_eq!(World::new_converged(6, 3).master.map().owning_groups().len(), 2);
}

#[test]
fn a_replica_is_rebuilt_even_if_it_must_share_a_zone() {
    let mut world = World::new_converged(5, 3);
    world.kill([5]);
    world.run(400);
    assert!(world.shard_map().all_groups().all(|it| world.live_members(it).len() == 3));
    world.down_since.clear();
    world.run(700);
    world.assert_even_and_spread();

    let mut world = World::new_converged(3, 0);
    world.kill([3]);
    assert_eq!(world.run(400), [""; 0]);
    assert!(world.waits().ends_with("let one join"), "{}", world.waits());
}

#[test]
fn operator_settings_override_automatic_steps() {
    let change = Command::SetPolicy;
    let group_pin_changes = (0..=6).map(|it| (GroupId(it), true)).collect();
    let pause = PolicyOverrides { is_paused: Some(true), ..PolicyOverrides::default() };
    let never = PolicyOverrides { replace_after_s: Some(0), ..PolicyOverrides::default() };
    for command in [
        change(PolicyChange { maintenance: vec![(NodeId(6), true)], ..PolicyChange::default() }),
        change(PolicyChange { settings: pause, ..PolicyChange::default() }),
        change(PolicyChange { settings: never, ..PolicyChange::default() }),
        change(PolicyChange { group_pin_changes, ..PolicyChange::default() }),
    ] {
        let mut world = World::new_converged(6, 3);
        let epoch = world.shard_map().epoch;
        assert_eq!(world.apply(&command), Ok(epoch), "it begins no epoch");
        world.kill([6]);
        world.rejected_nodes = vec![NodeId(6)];
        assert_eq!(world.run(extent(400, 2_000)), [""; 0], "{command:?}");
    }

    let mut world = World::new_converged(6, 3);
    let to = world.shard_map().owning_groups()[0];
    world.apply(&Command::Move { slots: Slot::all().collect(), to }).unwrap();
    assert_eq!(world.run(700), [""; 0], "what was moved by hand stays");
    let unpin = PolicyChange { group_pin_changes: vec![(to, false)], ..PolicyChange::default() };
    world.apply(&change(unpin)).unwrap();
    world.converge();
    world.assert_even_and_spread();
}

#[test]
fn a_dead_node_is_replaced_only_once_all_live_nodes_enable_replacement() {
    let mut world = World::new(6, 0);
    world.master = Master::new(world.shard_map().clone());
    world.slot_usage = |slot| (u64::from(slot) << 4, 0);
    world.kill([6]);
    for id in 1..=5 {
        assert_eq!(world.run(400), [""; 0]);
        world.report_mut(id).flags.replace_after_s = Some(60);
    }
    assert!(world.run(20)[0].starts_with("n6 stayed down"));
    world.set_replace_after(7);
    world.run(20);
    assert_eq!(world.master.policy().replace_after_s, 7, "flags that stay undo no command");
}

#[test]
fn a_node_with_an_empty_disk_is_let_in_only_if_the_others_can_commit() {
    let mut world = World::new_converged(3, 0);
    world.kill([3]);
    world.rejected_nodes = vec![NodeId(3)];
    world.run(290);
    assert_eq!(world.tasks, [], "its volume may only be unmounted");
    assert_eq!(world.run(20), [""; 0]);
    assert_eq!(world.tasks[0].1.readmit, [NodeId(3)]);

    let mut world = World::new_converged(6, 3);
    let mut groups = world.shard_map().groups.iter();
    let pair = groups.find(|it| !it.members.contains(&world.shard_map().meta.members[2])).unwrap();
    let pair = [pair.members[2].0, pair.members[1].0];
    world.kill(pair);
    world.rejected_nodes = vec![NodeId(pair[0])];
    world.run(400);
    assert_eq!(world.tasks, []);
}

#[test]
fn replicas_and_the_leaders_zone_change_online() {
    let mut world = World::new_converged(6, 3);
    let replicas = |count| PolicyOverrides { replicas: Some(count), ..PolicyOverrides::default() };
    for count in [7, 4] {
        let refusal = Refusal::InvalidReplicaCount { replicas: count.into(), nodes: 6 };
        assert_eq!(world.set_policy(replicas(count)), Err(refusal));
    }
    for count in [5, 1, 3] {
        world.set_policy(replicas(count)).unwrap();
        assert!(world.shard_map().all_groups().all(|it| it.members.len() == usize::from(count)));
    }
    let leader_zone = Some("z2".to_owned());
    world.set_policy(PolicyOverrides { leader_zone, ..PolicyOverrides::default() }).unwrap();
    world.kill([5]);
    world.run(400);
    assert!(world.shard_map().all_groups().all(|it| it.preferred_leader == NodeId(6)));
    world.assert_even_and_spread();
}

#[test]
fn leaders_follow_a_node_that_is_restarted_in_their_zone() {
    let mut world = World::new_converged(3, 0);
    let leader_zone = Some("near".to_owned());
    world.set_policy(PolicyOverrides { leader_zone, ..PolicyOverrides::default() }).unwrap();
    world.start(2, "near");
    assert_eq!(world.converge().len(), 1);
    assert!(world.shard_map().all_groups().all(|it| it.preferred_leader == NodeId(2)));
}

#[test]
fn sustained_load_moves_a_leader_or_hot_slots_and_converges() {
    let mut world = World::new_converged(6, 3);
    world.reports.values_mut().for_each(|state| state.busy_percent = 90);
    world.slot_usage = |slot| (SLOT_BYTES, if slot < 1_024 { 40 } else { 0 });
    assert_eq!(world.run(20), [""; 0], "a burst");
    let steps = world.converge();
    assert!(steps[0].contains("leads 40960 commands a second: give the slots"), "{steps:?}");
    assert_eq!(world.run(2_000), [""; 0]);
    world.assert_even_and_spread();

    let mut world = World::new(3, 0);
    world.apply(&Command::Arrange(Layout::Spread)).unwrap();
    world.apply(&Command::SetLeader { group: GroupId(2), leader: NodeId(1) }).unwrap();
    let release =
        PolicyChange { group_pin_changes: vec![(GroupId(2), false)], ..PolicyChange::default() };
    world.apply(&Command::SetPolicy(release)).unwrap();
    world.slot_usage = |_| (SLOT_BYTES, 1);
    let steps = world.converge();
    assert!(steps.len() == 1 && steps[0].contains("have n2 lead g"), "{steps:?}");
}

#[test]
fn a_failed_backup_is_retried_on_another_node() {
    let mut world = World::new_converged(3, 0);
    let schedule = Schedule { to: "/b".to_owned(), every_s: 3_600, keep: 1, ..Schedule::default() };
    world.apply(&Command::Catalogue(CatalogueChange::Schedule(Some(schedule)))).unwrap();
    let takers = |world: &mut World, work: BackupTaskState| {
        world.report_mut(1).backup = work;
        world.run(2);
        let tasks = world.tasks.drain(..);
        tasks.map(|(node, tasks)| (node.0, tasks.back_up.is_some())).collect::<Vec<_>>()
    };
    let idle = BackupTaskState::default();
    let failed =
        |ago_s| BackupTaskState { failure: Some(("no room".to_owned(), ago_s)), ..idle.clone() };
    assert_eq!(takers(&mut world, idle.clone()), [(1, true)]);
    assert_eq!(takers(&mut world, BackupTaskState { is_busy: true, ..idle.clone() }), []);
    assert_eq!(takers(&mut world, failed(0)), []);
    let troubles = world.placement_supervisor.respond(NodeId(3), NodeId(1)).backups.troubles;
    assert_eq!(troubles, ["the schedule of backups fails on n1: no room"]);
    world.run(20);
    assert_eq!(takers(&mut world, failed(20)), [(2, true)]);

    for node in [3, 2] {
        let location = BackupName::next_after(&[], "2026-01-01T00:00:00.000Z", node).path_in("/b");
        for cut_ms in [None, Some(1)] {
            let (location, node) = (location.clone(), Some(NodeId(node.into())));
            let entry = BackupEntry { location, node, cut_ms, ..BackupEntry::default() };
            world.apply(&Command::Catalogue(CatalogueChange::Note(entry))).unwrap();
        }
    }
    assert_eq!(takers(&mut world, failed(22)), [(3, false)], "it looks after its own");
    assert_eq!(world.placement_supervisor.respond(NodeId(3), NodeId(1)).backups.troubles, [""; 0]);
    world.report_mut(3).backup.tidied = Some(world.master.catalogue().last_success_ms());
    assert_eq!(takers(&mut world, idle.clone()), []);
    world.now_s += 3_600;
    assert_eq!(takers(&mut world, idle.clone()), [(2, true)], "it took the last one");
    world.report_mut(2).backup = BackupTaskState { misses_backups: true, ..failed(20) };
    world.run(2);
    assert!(matches!(&world.tasks[..], [(NodeId(1), chores)] if chores.doubts_directory));
}
