mod master;

use sunstar_base::{Incarnation, Slot, UserTable, WallTime};
use sunstar_placement::{
    Action, BackupCatalogue, BackupEntry, CatalogueChange, PlacementStep, Policy, PolicyChange,
    PolicyOverrides, Schedule, SortedListDiff,
};

use super::state::{decode_master_parts, encode_master_parts};
use super::*;

fn sample_node(id: u64) -> Node {
    let (client_address, peer_address) = (format!("höst{id}:1"), format!("höst{id}:2"));
    Node { id: NodeId(id), client_address, peer_address }
}

fn sample_group(id: u32) -> Group {
    let (members, preferred_leader) = ([1, 2].map(NodeId).to_vec(), NodeId(2));
    // Odd-numbered groups get initial members that differ from their current members.
    let founders = if id.is_multiple_of(2) { members.clone() } else { vec![] };
    let incarnations = founders.iter().map(|&node| (node, Incarnation(node.0 << 40))).collect();
    let (id, born, members_epoch) = (GroupId(id), 3, 5);
    Group { id, members, preferred_leader, founders, born, members_epoch, incarnations }
}

fn sample_map() -> Map {
    let run = |first, last, group| (first, last, GroupId(group));
    Map {
        epoch: 7,
        nodes: vec![sample_node(1), sample_node(2)],
        meta: sample_group(0),
        groups: vec![sample_group(1), sample_group(4)],
        slot_ranges: vec![run(0, 99, 4), run(100, SLOT_COUNT - 1, 1)],
        draining: vec![NodeId(2)],
        leaving: vec![GroupId(4)],
        layout: Layout::Manual,
        handovers: vec![
            Handover { epoch: 3, ranges: vec![run(7, 9, 5), run(20, 20, 4)] },
            Handover { epoch: 7, ranges: vec![run(0, 50, 1)] },
        ],
    }
}

fn sample_change() -> Change {
    let old_nodes = vec![sample_node(1), sample_node(3)];
    let old_groups = vec![sample_group(1), sample_group(2)];
    Change {
        old_layout: Layout::Manual,
        author: Some("ann@10.0.0.9:1".to_owned()),
        epoch: 7,
        at: WallTime(1 << 50),
        reason: ChangeReason::Leave { leaving_groups: vec![GroupId(4)] },
        moved_ranges: sample_map().slot_ranges,
        node_diff: SortedListDiff { new: vec![NodeId(2)], old_items: old_nodes },
        group_diff: SortedListDiff { new: vec![GroupId(4)], old_items: old_groups },
        old_meta_group: Some(sample_group(0)),
        toggled_draining: vec![NodeId(1)],
        toggled_leaving: vec![GroupId(1)],
    }
}

fn empty_map_change() -> Change {
    Change {
        old_layout: Layout::Manual,
        epoch: 2,
        at: WallTime(0),
        author: None,
        reason: ChangeReason::Drain(NodeId(0)),
        moved_ranges: vec![],
        node_diff: SortedListDiff { new: vec![], old_items: vec![] },
        group_diff: SortedListDiff { new: vec![], old_items: vec![] },
        old_meta_group: None,
        toggled_draining: vec![],
        toggled_leaving: vec![],
    }
}

fn sample_shard_master() -> Master {
    Master {
        map: sample_map(),
        map_history: vec![empty_map_change(), sample_change()],
        next_group: GroupId(9),
        users: UserTable { version: 3, bytes: b"users".to_vec() },
        lost_groups: Some(vec![GroupId(4)]),
        policy: Policy {
            replicas: 5,
            is_paused: true,
            leader_zone: "b".to_owned(),
            flags: PolicyOverrides { replace_after_s: Some(0), ..PolicyOverrides::default() },
            zones: [(NodeId(2), "b".to_owned())].into(),
            away: [NodeId(1)].into(),
            lost: [NodeId(3)].into(),
            pinned: [GroupId(0)].into(),
            handled: [GroupId(4)].into(),
            ..Policy::default()
        },
        catalogue: BackupCatalogue {
            schedule: Some(sample_backup_schedule()),
            began_ms: Some(2),
            backups: vec![BackupEntry::default(), sample_backup()],
        },
    }
}

fn sample_backup_schedule() -> Schedule {
    Schedule { to: "/b".to_owned(), every_s: 1, keep: 2, keep_s: 3, since_ms: 4, encrypts: false }
}

fn sample_backup() -> BackupEntry {
    let (location, node, cut_ms) = ("/b/1".to_owned(), Some(NodeId(1)), Some(0));
    BackupEntry { location, node, cut_ms, bytes: 3, follows: true, begun_ms: 4, noted_ms: 5 }
}

#[test]
fn automatic_placement_commands_round_trip() {
    let (g1, n1, nodes) = (GroupId(1), NodeId(1), vec![NodeId(1), NodeId(2)]);
    let change = PolicyChange {
        settings: PolicyOverrides::for_new_cluster(false),
        is_from_flags: true,
        zones: vec![(n1, String::new())],
        maintenance: vec![(n1, true), (NodeId(2), false)],
        group_pin_changes: vec![(g1, true), (GroupId(2), false)],
    };
    let steps = [
        Action::Place { groups: vec![(g1, nodes.clone())], lost_nodes: vec![NodeId(3)] },
        Action::ReinstateNode(n1),
        Action::AddGroup { members: nodes, incarnations: vec![(n1, Incarnation(7))] },
        Action::MoveSlots { from: g1, to: GroupId(2), ranges: vec![(9, 12), (0, 3)] },
        Action::SetLeader(g1, n1),
    ];
    let steps = steps
        .map(|action| Command::Take(PlacementStep { epoch: 5, reason: "why".to_owned(), action }));
    let backups = [
        CatalogueChange::Schedule(None),
        CatalogueChange::Schedule(Some(sample_backup_schedule())),
        CatalogueChange::Schedule(Some(Schedule { encrypts: true, ..sample_backup_schedule() })),
        CatalogueChange::Note(sample_backup()),
        CatalogueChange::Forget("/b".to_owned()),
    ];
    let others = [Command::SetPolicy(change), Command::AddNodeIn(sample_node(1), "a".to_owned())];
    for command in steps.into_iter().chain(backups.map(Command::Catalogue)).chain(others) {
        assert_eq!(round_trip(&command), Ok(command));
    }
}

fn round_trip(command: &Command) -> Result<Command, MapBytesError> {
    decode_command(&encode_command(command))
}

fn master_bytes(master: &Master) -> Vec<u8> {
    let Master { map, map_history, next_group, users, lost_groups, policy, catalogue } = master;
    let lost_groups = lost_groups.as_deref();
    encode_master_parts(map, map_history.iter(), *next_group, users, lost_groups, policy, catalogue)
}

fn sample_commands() -> Vec<Command> {
    let incarnations = vec![(NodeId(4), Incarnation(u64::MAX))];
    let slots = [3, 4, 5, 9, SLOT_COUNT - 1].into_iter().filter_map(Slot::new).collect();
    vec![
        Command::Join { groups: 3, lanes: 1, incarnations: vec![] },
        Command::Join { groups: 1, lanes: 3, incarnations },
        Command::Leave { groups: vec![GroupId(2), GroupId(1)] },
        Command::Move { slots, to: GroupId(2) },
        Command::Move { slots: Slot::all().collect(), to: GroupId(2) },
        Command::Move { slots: vec![], to: GroupId(2) },
        Command::AddNode(sample_node(1)),
        Command::Drain(NodeId(1)),
        Command::Undrain(NodeId(2)),
        Command::RemoveNode(NodeId(3)),
        Command::Forget(GroupId(4)),
        Command::SetMembers { group: GroupId(1), members: [1, 4].map(NodeId).to_vec(), epoch: 6 },
        Command::SetLeader { group: GroupId(1), leader: NodeId(4) },
    ]
}

#[test]
fn values_round_trip_at_any_alignment() {
    let shifted = |bytes: Vec<u8>| [&[0][..], &bytes].concat();
    assert_eq!(decode_map_parts(&encode_map_parts(&sample_map())), Ok(sample_map()));
    let bytes = master_bytes(&sample_shard_master());
    assert_eq!(decode_master_parts(&bytes), Ok(sample_shard_master()));
    assert_eq!(decode_master_parts(&shifted(bytes)[1..]), Ok(sample_shard_master()));
    for command in sample_commands() {
        assert_eq!(round_trip(&command), Ok(command));
    }
}

#[test]
fn moved_slots_are_sorted_and_deduplicated() {
    let slots: Vec<Slot> = [9, 2, 3, 9].into_iter().filter_map(Slot::new).collect();
    let (ascending, to) = ([2, 3, 9].into_iter().filter_map(Slot::new).collect(), GroupId(1));
    let read = round_trip(&Command::Move { slots, to });
    assert_eq!(read, Ok(Command::Move { slots: ascending, to }));
}

#[test]
fn invalid_slot_ranges_are_rejected() {
    for runs in [&[(5, 4)][..], &[(0, SLOT_COUNT)], &[(0, 3), (3, 5)], &[(0, u16::MAX)]] {
        let mut body = Body::new();
        let slots: Vec<_> =
            runs.iter().map(|&(first, last)| schema::Slots::new(first, last)).collect();
        let slots = Some(body.create_vector(&slots));
        let order = schema::Move::create(&mut body, &schema::MoveArgs { slots, to: 1 });
        let (order_type, order) = (schema::Order::Move, Some(order.as_union_value()));
        let args = schema::CommandArgs { order_type, order, author: None, amendment: None };
        let root = schema::Command::create(&mut body, &args);
        let refused = decode_command(&finish_body(body, root));
        let is_bad_range =
            matches!(refused, Err(MapBytesError::Wire(WireError::BadSlotRange { .. })));
        assert!(is_bad_range, "{runs:?}: {refused:?}");
    }
}

#[test]
fn exceeded_limits_are_named_in_the_error() {
    let too_many = |what, count, max| WireError::TooManyItems { what, count, max };
    let long = Node { client_address: "h".repeat(263), ..sample_node(1) };
    let decoded = round_trip(&Command::AddNode(long));
    assert_eq!(decoded, Err(MapBytesError::Wire(WireError::LongAddress { length: 263 })));
    let oversized = Map { nodes: vec![sample_node(1); 257], ..sample_map() };
    assert_eq!(decode_map_parts(&encode_map_parts(&oversized)), Err(too_many("nodes", 257, 256)));
    let split = Map { groups: vec![sample_group(1); 16_385], ..sample_map() };
    let decoded = decode_map_parts(&encode_map_parts(&split));
    assert_eq!(decoded, Err(too_many("groups", 16_385, 16_384)));
    let old = Master { map_history: vec![empty_map_change(); 4_097], ..sample_shard_master() };
    assert_eq!(decode_master_parts(&master_bytes(&old)), Err(too_many("epochs", 4_097, 4_096)));
}

#[test]
fn unknown_values_are_named_in_the_error() {
    let mut body = Body::new();
    let order = schema::Join::create(&mut body, &schema::JoinArgs::default());
    let (order_type, order) = (schema::Order(77), Some(order.as_union_value()));
    let args = schema::CommandArgs { order_type, order, author: None, amendment: None };
    let root = schema::Command::create(&mut body, &args);
    let what = "the shard master's command";
    let decoded = decode_command(&finish_body(body, root));
    assert_eq!(decoded, Err(MapBytesError::Wire(WireError::UnknownValue { what, number: 77 })));
    let mut body = Body::new();
    let args = schema::AnswerArgs { refusal: schema::Refusal(78), ..Default::default() };
    let root = schema::Answer::create(&mut body, &args);
    let what = "the shard master's refusal";
    let decoded = decode_answer(&finish_body(body, root));
    assert_eq!(decoded, Err(MapBytesError::Wire(WireError::UnknownValue { what, number: 78 })));
}

#[test]
fn a_truncated_state_does_not_decode_as_the_original() {
    let bytes = master_bytes(&sample_shard_master());
    // Skip the last eight bytes, which may be padding.
    for length in 0..bytes.len() - 8 {
        let read = decode_master_parts(&bytes[..length]);
        assert!(read != Ok(sample_shard_master()), "{length} of {} bytes", bytes.len());
    }
    assert!(decode_map_parts(&[]).is_err() && decode_command(&[]).is_err());
}

/// The largest possible state must pass the verifier's limits.
#[test]
fn many_epochs_are_read() {
    let change =
        Change { moved_ranges: vec![sample_map().slot_ranges[0]; 8_192], ..sample_change() };
    let scattered = Master { map_history: vec![change; 32], ..sample_shard_master() };
    assert_eq!(decode_master_parts(&master_bytes(&scattered)), Ok(scattered));
    let many = Master { map_history: vec![empty_map_change(); 4_095], ..sample_shard_master() };
    assert_eq!(decode_master_parts(&master_bytes(&many)), Ok(many));
}
