//! The supervisor alone, before a cluster that does at once what the map says. Every step is checked: none may lower
//! what a group survives, or give a replica to a node that is down.

mod group_size;
mod growth;

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{ClusterVersion, GroupId, NodeId, Slot, Time, WallTime};

use super::*;
use crate::gathering::tests::node;
use crate::{
    BackupEntry, CatalogueChange, Choices, Chores, Command, GroupInfo, Layout, META, Master,
    PolicyChange, Refusal, RunName, Schedule, ShardMap, Step,
};

const SLOT_BYTES: u64 = 64 << 10;

struct World {
    master: Master,
    supervisor: Supervisor,
    second: u64,
    states: BTreeMap<NodeId, NodeState>,
    /// Since which second.
    down: BTreeMap<NodeId, u64>,
    refused: Vec<NodeId>,
    /// A slot's bytes and commands a second.
    slot: fn(u16) -> (u64, u64),
    /// The slots have so many percent of those bytes.
    fill_percent: u64,
    /// The percentage of each group's bytes that may not be evicted, or `None` if nodes do not report it.
    kept_percent: Option<u64>,
    /// Groups whose leaders say nothing of them.
    silent: BTreeSet<GroupId>,
    /// Replicas that nodes hold although the map does not name them, with their bytes, and until which second.
    leftovers: (Vec<(NodeId, GroupId, u64)>, u64),
    version: ClusterVersion,
    steps: Vec<String>,
    chores: Vec<(NodeId, Chores)>,
}

impl World {
    /// A cluster that uses all its nodes however little it holds, with its slots in few groups.
    fn new(nodes: u64, zones: u64) -> Self {
        let mut world = Self::first(nodes, zones);
        _ = world.apply(&Command::Arrange(Layout::New));
        let mut map = world.master.latest().clone();
        map.layout = Layout::Manual;
        world.master = Master::new(map);
        world.choose(Choices::of_new_cluster(true)).unwrap();
        world
    }

    /// The zones take turns in pairs of nodes, which is the worst for the first map.
    fn first(nodes: u64, zones: u64) -> Self {
        let map = ShardMap::initial((1..=nodes).map(node).collect(), nodes.try_into().unwrap());
        let (supervisor, second, states, down, refused, steps, chores) = Default::default();
        let (master, slot) = (Master::new(map.unwrap()), |_| (SLOT_BYTES, 0));
        let (fill_percent, silent, version) = (100, BTreeSet::new(), ClusterVersion::NEWEST);
        let mut world = Self {
            master,
            supervisor,
            second,
            states,
            down,
            refused,
            slot,
            fill_percent,
            kept_percent: Some(0),
            silent,
            leftovers: (Vec::new(), 0),
            version,
            steps,
            chores,
        };
        for id in 1..=nodes {
            world.start(
                id,
                &((id - 1) / 2).checked_rem(zones).map_or(String::new(), |it| format!("z{it}")),
            );
        }
        world
    }

    fn settled(nodes: u64, zones: u64) -> Self {
        let mut world = Self::new(nodes, zones);
        world.settle();
        world
    }

    fn start(&mut self, id: u64, zone: &str) {
        let state = NodeState { zone: zone.to_owned(), memory: 4 << 30, ..NodeState::default() };
        self.states.insert(NodeId(id), state);
    }

    fn join(&mut self, id: u64, zone: &str) {
        self.apply(&Command::AddNodeIn(node(id), zone.to_owned())).unwrap();
        self.start(id, zone);
    }

    fn kill(&mut self, ids: impl IntoIterator<Item = u64>) {
        self.down.extend(ids.into_iter().map(|id| (NodeId(id), self.second)));
    }

    fn choose(&mut self, choices: Choices) -> Result<u64, Refusal> {
        self.apply(&Command::SetPolicy(PolicyChange { choices, ..PolicyChange::default() }))
    }

    fn apply(&mut self, command: &Command) -> Result<u64, Refusal> {
        self.master.apply(command, WallTime(self.second * 1_000_000))
    }

    fn up(&self, group: &GroupInfo) -> Vec<NodeId> {
        group.members.iter().copied().filter(|it| !self.down.contains_key(it)).collect()
    }

    /// Each group as its leader would report it, with that leader.
    fn usages(&self) -> Vec<(NodeId, GroupUsage)> {
        let (map, mut slots) = (self.master.latest(), BTreeMap::<GroupId, Vec<u16>>::new());
        for (first, last, group) in map.ranges() {
            slots.entry(group).or_default().extend(first..=last);
        }
        let part = |slots: &[u16]| {
            let (bytes, commands) =
                slots.iter().map(|&it| (self.slot)(it)).fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
            Part {
                run: (slots[0], slots[slots.len() - 1]),
                bytes: bytes * self.fill_percent / 100,
                commands,
            }
        };
        let usage = |group: &GroupInfo| {
            let (reached, slots) = (self.up(group), slots.get(&group.id).map_or(&[][..], |it| it));
            let leader = reached.iter().copied().max_by_key(|&it| it == group.preferred_leader)?;
            let parts = slots.chunks(slots.len().div_ceil(32).max(1)).map(part).collect();
            (2 * reached.len() > group.members.len() && !self.silent.contains(&group.id)).then_some(
                (leader, GroupUsage { group: group.id, epoch: map.epoch, reached, parts }),
            )
        };
        map.all_groups().filter_map(usage).collect()
    }

    /// Returns the steps of so many seconds.
    fn run(&mut self, seconds: u64) -> Vec<String> {
        for _ in 0..seconds / 2 {
            self.second += 2;
            let (now, usages) = (Time(self.second * 1_000_000), self.usages());
            let Some(&(own, _)) = usages.iter().find(|it| it.1.group == META) else { continue };
            let down: Vec<_> =
                self.down.iter().map(|(&node, at)| (node, self.second - at)).collect();
            let up: Vec<_> =
                self.states.keys().copied().filter(|it| !self.down.contains_key(it)).collect();
            let (map, sizes) = (self.master.latest(), self.sizes());
            for &node in &up {
                let groups =
                    usages.iter().filter(|it| it.0 == node).map(|it| it.1.clone()).collect();
                let held = map.all_groups().filter(|it| it.members.contains(&node));
                let held = held.map(|it| (it.id, sizes.get(&it.id).copied().unwrap_or(0)));
                let partial = &self.states[&node].partial;
                let held = held.map(|it| if partial.contains(&it.0) { (it.0, 0) } else { it });
                let (leftovers, until) = &self.leftovers;
                let leftovers = leftovers.iter().filter(|it| it.0 == node && self.second < *until);
                let replicas: Vec<_> = held.chain(leftovers.map(|it| (it.1, it.2))).collect();
                let kept = |it: &(GroupId, u64)| Some((it.0, it.1 * self.kept_percent? / 100));
                let kept = replicas.iter().filter_map(kept).collect();
                let (down, refused) = (down.clone(), self.refused.clone());
                let state = NodeState {
                    replicas,
                    kept,
                    down,
                    refused,
                    groups,
                    ..self.states[&node].clone()
                };
                self.supervisor.report(now, map, node, state);
            }
            let settled = &map.all_groups().map(|it| it.id).collect();
            let seat = Seat { master: &self.master, version: self.version, own, settled };
            let command = self.supervisor.review(now, WallTime(now.0), seat);
            command.inspect(|command| self.take(command));
            let chores =
                up.into_iter().take(9).map(|node| (node, self.supervisor.answer(node, own).chores));
            self.chores.extend(chores.filter(|it| it.1 != Chores::default()));
        }
        std::mem::take(&mut self.steps)
    }

    fn take(&mut self, command: &Command) {
        let (before, held) = (self.master.latest().clone(), self.held());
        self.apply(command).unwrap();
        self.assert_none_is_overfilled(&held, command);
        if let Command::Take(Step { why, .. }) = command.plain() {
            self.steps.push(why.clone());
            let owners = Slot::all()
                .map(|slot| (before.group_of(slot), self.master.latest().group_of(slot)));
            self.assert_as_strong(&before, owners.chain([(META, META)]).collect(), why);
        }
    }

    /// The supervisor knows a group's slots only by parts, so a node may get a little more than it has planned.
    fn assert_none_is_overfilled(&self, before: &BTreeMap<NodeId, u64>, command: &Command) {
        for (node, bytes) in self.held() {
            let memory = self.states[&node].memory;
            let is_well =
                bytes <= before.get(&node).copied().unwrap_or(0) || bytes <= memory / 100 * 92;
            assert!(is_well, "{node} gets {bytes} of {memory} by {command:?}");
        }
    }

    /// `pairs`: groups of `before`, each with one that has taken its place.
    fn assert_as_strong(&self, before: &ShardMap, pairs: BTreeSet<(GroupId, GroupId)>, why: &str) {
        let (after, zones) = (self.master.latest(), &self.master.policy().zones);
        // The members that are up, and those left without the zone that has most of them.
        let strength = |group: &GroupInfo| {
            let up = self.up(group);
            let beside = |node: &NodeId| {
                up.iter()
                    .filter(|it| {
                        *it == node || zones.contains_key(it) && zones.get(it) == zones.get(node)
                    })
                    .count()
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
    fn settle(&mut self) -> Vec<String> {
        let mut steps = Vec::new();
        while let more @ [_, ..] = &self.run(60)[..] {
            steps.extend_from_slice(more);
            assert!(steps.len() < 400, "no end: {:?}", &steps[390..]);
        }
        steps
    }

    fn waits(&mut self) -> String {
        self.supervisor.answer(NodeId(0), NodeId(1)).waits.join("; ")
    }

    /// The true bytes of each group that owns slots.
    fn sizes(&self) -> BTreeMap<GroupId, u64> {
        let mut sizes = BTreeMap::new();
        for (first, last, group) in self.master.latest().ranges() {
            let bytes: u64 = (first..=last).map(|slot| (self.slot)(slot).0).sum();
            *sizes.entry(group).or_default() += bytes * self.fill_percent / 100;
        }
        sizes
    }

    /// The true bytes of each node that holds slots.
    fn held(&self) -> BTreeMap<NodeId, u64> {
        let mut held = BTreeMap::new();
        for (group, bytes) in self.sizes() {
            for &node in &self.master.latest().group(group).unwrap().members {
                *held.entry(node).or_default() += bytes;
            }
        }
        held
    }

    fn bytes(&self, node: NodeId) -> u64 {
        self.held().get(&node).copied().unwrap_or(0)
    }

    fn assert_even_and_spread(&self) {
        let mut zones = BTreeMap::<&str, Vec<u64>>::new();
        for (node, state) in self.states.iter().filter(|it| !self.down.contains_key(it.0)) {
            zones.entry(&state.zone).or_default().push(self.bytes(*node));
        }
        for (zone, bytes) in &zones {
            let (least, most) = (bytes.iter().min().unwrap(), bytes.iter().max().unwrap());
            assert!(least * 5 > most * 4, "zone {zone}: {bytes:?}");
        }
        for exposure in self.master.policy().exposures(self.master.latest(), &[]) {
            assert_eq!(exposure.stops, [], "{}", exposure.zone);
        }
    }
}

#[test]
fn a_steady_load_a_partition_a_flapping_node_and_an_upgrade_cause_no_copying() {
    for &nodes in sunstar_testbed::extent(&[6, 12][..], &[6, 12, 200]) {
        let mut world = World::settled(nodes, 3);
        world.assert_even_and_spread();
        world.slot = |_| (SLOT_BYTES, 1);
        world.settle();
        assert_eq!(world.run(100), [""; 0], "a steady load on {nodes}");

        world.kill((1..=nodes).filter(|id| (id - 1) / 2 % 3 == 1));
        assert_eq!(world.run(if nodes < 100 { 7_200 } else { 400 }), [""; 0]);
        assert!(world.waits().starts_with("zone z1 is down"), "{}", world.waits());
        world.down.clear();
        world.run(10);
        world.kill([1, 4]);
        assert_eq!(world.run(400), [""; 0], "two nodes together");

        for _ in 0..3 {
            world.down.clear();
            assert_eq!(world.run(4), [""; 0]);
            world.kill([5]);
            assert_eq!(world.run(200), [""; 0], "a flapping node");
        }
        for id in (1..=nodes).take(6) {
            world.down.clear();
            world.states.get_mut(&NodeId(id)).unwrap().program = "next".to_owned();
            world.kill([id % nodes + 1].into_iter().filter(|_| id < nodes));
            assert_eq!(world.run(if id == 2 { 400 } else { 20 }), [""; 0], "an upgrade");
        }
    }
}

#[test]
fn the_last_node_to_return_from_a_partition_is_not_replaced() {
    for has_new_leader in [false, true] {
        let mut world = World::settled(6, 3);
        world.kill([3, 4]);
        world.run(1_000);
        world.down.remove(&NodeId(4));
        if has_new_leader {
            world.supervisor = Supervisor::default();
        }
        assert_eq!(world.run(if has_new_leader { 50 } else { 290 }), [""; 0]);
        assert!(world.run(20)[0].starts_with("n3 stayed down"));
    }
}

#[test]
fn a_dead_node_is_replaced_within_its_zone_and_filled_when_it_returns() {
    for nodes in [6, 9, 200] {
        let mut world = World::settled(nodes, 3);
        world.kill([1]);
        assert_eq!(world.run(290), [""; 0]);
        assert!(world.waits().starts_with("n1 is down, and is replaced in"), "{}", world.waits());
        assert!(world.settle()[0].starts_with("n1 stayed down: rebuild g"));
        assert!(world.master.latest().all_groups().all(|it| !it.members.contains(&NodeId(1))));
        world.assert_even_and_spread();

        world.down.clear();
        world.run(100);
        assert_eq!(world.bytes(NodeId(1)), 0, "no step is undone at once");
        assert_eq!(world.run(600)[0], "n1 has returned: give it its share");
        world.settle();
        world.assert_even_and_spread();
    }
}

#[test]
fn nodes_that_join_get_their_share_of_bytes_however_skewed() {
    for zones in [0, 3] {
        let mut world = World::new(6, zones);
        world.slot = |slot| (if slot < 2_000 { 8 * SLOT_BYTES } else { SLOT_BYTES / 2 }, 0);
        for id in 7..=10 {
            // The best step may be one that undoes a recent one.
            world.run(700);
            world.settle();
            world.assert_even_and_spread();
            world.join(id, if zones == 0 { "" } else { "z0" });
        }
    }
}

#[test]
fn a_node_that_joins_takes_less_than_another_has_and_nothing_moves_elsewhere() {
    let mut world = World::settled(6, 3);
    for id in 7..=12 {
        let before: Vec<_> = (1..id).map(|it| world.bytes(NodeId(it))).collect();
        world.join(id, &format!("z{}", id % 3));
        assert!((1..).zip(&before).all(|(it, &bytes)| world.bytes(NodeId(it)) <= bytes), "n{id}");
        assert!(Some(&world.bytes(NodeId(id))) < before.iter().max(), "n{id}");
        world.run(700);
        world.settle();
    }
}

#[test]
fn six_nodes_in_three_zones_keep_their_keys_in_two_groups() {
    assert_eq!(World::settled(6, 3).master.latest().owning_groups().len(), 2);
}

#[test]
fn where_the_zones_rule_cannot_be_kept_a_replica_is_still_rebuilt() {
    let mut world = World::settled(5, 3);
    world.kill([5]);
    world.run(400);
    assert!(world.master.latest().all_groups().all(|it| world.up(it).len() == 3));
    world.down.clear();
    world.run(700);
    world.assert_even_and_spread();

    let mut world = World::settled(3, 0);
    world.kill([3]);
    assert_eq!(world.run(400), [""; 0]);
    assert!(world.waits().ends_with("let one join"), "{}", world.waits());
}

#[test]
fn an_operator_overrules_the_cluster() {
    let change = |change| Command::SetPolicy(change);
    let pause = Choices { is_paused: Some(true), ..Choices::default() };
    let never = Choices { replace_after_s: Some(0), ..Choices::default() };
    for command in [
        change(PolicyChange { away: vec![(NodeId(6), true)], ..PolicyChange::default() }),
        change(PolicyChange { choices: pause, ..PolicyChange::default() }),
        change(PolicyChange { choices: never, ..PolicyChange::default() }),
        change(PolicyChange {
            pins: (0..=6).map(|it| (GroupId(it), true)).collect(),
            ..PolicyChange::default()
        }),
    ] {
        let mut world = World::settled(6, 3);
        let epoch = world.master.latest().epoch;
        assert_eq!(world.apply(&command), Ok(epoch), "it begins no epoch");
        world.kill([6]);
        world.refused = vec![NodeId(6)];
        assert_eq!(world.run(2_000), [""; 0], "{command:?}");
    }

    let mut world = World::settled(6, 3);
    let to = world.master.latest().owning_groups()[0];
    world.apply(&Command::Move { slots: Slot::all().collect(), to }).unwrap();
    assert_eq!(world.run(700), [""; 0], "what was moved by hand stays");
    world
        .apply(&change(PolicyChange { pins: vec![(to, false)], ..PolicyChange::default() }))
        .unwrap();
    world.settle();
    world.assert_even_and_spread();
}

#[test]
fn a_cluster_without_a_policy_takes_no_step_until_all_nodes_have_the_flag() {
    let mut world = World::new(6, 0);
    world.master = Master::new(world.master.latest().clone());
    world.slot = |slot| (u64::from(slot) << 4, 0);
    world.kill([6]);
    for id in 1..=5 {
        assert_eq!(world.run(400), [""; 0]);
        world.states.get_mut(&NodeId(id)).unwrap().flags.replace_after_s = Some(60);
    }
    assert!(world.run(20)[0].starts_with("n6 stayed down"));
    world.choose(Choices { replace_after_s: Some(7), ..Choices::default() }).unwrap();
    world.run(20);
    assert_eq!(world.master.policy().replace_after_s, 7, "flags that stay undo no command");
}

#[test]
fn a_node_with_an_empty_disk_is_let_in_only_if_the_others_can_commit() {
    let mut world = World::settled(3, 0);
    world.kill([3]);
    world.refused = vec![NodeId(3)];
    world.run(290);
    assert_eq!(world.chores, [], "its volume may only be unmounted");
    assert_eq!(world.run(20), [""; 0]);
    assert_eq!(world.chores[0].1.readmit, [NodeId(3)]);

    let mut world = World::settled(6, 3);
    let mut groups = world.master.latest().groups.iter();
    let pair =
        groups.find(|it| !it.members.contains(&world.master.latest().meta.members[2])).unwrap();
    let pair = [pair.members[2].0, pair.members[1].0];
    world.kill(pair);
    world.refused = vec![NodeId(pair[0])];
    world.run(400);
    assert_eq!(world.chores, []);
}

#[test]
fn replicas_and_the_leaders_zone_change_online() {
    let mut world = World::settled(6, 3);
    let replicas = |count| Choices { replicas: Some(count), ..Choices::default() };
    for count in [7, 4] {
        let refusal = Refusal::Replicas { replicas: count.into(), nodes: 6 };
        assert_eq!(world.choose(replicas(count)), Err(refusal));
    }
    for count in [5, 1, 3] {
        world.choose(replicas(count)).unwrap();
        assert!(
            world.master.latest().all_groups().all(|it| it.members.len() == usize::from(count))
        );
    }
    world.choose(Choices { leader_zone: Some("z2".to_owned()), ..Choices::default() }).unwrap();
    world.kill([5]);
    world.run(400);
    assert!(world.master.latest().all_groups().all(|it| it.preferred_leader == NodeId(6)));
    world.assert_even_and_spread();
}

#[test]
fn leaders_follow_a_node_that_is_restarted_in_their_zone() {
    let mut world = World::settled(3, 0);
    world.choose(Choices { leader_zone: Some("near".to_owned()), ..Choices::default() }).unwrap();
    world.start(2, "near");
    assert_eq!(world.settle().len(), 1);
    assert!(world.master.latest().all_groups().all(|it| it.preferred_leader == NodeId(2)));
}

#[test]
fn lasting_load_moves_a_leader_or_hot_slots_and_then_rests() {
    let mut world = World::settled(6, 3);
    world.states.values_mut().for_each(|state| state.busy_percent = 90);
    world.slot = |slot| (SLOT_BYTES, if slot < 1_024 { 40 } else { 0 });
    assert_eq!(world.run(20), [""; 0], "a burst");
    let steps = world.settle();
    assert!(steps[0].contains("leads 40960 commands a second: give the slots"), "{steps:?}");
    assert_eq!(world.run(2_000), [""; 0]);
    world.assert_even_and_spread();

    let mut world = World::new(3, 0);
    world.apply(&Command::Arrange(Layout::Spread)).unwrap();
    world.apply(&Command::SetLeader { group: GroupId(2), leader: NodeId(1) }).unwrap();
    let release = PolicyChange { pins: vec![(GroupId(2), false)], ..PolicyChange::default() };
    world.apply(&Command::SetPolicy(release)).unwrap();
    world.slot = |_| (SLOT_BYTES, 1);
    let steps = world.settle();
    assert!(steps.len() == 1 && steps[0].contains("have n2 lead g"), "{steps:?}");
}

#[test]
fn one_node_takes_a_backup_and_the_next_one_if_it_fails() {
    let mut world = World::settled(3, 0);
    let schedule = Schedule { to: "/b".to_owned(), every_s: 3_600, keep: 1, ..Schedule::default() };
    world.apply(&Command::Catalogue(CatalogueChange::Schedule(Some(schedule)))).unwrap();
    world.states.values_mut().for_each(|state| state.backup.verifies = true);
    let takers = |world: &mut World, work: BackupWork| {
        world.states.get_mut(&NodeId(1)).unwrap().backup = work;
        world.run(2);
        world
            .chores
            .drain(..)
            .map(|(node, chores)| (node.0, chores.back_up.is_some()))
            .collect::<Vec<_>>()
    };
    let idle = BackupWork { verifies: true, ..BackupWork::default() };
    let failed =
        |ago_s| BackupWork { failure: Some(("no room".to_owned(), ago_s)), ..idle.clone() };
    assert_eq!(takers(&mut world, BackupWork::default()), [(2, true)], "n1 is of an old release");
    assert_eq!(takers(&mut world, idle.clone()), [(1, true)]);
    assert_eq!(takers(&mut world, BackupWork { is_busy: true, ..idle.clone() }), []);
    assert_eq!(takers(&mut world, failed(0)), []);
    let troubles = world.supervisor.answer(NodeId(3), NodeId(1)).backups.troubles;
    assert_eq!(troubles, ["the schedule of backups fails on n1: no room"]);
    world.run(20);
    assert_eq!(takers(&mut world, failed(20)), [(2, true)]);

    for node in [3, 2] {
        let location = RunName::after(&[], "2026-01-01T00:00:00.000Z", node).below("/b");
        for cut_ms in [None, Some(1)] {
            let (location, node) = (location.clone(), Some(NodeId(node.into())));
            let entry = BackupEntry { location, node, cut_ms, ..BackupEntry::default() };
            world.apply(&Command::Catalogue(CatalogueChange::Note(entry))).unwrap();
        }
    }
    assert_eq!(takers(&mut world, failed(22)), [(3, false)], "it looks after its own");
    assert_eq!(world.supervisor.answer(NodeId(3), NodeId(1)).backups.troubles, [""; 0]);
    world.states.get_mut(&NodeId(3)).unwrap().backup.tidied =
        Some(world.master.catalogue().last_success_ms());
    assert_eq!(takers(&mut world, idle.clone()), []);
    world.second += 3_600;
    assert_eq!(takers(&mut world, idle.clone()), [(2, true)], "it took the last one");
    world.states.get_mut(&NodeId(2)).unwrap().backup =
        BackupWork { misses_backups: true, ..failed(20) };
    world.run(2);
    assert!(matches!(&world.chores[..], [(NodeId(1), chores)] if chores.doubts_directory));
}
