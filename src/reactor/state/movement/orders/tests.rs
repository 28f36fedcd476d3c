use sunstar_base::{AlignedBuf, Index, SlotSet, Term, WallTime};
use sunstar_wire::frame::scan_trusted;

use super::*;
use crate::state::fixtures::{initial_map, slot};

mod handovers;

const GROUP: GroupId = GroupId(1);
const OTHER_GROUP: GroupId = GroupId(2);

/// A group that serves slots 0 to 9 in epoch 1, and its log.
struct TestGroup {
    machine: Machine,
    slots: GroupSlots,
    map: ShardMap,
}

impl TestGroup {
    fn new() -> Self {
        let served: SlotSet = (0..10).map(slot).collect();
        let map = initial_map(1, 2);
        let mut machine = Machine::new(GROUP, &served);
        let slots = GroupSlots::fully_migrated_at_epoch(1);
        machine.set_host_metadata(slots.encode());
        Self { machine, slots, map }
    }

    /// Applies an entry with one control command. Returns whether the state changed.
    fn apply(&mut self, order: &Order<'_>) -> bool {
        let (Index(last), ..) = self.machine.applied();
        self.machine.begin_entry(Index(last + 1), Term(1), WallTime(0));
        let before = (self.machine.state_hash(), self.slots.clone());
        let frame = AlignedBuf::copy_of(&order.to_frame());
        let frame = scan_trusted(&frame).expect("of our own making");
        let Self { machine, slots, map } = self;
        let shard_master = &mut MasterState::default();
        ReplicatedGroupState { group: GROUP, machine, slots, shard_master, map }
            .apply_control_frame(&frame);
        let mut read = GroupSlots::load(&self.machine).expect("of our own making");
        read.copy_change_count_from(&self.slots);
        assert_eq!(read, self.slots, "what is kept and what is worked with are the same");
        let changed = self.machine.state_hash() != before.0;
        let mut after = self.slots.clone();
        after.copy_change_count_from(&before.1);
        assert!(changed || after == before.1);
        changed
    }

    fn state(&self, number: u16) -> SlotState {
        self.machine.slot_state(slot(number))
    }
}

fn slot_range(first: u16, last: u16, group: GroupId) -> SlotRun {
    SlotRun { first, last, group }
}

fn begin_epoch(epoch: u64, gained_slots: Vec<SlotRun>, lost_slots: Vec<SlotRun>) -> Order<'static> {
    Order::BeginEpoch { epoch, gained_slots, lost_slots }
}

#[test]
fn an_epoch_begins_only_after_the_previous_one_is_complete() {
    let mut host = TestGroup::new();
    for epoch in [0, 1, 3, u64::MAX] {
        assert!(!host.apply(&begin_epoch(epoch, vec![], vec![])), "{epoch}");
    }
    assert!(host.apply(&begin_epoch(2, vec![], vec![])));
    assert!(!host.apply(&begin_epoch(2, vec![], vec![])), "again");
    let (gained, lost) =
        (vec![slot_range(20, 21, OTHER_GROUP)], vec![slot_range(3, 3, OTHER_GROUP)]);
    assert!(host.apply(&begin_epoch(3, gained, lost)));
    assert!(!host.apply(&begin_epoch(4, vec![], vec![])), "there is more to do");
    assert_eq!(host.slots.arriving_slots().len() + host.slots.leaving_slots().len(), 3);
    let since = match host.state(20) {
        SlotState::Arriving(arrival) => arrival.id,
        state => panic!("{state:?}"),
    };
    for number in [20, 21] {
        let mut source = Machine::new(OTHER_GROUP, &[slot(number)].into_iter().collect());
        source.begin_entry(Index(1), Term(1), WallTime(0));
        source.freeze_slot(slot(number)).expect("served");
        let mut pieces = source.export_slot(slot(number)).expect("frozen").all_pieces(since);
        let bytes = &pieces.next_piece(100).expect("one at least")[..];
        assert!(!host.apply(&Order::Piece { epoch: 2, bytes }), "of another epoch");
        assert!(host.apply(&Order::Piece { epoch: 3, bytes }));
        assert!(!host.apply(&Order::Serve { epoch: 2, slot: slot(number), transfer: since }));
        assert!(host.apply(&Order::Serve { epoch: 3, slot: slot(number), transfer: since }));
    }
    assert!(!host.apply(&begin_epoch(4, vec![], vec![])), "slot 3 is here");
    assert!(!host.apply(&Order::Freeze { epoch: 3, slot: slot(4) }), "it does not leave");
    assert!(!host.apply(&Order::Freeze { epoch: 2, slot: slot(3) }));
    assert!(host.apply(&Order::Freeze { epoch: 3, slot: slot(3) }));
    let SlotState::Frozen { frozen_at_index: freeze } = host.state(3) else {
        panic!("{:?}", host.state(3))
    };
    let other = Index(freeze.0 + 1);
    assert!(!host.apply(&Order::Drop { epoch: 3, slot: slot(3), freeze_index: other }));
    assert!(host.apply(&Order::Drop { epoch: 3, slot: slot(3), freeze_index: freeze }));
    assert!(!host.slots.has_moving_slots());
    assert!(host.apply(&begin_epoch(4, vec![], vec![])));
}

#[test]
fn an_epoch_that_does_not_fit_changes_nothing() {
    let mut host = TestGroup::new();
    let invalid = [
        (vec![slot_range(9, 10, OTHER_GROUP)], vec![]),
        (vec![], vec![slot_range(9, 10, OTHER_GROUP)]),
        (vec![slot_range(20, 20, OTHER_GROUP)], vec![slot_range(20, 20, OTHER_GROUP)]),
        (vec![slot_range(20, 20, OTHER_GROUP), slot_range(5, 5, NO_GROUP)], vec![]),
    ];
    for (gained, lost) in invalid {
        assert!(!host.apply(&begin_epoch(2, gained, lost)));
    }
    assert_eq!(host.state(20), SlotState::Absent);
}

#[test]
fn a_slot_without_a_former_owner_is_served_at_once() {
    let mut host = TestGroup::new();
    assert!(host.apply(&begin_epoch(2, vec![slot_range(20, 22, NO_GROUP)], vec![])));
    assert!((20..=22).all(|number| host.state(number) == SlotState::Served));
    assert!(!host.slots.has_moving_slots());
}

#[test]
fn the_members_epoch_only_increases() {
    let mut host = TestGroup::new();
    assert!(!host.apply(&Order::MembersSettled { epoch: 1 }));
    assert!(host.apply(&Order::MembersSettled { epoch: 4 }));
    assert!(!host.apply(&Order::MembersSettled { epoch: 4 }));
    assert!(!host.apply(&Order::MembersSettled { epoch: 3 }));
    assert_eq!((host.slots.epoch(), host.slots.members_epoch()), (1, 4));
}

#[test]
fn a_request_for_an_unserved_slot_is_redirected() {
    let mut host = TestGroup::new();
    let (from, to) = (GroupId(7), GroupId(8));
    host.apply(&begin_epoch(2, vec![slot_range(20, 20, from)], vec![slot_range(3, 3, to)]));
    let redirect =
        |host: &TestGroup, number| host.slots.redirect_target(GROUP, slot(number), &host.map);
    assert_eq!((redirect(&host, 20), redirect(&host, 3)), (from, to));
    let elsewhere = 16_000;
    assert_eq!(redirect(&host, elsewhere), OTHER_GROUP, "whom the map names");
    assert_eq!(redirect(&host, 30), NO_GROUP, "the map names this group: it knows no better");
}
