use std::collections::BTreeSet;

use sunstar_base::{NodeId, SLOT_COUNT, Slot, SlotSet};

use super::*;
use crate::{DEFAULT_REPLICAS, META, NodeInfo, PolicyChange};

fn node_info(id: u64) -> NodeInfo {
    let (client_address, peer_address) = (format!("host{id}:1"), format!("host{id}:2"));
    NodeInfo { id: NodeId(id), client_address, peer_address }
}

pub(crate) fn join(groups: u32, lanes: u16) -> Command {
    Command::Join { groups, lanes, incarnations: vec![] }
}

pub(crate) fn new_master(nodes: u64, groups: u32) -> Master {
    let nodes = (1..=nodes).map(node_info).collect();
    Master::new(ShardMap::initial(nodes, groups).expect("valid"))
}

/// Applies `command` at an arbitrary log time.
fn apply(master: &mut Master, command: &Command) -> Result<u64, Refusal> {
    master.apply(command, WallTime(7))
}

fn slot_counts(master: &Master) -> Vec<u32> {
    let map = master.map();
    map.groups.iter().map(|group| map.owned_slots(group.id).len()).collect()
}

fn replica_count(master: &Master, node: u64) -> usize {
    let groups = master.map().groups.iter();
    groups.filter(|group| group.members.contains(&NodeId(node))).count()
}

#[test]
fn slots_stay_balanced_as_groups_join_and_leave() {
    let mut master = new_master(3, 3);
    assert_eq!(apply(&mut master, &join(2, 1)), Ok(2));
    assert_eq!(slot_counts(&master), [3277, 3277, 3277, 3277, 3276]);
    assert_eq!(apply(&mut master, &Command::Leave { groups: vec![GroupId(1), GroupId(4)] }), Ok(3));
    assert_eq!(slot_counts(&master), [0, 5462, 5461, 0, 5461]);
    assert_eq!(master.map().leaving, [GroupId(1), GroupId(4)].into());
    assert_eq!(apply(&mut master, &Command::Forget(GroupId(4))), Ok(4));
    assert_eq!(apply(&mut master, &join(1, 1)), Ok(5));
    assert_eq!(master.map().groups.last().map(|group| group.id), Some(GroupId(6)), "a new id");
}

#[test]
fn a_named_group_joins_once_and_returns_until_it_is_forgotten() {
    let (mut master, g3) = (new_master(5, 2), GroupId(3));
    let named = |group, members: &[u64]| {
        let members = members.iter().copied().map(NodeId).collect();
        Command::JoinGroup { group, members, lanes: 2, incarnations: vec![] }
    };
    let leave = Command::Leave { groups: vec![g3] };
    for (asked, expected) in
        [(&[1, 2, 3][..], [1, 2, 3]), (&[], [1, 2, 3]), (&[2, 4, 5], [2, 4, 5])]
    {
        let before = master.map().clone();
        apply(&mut master, &named(g3, asked)).unwrap();
        assert_eq!(slot_counts(&master), [5462, 5461, 5461]);
        for lane in [g3, g3.with_lane(1)].map(|id| master.map().group(id).unwrap()) {
            assert_eq!(lane.members, expected.map(NodeId));
            assert_eq!(lane.founders, [1, 2, 3].map(NodeId));
            assert_eq!(lane.members_epoch > before.epoch, !asked.is_empty());
        }
        assert_eq!(master.map_at(before.epoch), Some(before));
        assert_eq!(apply(&mut master, &named(g3, asked)), Err(Refusal::NoChange));
        apply(&mut master, &leave).unwrap();
    }
    apply(&mut master, &Command::Forget(g3)).unwrap();
    for group in [g3, GroupId(5), GroupId(1).with_lane(1)] {
        assert_eq!(apply(&mut master, &named(group, &[])), Err(Refusal::UnknownGroup(group)));
    }
}

/// A node's core for a group is the group's number modulo its cores.
#[test]
fn leaders_of_new_groups_are_spread_over_cores() {
    for (nodes, cores, at_once) in
        [(2, 2, 1), (2, 4, 1), (3, 3, 1), (3, 6, 1), (2, 2, 8), (3, 6, 8)]
    {
        let mut master = new_master(nodes, u32::try_from(nodes).expect("few") * cores);
        for _ in 0..40 / at_once {
            apply(&mut master, &join(at_once, 1)).expect("accepted");
        }
        let mut led = vec![vec![0; cores as usize]; usize::try_from(nodes).expect("few")];
        for group in &master.map().groups {
            let node = usize::try_from(group.preferred_leader.0 - 1).expect("few");
            led[node][(group.id.0 % cores) as usize] += 1;
        }
        let gap = |cores: &Vec<i32>| {
            cores.iter().max().expect("some") - cores.iter().min().expect("some")
        };
        assert!(led.iter().all(|cores| gap(cores) <= 3), "{nodes} of {cores}: {led:?}");
    }
}

/// Returns the preferred leader of each lane of the multi-leader group 1.
fn lane_leaders(master: &Master) -> Vec<u64> {
    let map = master.map();
    let lanes = map.lanes_of(GroupId(1));
    lanes.map(|lane| map.group(lane).expect("listed").preferred_leader.0).collect()
}

fn with_lanes(nodes: u64, groups: u32, lanes: u16) -> Result<ShardMap, Refusal> {
    new_master(nodes, groups).map().clone().with_lanes(lanes)
}

fn set_lane_leader(master: &mut Master, lane: u16, leader: u64) -> Result<u64, Refusal> {
    apply(master, &Command::SetLeader { group: GroupId(1).with_lane(lane), leader: NodeId(leader) })
}

#[test]
fn the_initial_shard_map_has_multi_leader_groups_only_on_request() {
    assert_eq!(with_lanes(3, 5_000, 1).as_ref(), Ok(new_master(3, 5_000).map()));
    let map = with_lanes(5, 7, 3).expect("three replicas");
    assert_eq!(ShardMap::from_parts(map.to_parts()).as_ref(), Ok(&map));
    for group in &map.groups {
        let leader = |lane| map.group(lane).expect("listed").preferred_leader;
        let leaders: BTreeSet<_> = map.lanes_of(group.id).map(leader).collect();
        assert!(leaders.iter().eq(&group.members), "{group:?}");
    }
    assert_eq!(with_lanes(2, 1, 3), Err(Refusal::TooManyLanes { lanes: 3, replicas: 2 }));
    assert_eq!(with_lanes(3, 1_366, 3), Err(Refusal::TooManyGroups));
}

#[test]
fn a_lane_keeps_its_manual_leader_until_a_full_rebalance() {
    let mut master = Master::new(with_lanes(3, 1, 2).expect("valid"));
    assert_eq!(lane_leaders(&master), [1, 2]);
    assert_eq!(set_lane_leader(&mut master, 1, 3), Ok(2));
    for first in [2, 1] {
        set_lane_leader(&mut master, 0, first).expect("a member");
        assert_eq!(lane_leaders(&master), [first, 3]);
    }
    assert_eq!(set_lane_leader(&mut master, 1, 4), Err(Refusal::UnknownNode(NodeId(4))));
    let refusal = set_lane_leader(&mut master, 2, 2);
    assert_eq!(refusal, Err(Refusal::UnknownGroup(GroupId(1).with_lane(2))));

    for (is_pinned, leaders) in [(true, [1, 3]), (false, [1, 2])] {
        let mut master = master.clone();
        let group_pin_changes = Vec::from_iter(is_pinned.then_some((GroupId(1), true)));
        let change = PolicyChange { group_pin_changes, ..PolicyChange::default() };
        _ = apply(&mut master, &Command::SetPolicy(change));
        apply(&mut master, &Command::AddNode(node_info(4))).expect("new");
        assert_eq!(lane_leaders(&master), leaders);
    }
}

#[test]
fn other_lanes_avoid_a_manually_chosen_leader() {
    let mut master = Master::new(with_lanes(3, 1, 3).expect("valid"));
    set_lane_leader(&mut master, 1, 3).expect("a member");
    assert_eq!(lane_leaders(&master), [1, 3, 2]);
    set_lane_leader(&mut master, 2, 1).expect("a member");
    assert_eq!(lane_leaders(&master), [1, 3, 1], "a node may be relieved of all lanes");
}

#[test]
fn lanes_are_added_and_removed_with_their_group() {
    let mut master = new_master(4, 2);
    let (group, lanes) = (GroupId(3), [1, 2].map(|lane| GroupId(3).with_lane(lane)));
    assert_eq!(apply(&mut master, &join(1, 3)), Ok(2));
    assert_eq!(slot_counts(&master), [5462, 5461, 5461]);
    let map = master.map();
    assert!(map.lanes_of(group).eq([group, lanes[0], lanes[1]]));
    for lane in lanes {
        let (lane, group) = (map.group(lane).expect("listed"), map.group(group).expect("listed"));
        assert_eq!((&lane.members, &lane.founders), (&group.members, &group.founders));
    }
    let slots = vec![Slot::new(7).expect("small")];
    let refused = apply(&mut master, &Command::Move { slots, to: lanes[0] });
    assert_eq!(refused, Err(Refusal::UnknownGroup(lanes[0])), "a lane owns no slots");
    let drained = master.map().group(group).expect("listed").members[0];
    apply(&mut master, &Command::Drain(drained)).expect("three are left");
    let members = |group| master.map().group(group).expect("listed").members.clone();
    assert!(lanes.into_iter().all(|lane| members(lane) == members(group)));
    apply(&mut master, &Command::Leave { groups: vec![group] }).expect("two are left");
    apply(&mut master, &Command::Forget(group)).expect("it has left");
    assert_eq!(master.map().lanes, []);
    assert!(master.map_at(2).expect("kept").group(lanes[1]).is_some(), "it was there");
}

#[test]
fn moved_slots_stay_until_the_next_rebalance() {
    let mut master = new_master(3, 2);
    let slots: Vec<Slot> = (0..100).filter_map(Slot::new).collect();
    let to = GroupId(2);
    assert_eq!(apply(&mut master, &Command::Move { slots: slots.clone(), to }), Ok(2));
    assert_eq!(slot_counts(&master), [8092, 8292]);
    assert_eq!(apply(&mut master, &Command::Move { slots, to }), Err(Refusal::NoChange));
    apply(&mut master, &join(1, 1)).expect("accepted");
    assert_eq!(slot_counts(&master), [5461, 5462, 5461]);
}

#[test]
fn a_node_can_be_drained_once_another_is_added() {
    let mut master = new_master(3, 4);
    let refusal = apply(&mut master, &Command::Drain(NodeId(1)));
    let expected = Refusal::TooFewNodes { group: GroupId(1), replicas: 3, left: 2 };
    assert_eq!(refusal, Err(expected));
    assert_eq!(master.map().epoch, 1, "nothing changed");
    apply(&mut master, &Command::AddNode(node_info(4))).expect("accepted");
    assert_eq!([1, 2, 3, 4].map(|id| replica_count(&master, id)), [3, 3, 3, 3]);
    let refusal = apply(&mut master, &Command::RemoveNode(NodeId(1)));
    assert_eq!(refusal, Err(Refusal::NotDrained(NodeId(1))));
    apply(&mut master, &Command::Drain(NodeId(1))).expect("three are left");
    assert_eq!([1, 2, 3, 4].map(|id| replica_count(&master, id)), [0, 4, 4, 4]);
    apply(&mut master, &Command::RemoveNode(NodeId(1))).expect("drained");
    assert_eq!(master.map().nodes.len(), 3);
}

#[test]
fn a_single_node_cluster_gains_replicas_as_nodes_join() {
    let mut master = new_master(1, 2);
    for id in 2..=3 {
        apply(&mut master, &Command::AddNode(node_info(id))).expect("accepted");
    }
    let groups = &master.map().groups;
    assert!(groups.iter().all(|group| group.members == [1, 2, 3].map(NodeId)), "{groups:?}");
}

#[test]
fn the_map_records_manual_member_and_leader_changes() {
    let mut master = new_master(5, 2);
    let set = |members: &[u64], epoch| Command::SetMembers {
        group: GroupId(1),
        members: members.iter().copied().map(NodeId).collect(),
        epoch,
    };
    assert_eq!(apply(&mut master, &set(&[5, 4, 2], 1)), Ok(2));
    let group = master.map().group(GroupId(1)).expect("listed").clone();
    assert_eq!((&group.members[..], group.members_epoch), (&[2, 4, 5].map(NodeId)[..], 1));
    assert!(group.members.contains(&group.preferred_leader), "{group:?}");
    assert_eq!(apply(&mut master, &set(&[2, 4, 5], 1)), Err(Refusal::NoChange));
    let lead = |leader| Command::SetLeader { group: GroupId(1), leader: NodeId(leader) };
    for leader in [2, 4, 5].into_iter().filter(|&it| NodeId(it) != group.preferred_leader) {
        apply(&mut master, &lead(leader)).expect("another");
        assert_eq!(master.map().groups[0].preferred_leader, NodeId(leader));
        assert_eq!(apply(&mut master, &lead(leader)), Err(Refusal::NoChange));
    }
    assert_eq!(apply(&mut master, &lead(1)), Err(Refusal::UnknownNode(NodeId(1))));
    // A newer member assignment in the map overrides the manual change.
    apply(&mut master, &Command::Drain(NodeId(2))).expect("four are left");
    let epoch = master.map().epoch;
    assert_eq!(apply(&mut master, &set(&[1], 1)), Err(Refusal::NoChange));
    // An operator adds a draining node by hand. The group must change members again, even if back to the old ones.
    let named = master.map().groups[0].members.clone();
    let members = named[1..].iter().copied().chain([NodeId(2)]).collect();
    let set = Command::SetMembers { group: GroupId(1), members, epoch };
    assert_eq!(apply(&mut master, &set), Ok(epoch + 1));
    let group = &master.map().groups[0];
    assert_eq!((group.members.len(), group.members_epoch), (3, epoch + 1), "{group:?}");
    assert!(!group.members.contains(&NodeId(2)), "{group:?}");
}

#[test]
fn invalid_commands_are_rejected_with_a_reason() {
    let mut master = new_master(3, 2);
    let (g1, g2, g9) = (GroupId(1), GroupId(2), GroupId(9));
    let slot = Slot::new(7).expect("small");
    let address = "host2:1".to_owned();
    let add_node_at = |peer_address| Command::AddNode(NodeInfo { peer_address, ..node_info(4) });
    for (command, refusal) in [
        (join(0, 1), Refusal::NoChange),
        (join(5_000, 1), Refusal::TooManyGroups),
        (join(1, 0), Refusal::NoChange),
        (join(1, 4), Refusal::TooManyLanes { lanes: 4, replicas: 3 }),
        (Command::Leave { groups: vec![g1, g2] }, Refusal::LastGroup),
        (Command::Leave { groups: vec![g9] }, Refusal::UnknownGroup(g9)),
        (Command::Leave { groups: vec![] }, Refusal::NoChange),
        (Command::Leave { groups: vec![META] }, Refusal::MetaGroup),
        (Command::Move { slots: vec![slot], to: META }, Refusal::MetaGroup),
        (Command::Forget(META), Refusal::MetaGroup),
        (Command::Forget(g9), Refusal::UnknownGroup(g9)),
        (Command::Move { slots: vec![slot], to: g9 }, Refusal::UnknownGroup(g9)),
        (Command::Forget(g1), Refusal::NotLeaving(g1)),
        (Command::AddNode(node_info(0)), Refusal::ZeroNode),
        (add_node_at("h".repeat(263)), Refusal::LongAddress { length: 263 }),
        (Command::AddNode(node_info(3)), Refusal::NoChange),
        (add_node_at(address.clone()), Refusal::AddressTaken { node: NodeId(2), address }),
        (Command::Drain(NodeId(8)), Refusal::UnknownNode(NodeId(8))),
        (Command::Undrain(NodeId(1)), Refusal::NoChange),
    ] {
        let before = master.clone();
        assert_eq!(apply(&mut master, &command), Err(refusal), "{command:?}");
        assert_eq!(master, before, "{command:?}");
    }
}

fn random_command(master: &Master, random: &mut fastrand::Rng) -> Command {
    let group =
        |random: &mut fastrand::Rng| random.choice(&master.map().groups).expect("a group").id;
    match random.u32(0..10) {
        0 => join(random.u32(1..4), random.u16(1..4)),
        1 => Command::Leave { groups: vec![group(random)] },
        2 => {
            let count = random.usize(0..300);
            let slots = (0..count).filter_map(|_| Slot::new(random.u16(0..SLOT_COUNT))).collect();
            Command::Move { slots, to: group(random) }
        }
        3 => Command::AddNode(node_info(random.u64(1..9))),
        4 => Command::Drain(NodeId(random.u64(1..9))),
        5 => Command::Undrain(NodeId(random.u64(1..9))),
        6 => Command::RemoveNode(NodeId(random.u64(1..9))),
        7 => {
            let group = random.choice(&master.map().groups).expect("a group");
            let members = (0..random.u32(1..4)).map(|_| NodeId(random.u64(1..9))).collect();
            Command::SetMembers { group: group.id, members, epoch: group.members_epoch }
        }
        8 => {
            let group = random.choice(&master.map().groups).expect("a group");
            let leader = *random.choice(&group.members).expect("a member");
            Command::SetLeader { group: group.id, leader }
        }
        _ => Command::Forget(group(random)),
    }
}

/// Checks the map's invariants. `by_hand` means that members were set manually since the last rebalance.
fn check_invariants(master: &Master, by_hand: bool) {
    let map = master.map();
    let hosts: Vec<NodeId> =
        map.nodes.iter().map(|node| node.id).filter(|id| !map.draining.contains(id)).collect();
    let owned: Vec<_> = map.groups.iter().map(|group| map.owned_slots(group.id)).collect();
    let owners: SlotSet = owned.iter().flat_map(SlotSet::iter).collect();
    assert_eq!(owners.len(), u32::from(SLOT_COUNT), "each slot has an owner that is listed");
    for group in map.all_groups() {
        assert!(group.id.base() < master.next_group());
        assert!(group.members.iter().all(|member| hosts.contains(member)), "{group:?}: {hosts:?}");
        assert!(group.members.is_sorted_by(|a, b| a < b), "{group:?}");
        assert!(by_hand || group.members.len() == hosts.len().min(DEFAULT_REPLICAS), "{group:?}");
        assert!(group.members.contains(&group.preferred_leader), "{group:?}");
        let owns = map.owned_slots(group.id).len();
        assert!(owns == 0 || !map.leaving.contains(&group.id), "{group:?} owns {owns}");
    }
    assert_eq!(map.owned_slots(META).len(), 0);
    for group in &map.groups {
        let lanes = map.lanes_of(group.id).map(|lane| map.group(lane).expect("listed"));
        let leaders: Vec<NodeId> = lanes.map(|lane| lane.preferred_leader).collect();
        let distinct: BTreeSet<_> = leaders.iter().collect();
        let most = leaders.len().min(group.members.len());
        assert_eq!(distinct.len(), most, "{group:?}: as many lead as can: {leaders:?}");
    }
    let replicas: Vec<usize> = hosts.iter().map(|host| replica_count(master, host.0)).collect();
    let gap = replicas.iter().max().expect("a host") - replicas.iter().min().expect("a host");
    assert!(by_hand || gap <= 1, "{replicas:?}");
}

#[test]
fn random_commands_keep_the_map_valid_and_deterministic() {
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut first, mut second) = (new_master(3, 3), new_master(3, 3));
        let (mut maps, mut by_hand) = (vec![first.map().clone()], false);
        for _ in 0..60 {
            let command = random_command(&first, &mut random);
            let result = apply(&mut first, &command);
            assert_eq!(result, apply(&mut second, &command));
            if result.is_ok() {
                by_hand = match command {
                    Command::SetMembers { .. } => true,
                    Command::Leave { .. }
                    | Command::Move { .. }
                    | Command::RemoveNode(_)
                    | Command::SetLeader { .. } => by_hand,
                    _ => false,
                };
                maps.push(first.map().clone());
            }
            check_invariants(&first, by_hand);
        }
        assert_eq!(first, second);
        for map in maps {
            assert_eq!(first.map_at(map.epoch).as_ref(), Some(&map), "past epochs stay readable");
        }
        assert_eq!(first.map_at(0), None);
        assert_eq!(first.map_at(first.map().epoch + 1), None);
    }
}

/// A caller that retries after a lost response gets `NoChange`.
#[test]
fn commands_are_idempotent() {
    let mut master = new_master(4, 3);
    let slots: Vec<Slot> = Slot::all().take(10).collect();
    for command in [
        Command::AddNode(node_info(5)),
        Command::AddNode(NodeInfo { client_address: "elsewhere:1".to_owned(), ..node_info(5) }),
        Command::Move { slots, to: GroupId(3) },
        Command::Leave { groups: vec![GroupId(1), GroupId(2), GroupId(1)] },
        Command::Forget(GroupId(1)),
        Command::Leave { groups: vec![GroupId(1)] },
        Command::Drain(NodeId(5)),
        Command::Undrain(NodeId(5)),
        Command::Drain(NodeId(1)),
        Command::RemoveNode(NodeId(1)),
    ] {
        let result = apply(&mut master, &command);
        let already_holds = matches!(&command, Command::Leave { groups } if groups.len() == 1);
        assert_eq!(result.is_ok(), !already_holds, "{command:?}: {result:?}");
        let before = master.clone();
        assert_eq!(apply(&mut master, &command), Err(Refusal::NoChange), "{command:?}");
        assert_eq!(master, before, "{command:?}");
    }
}

#[test]
fn input_order_does_not_affect_the_map() {
    let mut random = fastrand::Rng::with_seed(3);
    let mut shuffled = |mut parts: MapParts| {
        random.shuffle(&mut parts.nodes);
        random.shuffle(&mut parts.groups);
        random.shuffle(&mut parts.slot_ranges);
        for group in &mut parts.groups {
            random.shuffle(&mut group.members);
        }
        Master::new(ShardMap::from_parts(parts).expect("the same map"))
    };
    let first = ShardMap::initial((1..=5).map(node_info).collect(), 7).expect("valid");
    let commands = |reversed: bool| {
        let mut groups = vec![GroupId(2), GroupId(5), GroupId(8)];
        let mut slots: Vec<Slot> = Slot::all().step_by(7).collect();
        if reversed {
            groups.reverse();
            slots.reverse();
        }
        let to = GroupId(4);
        [join(3, 1), Command::Leave { groups }, Command::Move { slots, to }]
    };
    let mut expected = Master::new(first.clone());
    for command in commands(false) {
        apply(&mut expected, &command).expect("accepted");
    }
    for round in 0..20 {
        let mut master = shuffled(first.to_parts());
        for command in commands(round % 2 == 1) {
            apply(&mut master, &command).expect("accepted");
        }
        assert_eq!(master.map(), expected.map());
    }
}

#[test]
fn the_meta_group_moves_only_when_it_must() {
    let mut master = new_master(2, 4);
    let meta = |master: &Master| {
        let meta = &master.map().meta;
        (meta.members.iter().map(|member| member.0).collect::<Vec<_>>(), meta.preferred_leader.0)
    };
    assert_eq!(meta(&master), (vec![1, 2], 2));
    apply(&mut master, &Command::AddNode(node_info(3))).expect("accepted");
    assert_eq!(meta(&master), (vec![1, 2, 3], 2));
    for command in [Command::AddNode(node_info(4)), Command::AddNode(node_info(5)), join(9, 1)] {
        apply(&mut master, &command).expect("accepted");
        assert_eq!(meta(&master), (vec![1, 2, 3], 2));
    }
    apply(&mut master, &Command::Drain(NodeId(2))).expect("accepted");
    let (members, leader) = meta(&master);
    assert!(members.len() == 3 && !members.contains(&2), "{members:?}");
    assert!(members.contains(&leader), "{members:?}");
    apply(&mut master, &Command::Undrain(NodeId(2))).expect("accepted");
    assert_eq!(meta(&master), (members, leader), "who came stays");
}

#[test]
fn a_group_remembers_its_founders_and_when_its_members_changed() {
    let mut master = new_master(3, 2);
    let dates = |master: &Master, group| {
        let info = master.map().group(GroupId(group)).expect("listed");
        (info.founders.len(), info.born, info.members_epoch)
    };
    assert_eq!(dates(&master, 1), (3, 1, 1));
    apply(&mut master, &Command::AddNode(node_info(4))).expect("accepted");
    apply(&mut master, &join(1, 1)).expect("accepted");
    assert_eq!(dates(&master, 3), (3, 3, 3), "its members are not those of a change");
    let founders = master.map().group(GroupId(3)).expect("listed").founders.clone();
    apply(&mut master, &Command::Drain(NodeId(4))).expect("accepted");
    let info = master.map().group(GroupId(3)).expect("listed");
    assert!(founders.contains(&NodeId(4)) && !info.members.contains(&NodeId(4)), "{info:?}");
    assert_eq!((&info.founders, info.born, info.members_epoch), (&founders, 3, 4));
    for group in master.map().all_groups() {
        let before = master.map_at(3).expect("kept");
        let before = before.group(group.id).expect("listed").clone();
        let same = before.members == group.members;
        assert_eq!(group.members_epoch == 4, !same, "{group:?}, {before:?}");
    }
}
