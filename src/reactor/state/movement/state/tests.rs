use sunstar_base::{Index, SlotSet, Term, WallTime};

use super::*;
use crate::state::fixtures::slot;

const GROUP: GroupId = GroupId(1);

fn slot_range(first: u16, last: u16, group: u32) -> SlotRun {
    SlotRun { first, last, group: GroupId(group) }
}

#[test]
fn the_encoded_state_round_trips() {
    let served = [slot(7), slot(8)].into_iter().collect::<SlotSet>();
    let mut machine = Machine::new(GROUP, &served);
    machine.begin_entry(Index(4), Term(1), WallTime(1));
    let mut state = GroupSlots::fully_migrated_at_epoch(3);
    state.begin_map_epoch(4, &[slot_range(0, 2, 5), slot_range(9, 9, 6)], &[slot_range(7, 7, 5)]);
    machine.begin_import(slot(1)).expect("absent");
    for number in [0, 1, 2, 7, 9] {
        state.refresh_slot_sets(slot(number), &machine);
    }
    assert_eq!((state.source_of(slot(9)), state.source_of(slot(3))), (Some(GroupId(6)), None));
    assert_eq!((state.target_of(slot(7)), state.target_of(slot(8))), (Some(GroupId(5)), None));
    machine.set_host_metadata(state.encode());
    let mut read = GroupSlots::load(&machine).expect("as written");
    read.copy_change_count_from(&state);
    assert_eq!(read, state);
    assert_eq!(GroupSlots::load(&Machine::new(GROUP, &served)), Ok(GroupSlots::default()));
}

#[test]
fn malformed_bytes_are_rejected() {
    let mut state = GroupSlots::fully_migrated_at_epoch(3);
    state.begin_map_epoch(4, &[slot_range(0, 2, 5), slot_range(9, 9, 6)], &[slot_range(7, 7, 5)]);
    let good = state.encode();
    for length in 1..good.len() {
        let truncated = GroupSlots::decode(&good[..length]);
        assert_eq!(truncated, Err(StateError::WrongLength(length)));
    }
    let with_byte = |at: usize, byte: u8| {
        let mut bytes = good.to_vec();
        bytes[at] = byte;
        GroupSlots::decode(&bytes).map(|_| ())
    };
    assert_eq!(with_byte(0, 9), Err(StateError::UnknownFormat(9)));
    assert_eq!(with_byte(20, 4), Err(StateError::WrongLength(good.len())));
    assert_eq!(with_byte(HEADER_BYTES_V1, 3), Err(StateError::BadRange { first: 3, last: 2 }));
    assert_eq!(with_byte(HEADER_BYTES_V1 + 8, 2), Err(StateError::BadRange { first: 2, last: 9 }));
    let past_last_slot = with_byte(HEADER_BYTES_V1 + 11, 64);
    assert_eq!(past_last_slot, Err(StateError::BadRange { first: 9, last: 16_393 }));
}

#[test]
fn adjacent_slots_of_one_group_form_a_run() {
    let slots = [(1, 5), (2, 5), (3, 6), (9, 6)].map(|(s, g)| (slot(s), GroupId(g)));
    let runs = to_slot_ranges(slots);
    assert_eq!(runs, [slot_range(1, 2, 5), slot_range(3, 3, 6), slot_range(9, 9, 6)]);
    assert!(slots_of(&runs).eq([1, 2, 3, 9].map(slot)));
}

#[test]
fn a_halt_is_encoded_with_the_state() {
    let mut machine = Machine::new(GROUP, &SlotSet::new());
    let mut state = GroupSlots::fully_migrated_at_epoch(3);
    let lost_groups = vec![GroupId(2), GroupId(9)];
    let halt =
        MigrationHalt { round: 7, index: Index(11), may_have_lost_entries: true, lost_groups };
    state.set_migration_halt(halt);
    let metadata = state.encode();
    machine.set_host_metadata(metadata.clone());
    let mut read = GroupSlots::load(&machine).expect("as written");
    read.copy_change_count_from(&state);
    assert_eq!(read, state);
    assert_eq!(MigrationHalt::decode(&metadata[..30]), Err(StateError::WrongLength(30)));
}
