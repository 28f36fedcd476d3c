//! Encoding tests with the states, commands and responses of a real shard master.

use sunstar_base::checksum::crc32c;
use sunstar_base::limits::{ANNEX_MAX, AUTHOR_MAX, USER_TABLE_MAX};
use sunstar_placement::{
    AmendedGroup, GROUPS_MAX, GroupInfo, HANDOVER_EPOCHS_KEPT, HANDOVER_RANGES_KEPT,
    HISTORY_ITEMS_MAX, META, MapAmendment, MapParts, Master, NodeInfo,
};

use super::*;

fn sample_node(id: u64) -> NodeInfo {
    let (client_address, peer_address) = (format!("host{id}:1"), format!("host{id}:2"));
    NodeInfo { id: NodeId(id), client_address, peer_address }
}

fn sample_commands() -> Vec<Command> {
    let some = |step| Slot::all().step_by(step).collect::<Vec<Slot>>();
    let incarnations = (1..=3).map(|id| (NodeId(id), Incarnation(id << 9))).collect();
    vec![
        Command::Join { groups: 3, lanes: 2, incarnations },
        Command::AddNode(sample_node(4)),
        Command::Move { slots: some(3), to: GroupId(2) },
        Command::AddNode(NodeInfo { client_address: "elsewhere:1".to_owned(), ..sample_node(4) }),
        Command::Drain(NodeId(1)),
        Command::Leave { groups: vec![GroupId(5), GroupId(1)] },
        Command::Forget(GroupId(5)),
        Command::Undrain(NodeId(1)),
        Command::Drain(NodeId(2)),
        Command::RemoveNode(NodeId(2)),
        Command::Join { groups: 1, lanes: 1, incarnations: vec![] },
        Command::Move { slots: some(100), to: GroupId(7) },
        Command::SetMembers { group: GroupId(7), members: vec![NodeId(4)], epoch: 12 },
        Command::SetLeader { group: GroupId(1), leader: NodeId(4) },
    ]
}

/// Returns a shard master that has applied all of `sample_commands()`.
fn sample_shard_master() -> Master {
    let nodes = (1..=3).map(sample_node).collect();
    let mut master = Master::new(ShardMap::initial(nodes, 3).expect("valid"));
    for (at, command) in (1..).zip(sample_commands()) {
        let result = master.apply(&command, WallTime(at));
        assert_eq!(result, Ok(at + 1), "{command:?}");
    }
    master
}

fn sample_answers() -> Vec<Answer> {
    let (group, node, address) = (GroupId(3), NodeId(4), "host:1".to_owned());
    let refusals = [
        Refusal::NoChange,
        Refusal::MetaGroup,
        Refusal::UnknownGroup(group),
        Refusal::GroupLeaving(group),
        Refusal::NotLeaving(group),
        Refusal::LastGroup,
        Refusal::TooManyGroups,
        Refusal::Recovering,
        Refusal::TooManyLanes { lanes: 4, replicas: 3 },
        Refusal::UnknownNode(node),
        Refusal::TooManyNodes,
        Refusal::ZeroNode,
        Refusal::LongAddress { length: 900 },
        Refusal::AddressTaken { node, address },
        Refusal::TooFewNodes { group, replicas: 3, left: 2 },
        Refusal::NotDrained(node),
        Refusal::InvalidReplicaCount { replicas: 7, nodes: 5 },
    ];
    let next = schema::Refusal(u8::try_from(refusals.len() + 1).expect("few"));
    assert_eq!(next.variant_name(), None, "a refusal of the schema is missing");
    refusals.map(Err).into_iter().chain([Ok(9)]).collect()
}

/// State hashes cover the shard master's encoding, so old and new nodes must produce identical bytes.
#[test]
fn the_bytes_never_change() {
    let master = sample_shard_master();
    let is_released = |answer: &&Answer| {
        !matches!(answer, Err(Refusal::Recovering | Refusal::InvalidReplicaCount { .. }))
    };
    let all = [
        encode_master(&master),
        encode_map(master.map()),
        sample_commands().iter().flat_map(encode_command).collect(),
        sample_answers().iter().filter(is_released).flat_map(encode_answer).collect(),
    ];
    let checksums = all.map(|bytes| crc32c(&bytes));
    assert_eq!(checksums, [0xa19e_a69a, 0xfae3_2967, 0xbc69_0aa5, 0x493a_6c3c]);
}

#[test]
fn a_master_is_read_as_it_was_written() {
    let master = sample_shard_master();
    let bytes = encode_master(&master);
    let read = decode_master(&bytes).expect("of our own encoding");
    assert_eq!(read, master);
    assert_eq!(encode_master(&read), bytes, "what is equal has equal bytes");
    for epoch in 1..=master.map().epoch {
        let map = read.map_at(epoch).expect("remembered");
        assert_eq!(Some(&map), master.map_at(epoch).as_ref());
        assert_eq!(decode_map(&encode_map(&map)), Ok(map));
    }
}

#[test]
fn commands_and_answers_are_read_as_they_were_written() {
    for command in sample_commands() {
        assert_eq!(round_trip(&command), Ok(command));
    }
    for answer in sample_answers() {
        assert_eq!(decode_answer(&encode_answer(&answer)), Ok(answer));
    }
}

#[test]
fn invalid_maps_are_rejected_with_their_cause() {
    let mut wrong = sample_shard_master().map().to_parts();
    wrong.slot_ranges[0].2 = META;
    let refused = decode_map(&encode_map_parts(&wrong));
    assert_eq!(refused, Err(MapBytesError::InvalidContent(PlacementError::BadOwner(0))));
    let refused = decode_map(&encode_map(&sample_shard_master().map().clone())[8..]);
    assert!(matches!(refused, Err(MapBytesError::Wire(_))), "{refused:?}");
}

/// If a corrupted state still decodes, querying it for any epoch must work.
#[test]
fn any_decoded_state_is_usable() {
    let bytes = encode_master(&sample_shard_master());
    let mut random = fastrand::Rng::with_seed(4);
    let mut accepted = 0;
    for _ in 0..sunstar_testbed::extent(500, 3_000) {
        let mut corrupt = bytes.clone();
        for _ in 0..random.u32(1..4) {
            let at = random.usize(..corrupt.len());
            corrupt[at] ^= 1 << random.u32(..8);
        }
        let Ok(master) = decode_master(&corrupt) else { continue };
        accepted += 1;
        let oldest = master.map_history().next().map_or(1, |change| change.epoch - 1);
        for epoch in oldest..=master.map().epoch {
            assert_eq!(master.map_at(epoch).map(|map| map.epoch), Some(epoch));
        }
    }
    assert!(accepted > 0, "some harm, such as to an address, cannot be seen");
}

/// The largest shard master state fits the annex, the part of a replica's state that stores it.
#[test]
fn the_largest_state_fits_where_it_is_kept() {
    let address = || "h".repeat(ADDRESS_MAX);
    let old_node = |id| NodeInfo { id, client_address: address(), peer_address: address() };
    let old_group = |id| {
        let members = [1, 2, 3].map(NodeId).to_vec();
        let founders = [4, 5, 6].map(NodeId).to_vec();
        let incarnations = founders.iter().map(|&node| (node, Incarnation(node.0))).collect();
        let info = GroupInfo::new(GroupId(id), members, NodeId(1), 1);
        GroupInfo { founders, incarnations, ..info }
    };
    let changes = EPOCHS_MAX - 1;
    let groups = u32::try_from(HISTORY_ITEMS_MAX / changes).expect("few") - 1;
    let old_groups: Vec<_> = (1..=groups).map(old_group).collect();
    let change = |epoch| Change {
        old_layout: Layout::Widened,
        author: Some("a".repeat(AUTHOR_MAX)),
        epoch,
        at: WallTime(1),
        reason: ChangeReason::AddNode(NodeId(1)),
        node_diff: SortedListDiff { new: Vec::new(), old_items: vec![old_node(NodeId(1))] },
        group_diff: SortedListDiff { new: Vec::new(), old_items: old_groups.clone() },
        old_meta_group: Some(old_group(0)),
        ..empty_map_change()
    };
    let max = u32::try_from(GROUPS_MAX).expect("few");
    let ranges = Slot::all()
        .map(|slot| (slot.number(), slot.number(), GroupId(1 + u32::from(slot.number()) % max)));
    let runs = u16::try_from(HANDOVER_RANGES_KEPT / HANDOVER_EPOCHS_KEPT).expect("few");
    let handover = |epoch: u64| Handover {
        epoch,
        ranges: (0..runs).map(|slot| (slot, slot, GroupId(1 + u32::from(slot)))).collect(),
    };
    let map = MapParts {
        layout: Layout::Widened,
        epoch: 1 << 20,
        nodes: (1..=256).map(|id| old_node(NodeId(id))).collect(),
        meta: old_group(0),
        groups: (1..=max).map(old_group).collect(),
        draining: (1..=253).map(NodeId).collect(),
        leaving: (2..=max).map(GroupId).collect(),
        slot_ranges: ranges.collect(),
        handovers: (2..HANDOVER_EPOCHS_KEPT as u64 + 2).map(handover).collect(),
    };
    let history: Vec<_> = (0..changes as u64).map(change).collect();
    let users = UserTable { version: 1, bytes: vec![0; USER_TABLE_MAX] };
    let zones = (1..=256).map(|id| (NodeId(id), "z".repeat(63))).collect();
    let policy = Policy { zones, ..Policy::default() };
    let backups = vec![BackupEntry { location: "l".repeat(1_024), ..sample_backup() }; 1_000];
    let catalogue = BackupCatalogue { schedule: None, began_ms: None, backups };
    let next = GroupId(max + 1);
    let bytes = encode_master_parts(&map, history.iter(), next, &users, None, &policy, &catalogue);
    assert!(bytes.len() < ANNEX_MAX, "{} bytes, and {ANNEX_MAX} fit", bytes.len());
}

#[test]
fn layouts_are_read_back_in_commands_maps_and_the_history() {
    let map = ShardMap::initial(vec![sample_node(1)], 4).unwrap();
    let mut master = Master::new(map);
    let outgrown = Layout::Outgrown { busy_percent: 97, throughput_percent: 410 };
    for layout in [Layout::New, outgrown, Layout::Pinned, Layout::Spread, Layout::Gathered] {
        let command = Command::Arrange(layout);
        assert_eq!(round_trip(&command).unwrap(), command);
        master.apply(&command, WallTime(0)).unwrap();
        assert_eq!(decode_master(&encode_master(&master)).unwrap(), master);
    }
}

#[test]
fn an_amendment_is_read_back_with_its_command() {
    let members = vec![NodeId(1), NodeId(5)];
    let placed = AmendedGroup { group: GroupId(4), members, preferred_leader: NodeId(5) };
    let amendment = MapAmendment {
        changed_groups: vec![placed],
        moved_slots: vec![(0, 99, GroupId(4)), (16_383, 16_383, GroupId(1))],
        layout: Layout::Balanced,
        incarnations: vec![(NodeId(5), Incarnation(7))],
    };
    let command = Command::Drain(NodeId(2)).with_amendment(Some(amendment));
    assert_eq!(round_trip(&command).unwrap(), command);
}

#[test]
fn a_named_join_and_its_epoch_round_trip() {
    let mut master = sample_shard_master();
    let (members, incarnations) = (vec![NodeId(1), NodeId(4)], vec![(NodeId(4), Incarnation(9))]);
    let join = Command::JoinGroup { group: master.next_group(), members, lanes: 2, incarnations };
    assert_eq!(decode_command(&encode_command(&join)).unwrap(), join);
    master.apply(&join, WallTime(1)).unwrap();
    assert_eq!(decode_master(&encode_master(&master)).unwrap(), master);
}
