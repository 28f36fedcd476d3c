//! Tests nodes of unequal memory that fill up, join and leave, under arbitrary operator commands.

use super::*;

/// The total size of all slots at a `fill_percent` of 100.
const GIB: u64 = 1 << 30;

/// Returns the view of leader `n1`, in which no group's members match the map yet.
fn master_view(master: &Master) -> MasterView<'_> {
    static NO_GROUPS: BTreeSet<GroupId> = BTreeSet::new();
    MasterView { master, leader: NodeId(1), groups_matching_map: &NO_GROUPS }
}

impl World {
    /// Creates a cluster that starts with all slots in one group. `mebibytes` gives each node's memory.
    pub(super) fn with_gathered_slots(mebibytes: &[u64], zones: u64) -> Self {
        let mut world = Self::with_initial_map(mebibytes.len() as u64, zones);
        for (state, size) in world.reports.values_mut().zip(mebibytes) {
            state.memory = size << 20;
        }
        world.set_policy(PolicyOverrides::for_new_cluster(true)).unwrap();
        let view = master_view(&world.master);
        let command = world.placement_supervisor.checked_layout_command(Time(0), view, Layout::New);
        world.apply(&command.unwrap()).unwrap();
        world
    }

    fn converged_with_memory(mebibytes: &[u64]) -> Self {
        let mut world = Self::with_gathered_slots(mebibytes, 0);
        world.converge();
        world
    }

    fn drain_node(&mut self, id: u64) -> Result<(), SafetyViolation> {
        self.submit(Command::Drain(NodeId(id)))
    }

    /// Submits an operator's command. If it is accepted, applies it and checks the result.
    fn submit(&mut self, command: Command) -> Result<(), SafetyViolation> {
        self.request(&plain_request(command, self.now()))
    }

    fn request(&mut self, request: &OperatorRequest) -> Result<(), SafetyViolation> {
        let command = loop {
            let (now, down) = (self.now(), &self.down_since.keys().copied().collect());
            let view = master_view(&self.master);
            match self.placement_supervisor.admit_request(now, view, down, request) {
                OperatorRequestVerdict::Admitted(command) => break command,
                OperatorRequestVerdict::Refused(violation) => return Err(violation),
                OperatorRequestVerdict::Deferred => self.step_descriptions = self.run(2),
            }
        };
        let (before, held, policy) =
            (self.master.map().clone(), self.bytes_by_node(), self.master.policy().clone());
        if self.apply(&command).is_err() || request.is_forced {
            return Ok(());
        }
        self.assert_none_is_overfilled(&held, &command);
        let after = self.master.map();
        let kept: Vec<_> =
            after.all_groups().filter_map(|it| Some((before.group(it.id)?, it))).collect();
        for (old, new) in &kept {
            let mut newcomers = new.members.iter().filter(|it| !old.members.contains(it));
            assert!(newcomers.all(|it| !policy.away.contains(it)), "{command:?}");
        }
        if self.master.policy().replicas >= policy.replicas {
            let pairs = kept.iter().map(|it| (it.0.id, it.0.id)).collect();
            self.assert_fault_tolerance(&before, pairs, &format!("{command:?}"));
        }
        Ok(())
    }

    fn add_node(&mut self, id: u64, mebibytes: u64, zone: &str) -> Result<(), SafetyViolation> {
        let (command, memory) =
            (Command::AddNodeIn(node_info(id), zone.to_owned()), mebibytes << 20);
        self.start(id, zone);
        self.report_mut(id).memory = memory;
        let request = plain_request(command, self.now());
        let result = self.request(&OperatorRequest { new_node_memory: Some(memory), ..request });
        self.reports.retain(|node, _| self.master.map().node(*node).is_some());
        result
    }

    /// Lowers `--replicas` to one. The nodes delete the surplus replicas only after `seconds`.
    fn reduce_to_one_replica(&mut self, seconds: u64) {
        let (before, sizes) = (self.master.map().clone(), self.group_sizes());
        self.submit(set_replicas_command(1)).unwrap();
        self.unmapped_replicas = (Vec::new(), self.now_s + seconds);
        for (&group, &bytes) in &sizes {
            let [old, new] = [&before, self.master.map()].map(|it| it.group(group).unwrap());
            let dropped = old.members.iter().filter(|it| !new.members.contains(it));
            self.unmapped_replicas.0.extend(dropped.map(|&node| (node, group, bytes)));
        }
    }

    fn set_maintenance(&mut self, id: u64, is_away: bool) {
        let maintenance = vec![(NodeId(id), is_away)];
        _ = self.apply(&Command::SetPolicy(PolicyChange { maintenance, ..Default::default() }));
    }

    fn owner_count(&self) -> usize {
        self.master.map().owning_groups().len()
    }

    fn fullest_node_percent(&self) -> u64 {
        let usage = self.bytes_by_node();
        usage.iter().map(|(node, bytes)| bytes * 100 / self.reports[node].memory).max().unwrap()
    }

    fn members(&self, group: u32) -> Vec<u64> {
        self.master.map().group(GroupId(group)).unwrap().members.iter().map(|it| it.0).collect()
    }
}

fn plain_request(command: Command, arrived_at: Time) -> OperatorRequest {
    let quorumless_groups = BTreeSet::new();
    OperatorRequest {
        command,
        arrived_at,
        is_forced: false,
        new_node_memory: None,
        quorumless_groups,
    }
}

fn set_replicas_command(count: u8) -> Command {
    let settings = PolicyOverrides { replicas: Some(count), ..PolicyOverrides::default() };
    Command::SetPolicy(PolicyChange { settings, ..PolicyChange::default() })
}

#[test]
fn named_members_are_kept_or_refused_but_never_exchanged() {
    let mut world = World::converged_with_memory(&[4_096; 5]);
    let group = world.master.next_group();
    let members = [3, 4, 5].map(NodeId).into();
    let join = Command::JoinGroup { group, members, lanes: 1, incarnations: Vec::new() };
    world.set_maintenance(5, true);
    let refusal = SafetyViolation::InMaintenance { node: NodeId(5), group };
    assert_eq!(world.submit(join.clone()), Err(refusal));
    world.set_maintenance(5, false);
    world.submit(join).unwrap();
    assert_eq!(world.members(group.0), [3, 4, 5]);
    assert!(world.master.policy().is_balancing_exempt(group));
}

#[test]
fn keys_stay_in_one_group_on_any_number_of_nodes_until_one_is_half_full() {
    for (founders, zones) in [(1, 0), (3, 0), (5, 0), (6, 3)] {
        let mut world = World::with_gathered_slots(&vec![4_096; founders], zones);
        world.converge();
        let leader = world.shard_map().groups[0].preferred_leader;
        for id in founders as u64 + 1..=6 {
            world.add_node(id, 4_096, "").unwrap();
        }
        world.fill_percent = 199;
        assert_eq!((world.converge(), world.owner_count()), (vec![], 1), "{founders} founders");
        assert_eq!(world.shard_map().groups[0].preferred_leader, leader);
        let message = world.placement_supervisor.respond(NodeId(0), NodeId(1)).spreading.unwrap();
        assert!(message.contains("over half of its memory"), "{message}");
        assert!(message.ends_with("uses 50%."), "{message}");

        world.fill_percent = 210;
        world.run(4);
        world.fill_percent = 100;
        assert_eq!(world.run(700), [""; 0], "a peak that passes");
        world.fill_percent = 210;
        let steps = world.converge();
        assert!(steps.len() == 1 && steps[0].contains("uses 52% of its memory"), "{steps:?}");
        world.assert_even_and_spread();
    }
}

#[test]
fn a_node_that_is_nearly_full_is_relieved_at_the_first_report() {
    let mut world = World::with_gathered_slots(&[1_100; 4], 0);
    assert_eq!(world.run(2).len(), 1);
    assert!(world.fullest_node_percent() < 76, "{}%", world.fullest_node_percent());
}

#[test]
fn a_small_node_moves_its_whole_replica_to_a_large_spare() {
    let world = World::converged_with_memory(&[4_096, 4_096, 1_900, 4_096]);
    assert_eq!((world.owner_count(), world.members(1)), (1, vec![1, 2, 4]));
}

#[test]
fn a_just_emptied_node_takes_slots_from_full_nodes() {
    let mut world = World::with_gathered_slots(&[1_280, 1_280, 1_280, 1_920], 0);
    world.run(20);
    let held = world.bytes_by_node();
    assert!(held.len() == 4 && world.fullest_node_percent() < 62, "{held:?}");
}

#[test]
fn a_node_counts_as_replaced_only_if_all_its_replicas_have_a_place() {
    let mut world = World::converged_with_memory(&[4_096, 4_096, 4_096, 512]);
    world.kill([3]);
    world.run(320);
    assert_eq!((world.members(0), world.members(1)), (vec![1, 2, 4], vec![1, 2, 3]));
    assert!(world.master.policy().lost.is_empty());
}

#[test]
fn nodes_are_filled_by_the_share_of_their_memory_or_of_maxmemory() {
    let world = World::converged_with_memory(&[1_200, 1_200, 1_200, 1_200, 150]);
    for (node, bytes) in world.bytes_by_node() {
        let percent = bytes * 100 / world.reports[&node].memory;
        assert!((52..70).contains(&percent), "{:?}", world.bytes_by_node());
    }

    let mut world = World::with_gathered_slots(&[8_192; 4], 0);
    world.reports.values_mut().for_each(|state| (state.maxmemory, state.evicts) = (GIB, true));
    world.converge();
    world.assert_even_and_spread();
}

#[test]
fn a_node_that_is_too_small_gets_its_replica_once_that_fits() {
    let mut world = World::with_gathered_slots(&[4_096], 0);
    world.run(10);
    world.add_node(2, 4_096, "").unwrap();
    world.add_node(3, 512, "").unwrap();
    assert_eq!(world.converge(), [""; 0]);
    assert_eq!((world.members(1), world.members(0)), (vec![1, 2], vec![1, 2, 3]));
    assert_eq!(world.waits(), "g1 cannot get 3 replicas: no other node has room; let one join");
    world.fill_percent = 20;
    assert_eq!(world.converge(), ["replicas are missing: put g1 on n3"]);
}

#[test]
fn an_oversized_change_is_rejected_unless_forced() {
    let mut world = World::converged_with_memory(&[1_000; 5]);
    world.drain_node(5).unwrap();
    world.run(700);
    let violation = world.drain_node(4).unwrap_err().to_string();
    assert!(violation.contains(" would hold 1024.0 MiB of its 1000.0 MiB"), "{violation}");
    _ = world.submit(Command::Arrange(Layout::Pinned));
    assert!(world.owner_count() > 1, "no group has room for all keys");
    let result = world
        .submit(Command::Undrain(NodeId(5)))
        .and_then(|()| world.submit(set_replicas_command(5)));
    assert!(matches!(result, Err(SafetyViolation::TooFull { .. })));
    let request = plain_request(set_replicas_command(5), Time(0));
    world.request(&OperatorRequest { is_forced: true, ..request }).unwrap();
    assert_eq!(world.fullest_node_percent(), 102);
}

#[test]
fn a_replica_that_fits_on_no_single_node_is_split_for_a_drain_or_a_repair() {
    for is_dead in [false, true] {
        let mut world = World::converged_with_memory(&[4_096, 4_096, 4_096, 700, 700]);
        if is_dead {
            world.kill([3]);
            world.run(20);
            assert!(world.waits().ends_with(" min"), "{}", world.waits());
            world.run(300);
        } else {
            world.drain_node(3).unwrap();
            let removal = world.apply(&Command::RemoveNode(NodeId(3)));
            assert_eq!(removal, Err(Refusal::NotDrained(NodeId(3))));
            world.placement_supervisor = Supervisor::default();
        }
        world.converge();
        let mut groups = world.shard_map().all_groups();
        assert!(groups.all(|it| it.members.len() == 3 && !it.members.contains(&NodeId(3))));
        assert!(world.fullest_node_percent() < 80, "{:?}", world.bytes_by_node());
    }
}

#[test]
fn a_replica_awaiting_deletion_counts_once_if_its_node_gets_it_back() {
    for mebibytes in [&[1_400; 3][..], &[900; 5]] {
        let mut world = World::converged_with_memory(mebibytes);
        world.reduce_to_one_replica(u64::MAX / 2);
        assert_eq!(world.submit(set_replicas_command(3)), Ok(()), "{mebibytes:?}");
    }
}

#[test]
fn a_change_blocked_by_leftover_replicas_waits_or_reports_them() {
    let drain_beside_leftover = |seconds| {
        let mut world = World::converged_with_memory(&[4_096, 4_096, 4_096, 1_400]);
        world.unmapped_replicas = (vec![(NodeId(4), GroupId(9), GIB / 2)], world.now_s + seconds);
        world.drain_node(1)
    };
    assert_eq!(drain_beside_leftover(5), Ok(()));
    let violation = drain_beside_leftover(60).unwrap_err();
    assert!(violation.to_string().starts_with("n4 still holds 512.0 MiB "), "{violation}");
    assert!(violation.remedy().starts_with("try again"), "{}", violation.remedy());
}

#[test]
fn a_command_uses_sizes_reported_after_its_arrival() {
    let mut world = World::with_gathered_slots(&[4_096, 4_096, 4_096, 1_000], 0);
    world.fill_percent = 10;
    world.run(10);
    world.fill_percent = 100;
    assert!(matches!(world.drain_node(1), Err(SafetyViolation::TooFull { node: NodeId(4), .. })));
    world.placement_supervisor = Supervisor::default();
    world.unreported_groups.insert(GroupId(1));
    assert!(world.drain_node(1).is_err(), "a new leader hears it from the followers");
    world.kill([1, 2, 3]);
    world.placement_supervisor = Supervisor::default();
    assert_eq!(world.drain_node(1), Err(SafetyViolation::UnknownSize(GroupId(1))));
}

#[test]
fn a_drain_gives_nothing_to_a_node_that_is_away_or_down() {
    let mut world = World::converged_with_memory(&[4_096; 5]);
    world.set_maintenance(4, true);
    world.kill([5]);
    assert!(matches!(
        world.drain_node(1),
        Err(SafetyViolation::FewerLiveReplicas { node: NodeId(5), .. })
    ));
    world.down_since.clear();
    world.drain_node(1).unwrap();
    assert_eq!(world.members(1), [2, 3, 5]);
    let refused = world.drain_node(2);
    assert!(matches!(refused, Err(SafetyViolation::InMaintenance { node: NodeId(4), .. })));

    let mut world = World::new_converged(6, 3);
    world.set_maintenance(2, true);
    assert!(matches!(world.drain_node(1), Err(SafetyViolation::WorseZoneSpread { .. })));
    world.set_maintenance(2, false);
    world.kill([1, 2]);
    for id in [1, 2] {
        world.drain_node(id).expect("the zone is gone");
    }
    assert!(world.shard_map().all_groups().all(|it| world.live_members(it).len() == 3));
}

#[test]
fn the_plan_announces_only_feasible_replacements() {
    let plan_text = |mebibytes: &[u64], dead: &[u64]| {
        let mut world = World::converged_with_memory(mebibytes);
        for &id in dead {
            world.kill([id]);
            world.run(10);
        }
        world.waits()
    };
    let join = "no other node has room for a replica; let one join";
    let no_spare = plan_text(&[4_096; 3], &[3]);
    assert_eq!(no_spare, format!("n3 is down, and cannot be replaced in g0,g1,g2,g3: {join}"));
    let small_spare = plan_text(&[4_096, 4_096, 4_096, 512], &[3]);
    assert!(small_spare.ends_with(&format!("min, but not in g1: {join}")));
    assert!(plan_text(&[4_096; 4], &[3]).ends_with(" min"));
    assert!(plan_text(&[4_096; 7], &[4, 5]).contains("it has no majority"));
}

/// Creates seven nodes with all keys on the first three, and kills two spares. Returns the groups without a majority.
fn world_with_dead_empty_nodes() -> (World, Vec<GroupId>) {
    let mut world = World::converged_with_memory(&[4_096; 7]);
    world.kill([4, 5]);
    world.run(10);
    let groups = world.shard_map().groups.iter();
    let quorumless: Vec<_> =
        groups.filter(|it| world.live_members(it).len() < 2).map(|it| it.id).collect();
    assert_ne!(quorumless, []);
    (world, quorumless)
}

#[test]
fn spreading_slots_skips_idle_groups_without_a_quorum() {
    for is_asked in [false, true] {
        let (mut world, quorumless) = world_with_dead_empty_nodes();
        let by_hand = Command::Move { slots: vec![Slot::default()], to: quorumless[0] };
        assert_eq!(world.submit(by_hand), Err(SafetyViolation::NoMajority(quorumless[0])));
        for _ in 0..2 {
            if is_asked {
                world.submit(Command::Arrange(Layout::Spread)).unwrap();
            } else {
                world.fill_percent = 210;
                world.run(20);
            }
            let owners = world.shard_map().owning_groups();
            assert!(owners.len() > 1, "{owners:?}");
            assert!(!owners.iter().any(|it| quorumless.contains(it)), "{owners:?}");
        }
    }
}

/// The group could never reach the members of the map, and so the new node would never be ready.
#[test]
fn a_join_gives_no_missing_replica_to_a_node_that_is_down() {
    let mut world = World::converged_with_memory(&[4_096; 3]);
    world.kill([2, 3]);
    let (group, members) = (GroupId(1), vec![NodeId(1)]);
    let epoch = world.shard_map().group(group).unwrap().members_epoch;
    world.apply(&Command::SetMembers { group, members, epoch }).unwrap();
    world.add_node(4, 4_096, "").unwrap();
    assert_eq!(world.members(1), [1, 4]);
    world.add_node(5, 4_096, "").unwrap();
    assert_eq!(world.members(1), [1, 4, 5]);
}

#[test]
fn an_owner_without_a_majority_gets_no_further_slots() {
    for command in [Command::Leave { groups: vec![GroupId(1)] }, Command::Arrange(Layout::Spread)] {
        let (mut world, quorumless) = world_with_dead_empty_nodes();
        let give = |skipped| {
            let slots = Slot::all().skip(skipped).take(10).collect();
            Command::Move { slots, to: quorumless[0] }
        };
        world.apply(&give(0)).unwrap();
        world.run(10);
        assert_eq!(world.submit(give(10)), Err(SafetyViolation::NoMajority(quorumless[0])));
        world.submit(command).unwrap();
        assert_eq!(world.shard_map().slot_counts()[&quorumless[0]], 10);
        assert!(world.owner_count() > 2);
    }
}

#[test]
fn forced_slot_gathering_accepts_unknown_group_sizes() {
    let mut world = World::new_converged(7, 0);
    world.kill(world.members(4));
    world.placement_supervisor = Supervisor::default();
    world.run(10);
    let command = Command::Arrange(Layout::Pinned);
    assert!(matches!(world.submit(command.clone()), Err(SafetyViolation::UnknownSize(_))));
    let request = plain_request(command, world.now());
    world.request(&OperatorRequest { is_forced: true, ..request }).unwrap();
    assert_eq!(world.owner_count(), 1);
}

#[test]
fn lost_spare_nodes_are_replaced_after_their_groups_are_removed() {
    let (mut world, quorumless) = world_with_dead_empty_nodes();
    world.set_replace_after(1);
    world.run(20);
    let up = [1, 2, 3].map(|id| (NodeId(id), sunstar_base::Incarnation(id)));
    for command in world.master.replacement_commands(&quorumless, &up) {
        world.apply(&command).unwrap();
    }
    world.run(4);
    assert_eq!(world.master.policy().lost, [4, 5].map(NodeId).into());
}

#[test]
fn recovery_restores_replicas_of_idle_groups_unless_set_manually() {
    let mut world = World::with_gathered_slots(&[4_096; 3], 0);
    let map = world.shard_map().clone();
    let losses = crate::LostSlots::default();
    world.master.finish_recovery(map.clone(), map.epoch + 1, &[], losses, WallTime(0)).unwrap();
    for (group, author) in [(1, None), (2, None), (3, Some("admin"))] {
        let alone =
            Command::SetMembers { group: GroupId(group), members: vec![NodeId(1)], epoch: 1 };
        world.master.apply_with_author(&alone, WallTime(0), author).unwrap();
    }
    world.run(6);
    assert_eq!([1, 2, 3].map(|group| world.members(group).len()), [1, 3, 1]);
}

#[test]
fn only_evictable_bytes_count_as_free_for_a_drain_or_repair() {
    // Each of the three remaining nodes would hold 1,024 MiB, of which at most 810 MiB may be unevictable.
    for (kept_percent, fits) in
        [(Some(0), true), (Some(78), true), (Some(81), false), (None, false)]
    {
        for is_dead in [false, true] {
            let mut world = World::new_converged(4, 0);
            world.reports.values_mut().for_each(|it| (it.maxmemory, it.evicts) = (900 << 20, true));
            world.unevictable_percent = kept_percent;
            if is_dead {
                world.kill([4]);
                world.run(340);
            } else {
                assert_eq!(world.drain_node(4).is_ok(), fits, "{kept_percent:?}");
            }
            assert_eq!(world.node_bytes(NodeId(4)) == 0, fits, "{kept_percent:?}");
        }
    }
}

#[test]
fn a_loading_group_does_not_count_as_empty() {
    let mut world = World::with_gathered_slots(&[4_096, 4_096, 4_096, 512], 0);
    world.unreported_groups.insert(GroupId(1));
    world.reports.values_mut().take(3).for_each(|state| state.partial = vec![GroupId(1)]);
    world.run(10);
    let request = plain_request(Command::Drain(NodeId(1)), Time(0));
    let view = master_view(&world.master);
    let now = world.now();
    let verdict = world.placement_supervisor.admit_request(now, view, &BTreeSet::new(), &request);
    assert_eq!(verdict, OperatorRequestVerdict::Deferred);
    world.reports.values_mut().for_each(|state| state.partial.clear());
    assert!(matches!(world.request(&request), Err(SafetyViolation::TooFull { .. })));
}

/// Applies a random operator command or fault. Fails if the safety check rejects the command.
fn apply_random_event(
    world: &mut World,
    random: &mut fastrand::Rng,
    zones: u64,
) -> Result<(), SafetyViolation> {
    let map = world.shard_map().clone();
    let (id, group) =
        (random.choice(&map.nodes).unwrap().id, random.choice(&map.groups).unwrap().id);
    match random.u8(..16) {
        0 | 1 => {
            let zone = if zones == 0 { String::new() } else { format!("z{}", random.u64(..zones)) };
            world.add_node(map.nodes.last().unwrap().id.0 + 1, 256 << random.u8(..4), &zone)?;
        }
        2..=4 => world.submit(Command::Drain(id))?,
        5 => world.submit(Command::Undrain(id))?,
        6 => world.set_maintenance(id.0, random.bool()),
        7 => world.submit(set_replicas_command([1, 3, 3, 5][random.usize(..4)]))?,
        8 => world.submit(Command::Arrange(
            [Layout::Spread, Layout::Gathered, Layout::Pinned][random.usize(..3)],
        ))?,
        9 => world.submit(Command::Join { groups: 1, lanes: 1, incarnations: Vec::new() })?,
        10 => world.submit(Command::Leave { groups: vec![group] })?,
        11 => world.submit(Command::Move {
            slots: Slot::all().take(random.usize(..8_000)).collect(),
            to: group,
        })?,
        12 if world.down_since.is_empty() && map.meta.members.len() > 2 => world.kill([id.0]),
        12 => world.down_since.clear(),
        13 => world.placement_supervisor = Supervisor::default(),
        14 => {
            world.unreported_groups =
                map.groups.iter().map(|it| it.id).filter(|_| random.u8(..3) == 0).collect();
        }
        _ => fill_to_percent(world, random.u64(10..=90)),
    }
    Ok(())
}

/// Scales the data so that the fullest node uses `percent` of its memory. All groups resume reporting first.
fn fill_to_percent(world: &mut World, percent: u64) {
    world.unreported_groups.clear();
    world.fill_percent = 1_000;
    world.fill_percent = (1_000 * percent / (world.fullest_node_percent() + 1)).max(1);
    world.run(2);
}

#[test]
fn random_changes_stay_safe_and_converge() {
    let (mut admitted, mut refused) = (0, BTreeSet::new());
    for seed in 0..std::env::var("SEEDS").map_or(40, |it| it.parse().unwrap()) {
        println!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let sizes: Vec<u64> = (0..random.usize(3..=7)).map(|_| 256 << random.u8(..4)).collect();
        let zones = if sizes.len() > 4 && random.bool() { 3 } else { 0 };
        let mut world = World::with_gathered_slots(&sizes, zones);
        if random.bool() {
            world.slot_usage = |slot| (SLOT_BYTES / 4 + u64::from(slot) * 6, 0);
        }
        world.set_replace_after(10);
        fill_to_percent(&mut world, random.u64(10..=90));
        for _ in 0..16 {
            match apply_random_event(&mut world, &mut random, zones) {
                Ok(()) => admitted += 1,
                Err(violation) => _ = refused.insert(violation.remedy()),
            }
            world.run(random.u64(..16));
        }
        world.unreported_groups.clear();
        world.converge();
        world.down_since.clear();
        world.converge();
        let is_explained = world.waits().contains("is drained, but");
        assert!(!world.shard_map().has_draining_members() || is_explained, "{}", world.waits());
    }
    assert!(admitted > 300 && refused.len() >= 4, "{admitted} admitted; refused: {refused:?}");
}
