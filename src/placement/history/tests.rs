use sunstar_base::Slot;

use super::*;
use crate::master::tests::{join, new_master};
use crate::{Command, Master, MasterParts};

#[test]
fn scattered_moves_evict_the_oldest_history() {
    let mut master = new_master(4, 2);
    // Moving every second slot produces the maximum number of ranges.
    let slots: Vec<Slot> = Slot::all().filter(|slot| slot.number() % 2 == 0).collect();
    for turn in 0..100 {
        let to = GroupId(1 + turn % 2);
        master.apply(&Command::Move { slots: slots.clone(), to }, WallTime(0)).expect("accepted");
    }
    let ranges: usize = master.map_history().map(|change| change.moved_ranges.len()).sum();
    assert!((HISTORY_ITEMS_MAX - slots.len()..=HISTORY_ITEMS_MAX).contains(&ranges), "{ranges}");
    let oldest = master.map_history().next().expect("some").epoch - 1;
    assert_eq!(master.map_at(oldest).map(|map| map.epoch), Some(oldest));
    assert_eq!(master.map_at(oldest - 1), None);
}

#[test]
fn history_is_limited_to_epochs_max() {
    let mut master = new_master(4, 1);
    for turn in 0..EPOCHS_MAX as u64 {
        let node = NodeId(1);
        let command = if turn % 2 == 0 { Command::Drain(node) } else { Command::Undrain(node) };
        master.apply(&command, WallTime(turn)).expect("accepted");
    }
    let latest = EPOCHS_MAX as u64 + 1;
    assert_eq!(master.map().epoch, latest);
    assert_eq!(master.map_history().len(), EPOCHS_MAX - 1);
    assert_eq!(master.map_at(1), None);
    assert_eq!(master.map_at(2).map(|map| map.epoch), Some(2));
}

#[test]
fn history_describes_each_change() {
    let mut master = new_master(4, 2);
    let first = master.map().clone();
    master.apply(&join(1, 1), WallTime(5)).expect("accepted");
    master.apply(&Command::Leave { groups: vec![GroupId(1)] }, WallTime(7)).expect("accepted");
    master.apply(&Command::Drain(NodeId(2)), WallTime(9)).expect("accepted");
    let describe = |it: &Change| {
        let moved = it.moved_ranges.iter().map(|&(first, last, _)| last - first + 1).sum::<u16>();
        (it.epoch, it.at.0, it.reason.to_string(), moved)
    };
    let descriptions: Vec<_> = master.map_history().map(describe).collect();
    let expected = [
        (2, 5, "join 1".to_owned(), 5461),
        (3, 7, "leave g1".to_owned(), 5462),
        (4, 9, "drain n2".to_owned(), 0),
    ];
    assert_eq!(descriptions, expected);
    assert_eq!(master.map_at(1), Some(first));
}

/// A history received from another node is validated by undoing all of it.
#[test]
fn a_history_that_does_not_lead_to_the_map_is_refused() {
    let mut master = new_master(4, 2);
    master.apply(&join(1, 1), WallTime(5)).expect("accepted");
    master.apply(&Command::Drain(NodeId(2)), WallTime(9)).expect("accepted");
    let parts = MasterParts {
        policy: crate::Policy::default(),
        catalogue: crate::BackupCatalogue::default(),
        users: master.users().clone(),
        lost_groups: None,
        map: master.map().to_parts(),
        map_history: master.map_history().cloned().collect(),
        next_group: master.next_group(),
    };
    assert_eq!(Master::from_parts(parts.clone()).as_ref(), Ok(&master));
    let corruptions: [fn(&mut Vec<Change>); 9] = [
        |history| history[0].epoch += 1,
        |history| drop(history.pop()),
        |history| history[0].moved_ranges[0].2 = GroupId(9),
        |history| history[0].moved_ranges[0].2 = META,
        |history| history[0].moved_ranges[0] = (7, 3, GroupId(1)),
        |history| history[0].moved_ranges[0] = (7, u16::MAX, GroupId(1)),
        |history| history[0].moved_ranges.clear(),
        |history| history[0].group_diff.new.push(GroupId(8)),
        |history| history[1].toggled_draining.push(NodeId(8)),
    ];
    for (place, corrupt) in corruptions.into_iter().enumerate() {
        let mut parts = parts.clone();
        corrupt(&mut parts.map_history);
        let refused = Master::from_parts(parts);
        assert!(matches!(refused, Err(PlacementError::InvalidHistory(_))), "{place}: {refused:?}");
    }
    let next = GroupId(3);
    let refused = Master::from_parts(MasterParts { next_group: next, ..parts });
    assert_eq!(refused, Err(PlacementError::UnallocatedGroupId { next, group: GroupId(3) }));
}
