//! Nodes of unequal memory that fill up, come and go, and an operator who asks for whatever comes to mind.

use super::*;

/// All slots together, at a `fill_percent` of 100.
const GIB: u64 = 1 << 30;

impl World {
    /// A new cluster with a plain listener, whose nodes have so many MiB each.
    pub(super) fn gathered(mebibytes: &[u64], zones: u64) -> Self {
        let mut world = Self::first(mebibytes.len() as u64, zones);
        world
            .states
            .values_mut()
            .zip(mebibytes)
            .for_each(|(state, size)| state.memory = size << 20);
        world.choose(Choices::of_new_cluster(true)).unwrap();
        let (master, settled) = (&world.master, &BTreeSet::new());
        let seat = Seat { master, version: world.version, own: NodeId(1), settled };
        let command = world.supervisor.arrange(Time(0), seat, Layout::New).unwrap();
        world.apply(&command).unwrap();
        world
    }

    /// An operator's command. What is admitted is checked and applied.
    fn ask(&mut self, command: Command) -> Result<(), Objection> {
        self.ask_for(&Request {
            command,
            at: Time(self.second * 1_000_000),
            is_forced: false,
            memory: None,
        })
    }

    fn ask_for(&mut self, request: &Request) -> Result<(), Objection> {
        let command = loop {
            let (now, down) = (Time(self.second * 1_000_000), &self.down.keys().copied().collect());
            let seat = Seat {
                master: &self.master,
                version: self.version,
                own: NodeId(1),
                settled: &BTreeSet::new(),
            };
            match self.supervisor.admit(now, seat, down, request) {
                Verdict::Admitted(command) => break command,
                Verdict::Refused(objection) => return Err(objection),
                Verdict::Waits => self.steps = self.run(2),
            }
        };
        let (before, held, policy) =
            (self.master.latest().clone(), self.held(), self.master.policy().clone());
        if self.apply(&command).is_err() || request.is_forced {
            return Ok(());
        }
        self.assert_none_is_overfilled(&held, &command);
        let after = self.master.latest();
        let kept: Vec<_> =
            after.all_groups().filter_map(|it| Some((before.group(it.id)?, it))).collect();
        for (old, new) in &kept {
            let mut newcomers = new.members.iter().filter(|it| !old.members.contains(it));
            assert!(newcomers.all(|it| !policy.away.contains(it)), "{command:?}");
        }
        if self.master.policy().replicas >= policy.replicas {
            self.assert_as_strong(
                &before,
                kept.iter().map(|it| (it.0.id, it.0.id)).collect(),
                &format!("{command:?}"),
            );
        }
        Ok(())
    }

    fn add(&mut self, id: u64, mebibytes: u64, zone: &str) -> Result<(), Objection> {
        let (command, memory) = (Command::AddNodeIn(node(id), zone.to_owned()), mebibytes << 20);
        self.states.insert(
            NodeId(id),
            NodeState { zone: zone.to_owned(), memory, ..NodeState::default() },
        );
        let at = Time(self.second * 1_000_000);
        let result = self.ask_for(&Request { command, at, is_forced: false, memory: Some(memory) });
        self.states.retain(|node, _| self.master.latest().node(*node).is_some());
        result
    }

    /// Lowers `--replicas` to one. The nodes hold the other replicas for `seconds` more.
    fn drop_replicas(&mut self, seconds: u64) {
        let (before, sizes) = (self.master.latest().clone(), self.sizes());
        self.ask(replicas(1)).unwrap();
        self.leftovers = (Vec::new(), self.second + seconds);
        for (&group, &bytes) in &sizes {
            let [old, new] = [&before, self.master.latest()].map(|it| it.group(group).unwrap());
            let dropped = old.members.iter().filter(|it| !new.members.contains(it));
            self.leftovers.0.extend(dropped.map(|&node| (node, group, bytes)));
        }
    }

    fn mark_away(&mut self, id: u64, is_away: bool) {
        let away = vec![(NodeId(id), is_away)];
        _ = self.apply(&Command::SetPolicy(PolicyChange { away, ..PolicyChange::default() }));
    }

    fn owners(&self) -> usize {
        self.master.latest().owning_groups().len()
    }

    fn fullest_percent(&self) -> u64 {
        self.held()
            .iter()
            .map(|(node, bytes)| bytes * 100 / self.states[node].memory)
            .max()
            .unwrap()
    }

    fn members(&self, group: u32) -> Vec<u64> {
        self.master.latest().group(GroupId(group)).unwrap().members.iter().map(|it| it.0).collect()
    }
}

fn replicas(count: u8) -> Command {
    let choices = Choices { replicas: Some(count), ..Choices::default() };
    Command::SetPolicy(PolicyChange { choices, ..PolicyChange::default() })
}

#[test]
fn keys_stay_in_one_group_on_any_number_of_nodes_until_one_is_half_full() {
    for (founders, zones) in [(1, 0), (3, 0), (5, 0), (6, 3)] {
        let mut world = World::gathered(&vec![4_096; founders], zones);
        world.settle();
        let leader = world.master.latest().groups[0].preferred_leader;
        for id in founders as u64 + 1..=6 {
            world.add(id, 4_096, "").unwrap();
        }
        world.fill_percent = 199;
        assert_eq!((world.settle(), world.owners()), (vec![], 1), "{founders} founders");
        assert_eq!(world.master.latest().groups[0].preferred_leader, leader);
        let said = world.supervisor.answer(NodeId(0), NodeId(1)).spreading.unwrap();
        assert!(said.contains("over half of its memory") && said.ends_with("uses 50%."), "{said}");

        world.fill_percent = 210;
        world.run(4);
        world.fill_percent = 100;
        assert_eq!(world.run(700), [""; 0], "a peak that passes");
        world.fill_percent = 210;
        let steps = world.settle();
        assert!(steps.len() == 1 && steps[0].contains("uses 52% of its memory"), "{steps:?}");
        world.assert_even_and_spread();
    }
}

#[test]
fn a_node_that_is_nearly_full_is_relieved_at_the_first_report() {
    let mut world = World::gathered(&[1_100; 4], 0);
    assert_eq!(world.run(2).len(), 1);
    assert!(world.fullest_percent() < 76, "{}%", world.fullest_percent());
}

#[test]
fn before_version_6_keys_spread_one_step_at_a_time() {
    let mut world = World::gathered(&[1_900; 3], 0);
    world.version = ClusterVersion::FIFTH;
    world.add(4, 1_900, "").unwrap();
    assert!(world.settle().len() > 2 && world.fullest_percent() <= 50);
}

#[test]
fn a_small_member_hands_its_replica_to_a_large_spare_and_the_keys_stay_together() {
    let mut world = World::gathered(&[4_096, 4_096, 1_900, 4_096], 0);
    world.settle();
    assert_eq!((world.owners(), world.members(1)), (1, vec![1, 2, 4]));
}

#[test]
fn a_node_that_has_just_handed_its_replica_over_takes_slots_from_those_that_stay_full() {
    let mut world = World::gathered(&[1_280, 1_280, 1_280, 1_920], 0);
    world.run(20);
    assert!(world.held().len() == 4 && world.fullest_percent() < 62, "{:?}", world.held());
}

#[test]
fn a_node_counts_as_replaced_only_if_all_its_replicas_have_a_place() {
    let mut world = World::gathered(&[4_096, 4_096, 4_096, 512], 0);
    world.settle();
    world.kill([3]);
    world.run(320);
    assert_eq!((world.members(0), world.members(1)), (vec![1, 2, 4], vec![1, 2, 3]));
    assert!(world.master.policy().lost.is_empty());
}

#[test]
fn nodes_are_filled_by_the_share_of_their_memory_or_of_maxmemory() {
    let mut world = World::gathered(&[1_200, 1_200, 1_200, 1_200, 150], 0);
    world.settle();
    for (node, bytes) in world.held() {
        assert!(
            (52..70).contains(&(bytes * 100 / world.states[&node].memory)),
            "{:?}",
            world.held()
        );
    }

    let mut world = World::gathered(&[8_192; 4], 0);
    world.states.values_mut().for_each(|state| (state.maxmemory, state.evicts) = (GIB, true));
    world.settle();
    world.assert_even_and_spread();
}

#[test]
fn a_node_that_is_too_small_gets_its_replica_once_that_fits() {
    let mut world = World::gathered(&[4_096], 0);
    world.run(10);
    world.add(2, 4_096, "").unwrap();
    world.add(3, 512, "").unwrap();
    assert_eq!(
        (world.settle(), world.members(1), world.members(0)),
        (vec![], vec![1, 2], vec![1, 2, 3])
    );
    assert_eq!(world.waits(), "g1 cannot get 3 replicas: no other node has room; let one join");
    world.fill_percent = 20;
    assert_eq!(world.settle(), ["replicas are missing: put g1 on n3"]);
}

#[test]
fn a_change_that_does_not_fit_is_refused_with_the_numbers_and_can_be_forced() {
    for version in [ClusterVersion::FIFTH, ClusterVersion::SIXTH] {
        let mut world = World::gathered(&[1_000; 5], 0);
        world.settle();
        world.ask(Command::Drain(NodeId(5))).unwrap();
        world.run(700);
        world.version = version;
        let objection = world.ask(Command::Drain(NodeId(4))).unwrap_err().to_string();
        assert!(objection.contains(" would hold 1024.0 MiB of its 1000.0 MiB"), "{objection}");
        _ = world.ask(Command::Arrange(Layout::Pinned));
        assert!(world.owners() > 1, "no group has room for all keys");
        assert!(matches!(
            world.ask(Command::Undrain(NodeId(5))).and_then(|()| world.ask(replicas(5))),
            Err(Objection::NoRoom { .. })
        ));
        world
            .ask_for(&Request { command: replicas(5), at: Time(0), is_forced: true, memory: None })
            .unwrap();
        assert_eq!(world.fullest_percent(), 102);
    }
}

#[test]
fn a_replica_that_fits_on_no_single_node_is_split_for_a_drain_or_a_repair() {
    for is_dead in [false, true] {
        let mut world = World::gathered(&[4_096, 4_096, 4_096, 700, 700], 0);
        world.settle();
        if is_dead {
            world.kill([3]);
            world.run(20);
            assert!(world.waits().ends_with(" min"), "{}", world.waits());
            world.run(300);
        } else {
            world.ask(Command::Drain(NodeId(3))).unwrap();
            assert_eq!(
                world.apply(&Command::RemoveNode(NodeId(3))),
                Err(Refusal::NotDrained(NodeId(3)))
            );
            world.supervisor = Supervisor::default();
        }
        world.settle();
        assert!(
            world
                .master
                .latest()
                .all_groups()
                .all(|it| it.members.len() == 3 && !it.members.contains(&NodeId(3)))
        );
        assert!(world.fullest_percent() < 80, "{:?}", world.held());
    }
}

#[test]
fn a_replica_that_is_given_back_before_its_node_has_deleted_it_counts_once() {
    for mebibytes in [&[1_400; 3][..], &[900; 5]] {
        let mut world = World::gathered(mebibytes, 0);
        world.settle();
        world.drop_replicas(u64::MAX / 2);
        assert_eq!(world.ask(replicas(3)), Ok(()), "{mebibytes:?}");
    }
}

#[test]
fn a_change_that_fits_once_other_replicas_are_deleted_waits_for_that_or_says_so() {
    let drain_beside_leftover = |seconds| {
        let mut world = World::gathered(&[4_096, 4_096, 4_096, 1_400], 0);
        world.settle();
        world.leftovers = (vec![(NodeId(4), GroupId(9), GIB / 2)], world.second + seconds);
        world.ask(Command::Drain(NodeId(1)))
    };
    assert_eq!(drain_beside_leftover(5), Ok(()));
    let objection = drain_beside_leftover(60).unwrap_err();
    assert!(objection.to_string().starts_with("n4 still holds 512.0 MiB "), "{objection}");
    assert!(objection.remedy().starts_with("try again"), "{}", objection.remedy());
}

#[test]
fn a_command_goes_by_sizes_that_were_reported_after_it() {
    let mut world = World::gathered(&[4_096, 4_096, 4_096, 1_000], 0);
    world.fill_percent = 10;
    world.run(10);
    world.fill_percent = 100;
    assert!(matches!(
        world.ask(Command::Drain(NodeId(1))),
        Err(Objection::NoRoom { node: NodeId(4), .. })
    ));
    world.supervisor = Supervisor::default();
    world.silent.insert(GroupId(1));
    assert!(
        world.ask(Command::Drain(NodeId(1))).is_err(),
        "a new leader hears it from the followers"
    );
    world.kill([1, 2, 3]);
    world.supervisor = Supervisor::default();
    assert_eq!(world.ask(Command::Drain(NodeId(1))), Err(Objection::UnknownSize(GroupId(1))));
}

#[test]
fn a_drain_gives_nothing_to_a_node_that_is_away_or_down() {
    let mut world = World::gathered(&[4_096; 5], 0);
    world.settle();
    world.mark_away(4, true);
    world.kill([5]);
    assert!(matches!(
        world.ask(Command::Drain(NodeId(1))),
        Err(Objection::Down { node: NodeId(5), .. })
    ));
    world.down.clear();
    world.ask(Command::Drain(NodeId(1))).unwrap();
    assert_eq!(world.members(1), [2, 3, 5]);
    assert!(matches!(
        world.ask(Command::Drain(NodeId(2))),
        Err(Objection::Away { node: NodeId(4), .. })
    ));

    let mut world = World::settled(6, 3);
    world.mark_away(2, true);
    assert!(matches!(world.ask(Command::Drain(NodeId(1))), Err(Objection::Zone { .. })));
    world.mark_away(2, false);
    world.kill([1, 2]);
    for id in [1, 2] {
        world.ask(Command::Drain(NodeId(id))).expect("the zone is gone");
    }
    assert!(world.master.latest().all_groups().all(|it| world.up(it).len() == 3));
}

#[test]
fn the_plan_promises_only_replacements_that_can_come() {
    let said = |mebibytes: &[u64], dead: &[u64]| {
        let mut world = World::gathered(mebibytes, 0);
        world.settle();
        for &id in dead {
            world.kill([id]);
            world.run(10);
        }
        world.waits()
    };
    let join = "no other node has room for a replica; let one join";
    assert_eq!(
        said(&[4_096; 3], &[3]),
        format!("n3 is down, and cannot be replaced in g0,g1,g2,g3: {join}")
    );
    assert!(
        said(&[4_096, 4_096, 4_096, 512], &[3]).ends_with(&format!("min, but not in g1: {join}"))
    );
    assert!(said(&[4_096; 4], &[3]).ends_with(" min"));
    assert!(said(&[4_096; 7], &[4, 5]).contains("it has no majority"));
}

/// Seven nodes with their keys gathered on the first three. Two spares are lost; returns the groups that they strand.
fn with_lost_spares() -> (World, Vec<GroupId>) {
    let mut world = World::gathered(&[4_096; 7], 0);
    world.settle();
    world.kill([4, 5]);
    world.run(10);
    let groups = world.master.latest().groups.iter();
    let stranded: Vec<_> = groups.filter(|it| world.up(it).len() < 2).map(|it| it.id).collect();
    assert_ne!(stranded, []);
    (world, stranded)
}

#[test]
fn keys_spread_around_idle_groups_that_have_no_majority() {
    for is_asked in [false, true] {
        let (mut world, stranded) = with_lost_spares();
        let by_hand = Command::Move { slots: vec![Slot::default()], to: stranded[0] };
        assert_eq!(world.ask(by_hand), Err(Objection::Stranded(stranded[0])));
        for _ in 0..2 {
            if is_asked {
                world.ask(Command::Arrange(Layout::Spread)).unwrap();
            } else {
                world.fill_percent = 210;
                world.run(20);
            }
            let owners = world.master.latest().owning_groups();
            assert!(
                owners.len() > 1 && !owners.iter().any(|it| stranded.contains(it)),
                "{owners:?}"
            );
        }
    }
}

#[test]
fn a_forced_gathering_takes_the_slots_of_a_group_of_unknown_size() {
    let mut world = World::settled(7, 0);
    world.kill(world.members(4));
    world.supervisor = Supervisor::default();
    world.run(10);
    let command = Command::Arrange(Layout::Pinned);
    assert!(matches!(world.ask(command.clone()), Err(Objection::UnknownSize(_))));
    let at = Time(world.second * 1_000_000);
    world.ask_for(&Request { command, at, is_forced: true, memory: None }).unwrap();
    assert_eq!(world.owners(), 1);
}

#[test]
fn lost_spares_count_as_replaced_once_their_stranded_groups_are_forgotten() {
    let (mut world, stranded) = with_lost_spares();
    world.choose(Choices { replace_after_s: Some(1), ..Choices::default() }).unwrap();
    world.run(20);
    let up = [1, 2, 3].map(|id| (NodeId(id), sunstar_base::Incarnation(id)));
    for command in world.master.succession(&stranded, &up) {
        world.apply(&command).unwrap();
    }
    world.run(4);
    assert_eq!(world.master.policy().lost, [4, 5].map(NodeId).into());
}

#[test]
fn idle_groups_get_their_replicas_back_after_a_recovery_unless_an_operator_chose_them() {
    let mut world = World::gathered(&[4_096; 3], 0);
    let map = world.master.latest().clone();
    let (newest, epoch) = (map.clone(), map.epoch + 1);
    world.master.reconcile(newest, epoch, &[], crate::Losses::default(), WallTime(0)).unwrap();
    for (group, author) in [(1, None), (2, None), (3, Some("admin"))] {
        let alone =
            Command::SetMembers { group: GroupId(group), members: vec![NodeId(1)], since: 1 };
        world.master.apply_by(&alone, WallTime(0), author).unwrap();
    }
    world.run(6);
    assert_eq!([1, 2, 3].map(|group| world.members(group).len()), [1, 3, 1]);
}

#[test]
fn only_what_the_policy_may_evict_is_room_for_a_drain_or_a_repair() {
    // Three nodes would each hold 1,024 MiB, and may be given 810 MiB that they cannot evict.
    for (kept_percent, fits) in
        [(Some(0), true), (Some(78), true), (Some(81), false), (None, false)]
    {
        for is_dead in [false, true] {
            let mut world = World::settled(4, 0);
            world.states.values_mut().for_each(|it| (it.maxmemory, it.evicts) = (900 << 20, true));
            world.kept_percent = kept_percent;
            if is_dead {
                world.kill([4]);
                world.run(340);
            } else {
                assert_eq!(world.ask(Command::Drain(NodeId(4))).is_ok(), fits, "{kept_percent:?}");
            }
            assert_eq!(world.bytes(NodeId(4)) == 0, fits, "{kept_percent:?}");
        }
    }
}

#[test]
fn a_group_whose_replicas_are_still_loading_does_not_weigh_zero() {
    let mut world = World::gathered(&[4_096, 4_096, 4_096, 512], 0);
    world.silent.insert(GroupId(1));
    world.states.values_mut().take(3).for_each(|state| state.partial = vec![GroupId(1)]);
    world.run(10);
    let command = Command::Drain(NodeId(1));
    let request = Request { command, at: Time(0), is_forced: false, memory: None };
    let (master, settled) = (&world.master, &BTreeSet::new());
    let seat = Seat { master, version: world.version, own: NodeId(1), settled };
    let now = Time(world.second * 1_000_000);
    assert_eq!(world.supervisor.admit(now, seat, &BTreeSet::new(), &request), Verdict::Waits);
    world.states.values_mut().for_each(|state| state.partial.clear());
    assert!(matches!(world.ask_for(&request), Err(Objection::NoRoom { .. })));
}

/// What an operator or fate does next. Returns the objection to it, if any.
fn disturb(world: &mut World, random: &mut fastrand::Rng, zones: u64) -> Result<(), Objection> {
    let map = world.master.latest().clone();
    let (id, group) =
        (random.choice(&map.nodes).unwrap().id, random.choice(&map.groups).unwrap().id);
    match random.u8(..16) {
        0 | 1 => {
            let zone = if zones == 0 { String::new() } else { format!("z{}", random.u64(..zones)) };
            world.add(map.nodes.last().unwrap().id.0 + 1, 256 << random.u8(..4), &zone)?;
        }
        2..=4 => world.ask(Command::Drain(id))?,
        5 => world.ask(Command::Undrain(id))?,
        6 => world.mark_away(id.0, random.bool()),
        7 => world.ask(replicas([1, 3, 3, 5][random.usize(..4)]))?,
        8 => world.ask(Command::Arrange(
            [Layout::Spread, Layout::Gathered, Layout::Pinned][random.usize(..3)],
        ))?,
        9 => world.ask(Command::Join { groups: 1, lanes: 1, incarnations: Vec::new() })?,
        10 => world.ask(Command::Leave { groups: vec![group] })?,
        11 => world.ask(Command::Move {
            slots: Slot::all().take(random.usize(..8_000)).collect(),
            to: group,
        })?,
        12 if world.down.is_empty() && map.meta.members.len() > 2 => world.kill([id.0]),
        12 => world.down.clear(),
        13 => world.supervisor = Supervisor::default(),
        14 => {
            world.silent =
                map.groups.iter().map(|it| it.id).filter(|_| random.u8(..3) == 0).collect();
        }
        _ => fill(world, random.u64(10..=90)),
    }
    Ok(())
}

/// Has the fullest node use this much of its memory. A silent group is not written to.
fn fill(world: &mut World, percent: u64) {
    world.silent.clear();
    world.fill_percent = 1_000;
    world.fill_percent = (1_000 * percent / (world.fullest_percent() + 1)).max(1);
    world.run(2);
}

#[test]
fn no_change_overfills_a_node_or_weakens_a_group_and_every_run_comes_to_rest() {
    let (mut admitted, mut refused) = (0, BTreeSet::new());
    for seed in 0..std::env::var("SEEDS").map_or(40, |it| it.parse().unwrap()) {
        println!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let sizes: Vec<u64> = (0..random.usize(3..=7)).map(|_| 256 << random.u8(..4)).collect();
        let zones = if sizes.len() > 4 && random.bool() { 3 } else { 0 };
        let mut world = World::gathered(&sizes, zones);
        if random.bool() {
            world.slot = |slot| (SLOT_BYTES / 4 + u64::from(slot) * 6, 0);
        }
        world.choose(Choices { replace_after_s: Some(10), ..Choices::default() }).unwrap();
        fill(&mut world, random.u64(10..=90));
        for _ in 0..16 {
            match disturb(&mut world, &mut random, zones) {
                Ok(()) => admitted += 1,
                Err(objection) => _ = refused.insert(objection.remedy()),
            }
            world.run(random.u64(..16));
        }
        world.silent.clear();
        world.settle();
        world.down.clear();
        world.settle();
        let is_explained = world.waits().contains("is drained, but");
        assert!(!world.master.latest().has_drained_members() || is_explained, "{}", world.waits());
    }
    assert!(admitted > 300 && refused.len() >= 4, "{admitted} admitted; refused: {refused:?}");
}
