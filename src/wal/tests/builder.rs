//! Tests that a rebuilt log has the same contents as the logs it was built from.

use sunstar_base::limits::PEER_FRAME_BODY_MAX;

use super::scenario::{RecoveredGroups, TestLog};
use super::*;
use crate::{BuildStep, LogBuilder, SEGMENT_BYTES_MIN};

pub(super) fn build_log(config: LogConfig, groups: &RecoveredGroups) -> Disk {
    let mut disk = Disk::default();
    for step in LogBuilder::new(config, groups.clone()) {
        match step {
            BuildStep::CreateSegment(segment) => {
                let bytes = vec![0; usize::try_from(config.segment_bytes).unwrap()];
                assert!(disk.files.insert(segment, bytes).is_none(), "{segment} exists");
            }
            BuildStep::Write(write) => disk.write_sectors(&write, |_| true),
        }
    }
    disk
}

fn make_entry(index: u64, bytes: usize) -> EntryRecord {
    let payload = Bytes::copy_of(&vec![u8::try_from(index % 251).unwrap(); bytes]);
    EntryRecord { term: Term(7), index: Index(index), timestamp: WallTime(index), kind: 1, payload }
}

/// Returns sample groups that cover every state that recovery can produce.
fn sample_groups() -> RecoveredGroups {
    let hard_state = Some(HardStateRecord { term: Term(9), vote: Some(NodeId(3)) });
    let reset = |index| Some(SnapshotPosition { index: Index(index), term: Term(4) });
    let entries = |range: std::ops::RangeInclusive<u64>, bytes| {
        range.map(|index| make_entry(index, bytes)).collect::<Vec<_>>()
    };
    let forgotten =
        LossRecord { kind: LossRecord::LOST_ENTRIES, resume_after_index: Index(u64::MAX) };
    let replica =
        crate::ReplicaRecord { born_epoch: 3.try_into().unwrap(), snapshot_index: Index(80) };
    let found = |hard_state: Option<_>, last_reset, is_retired: bool, entries| RecoveredGroup {
        hard_state,
        replica: hard_state.filter(|_| !is_retired).and(Some(replica)),
        last_reset,
        data_loss: is_retired.then_some(forgotten),
        is_retired,
        entries,
        ..RecoveredGroup::default()
    };
    let groups = [
        found(None, None, false, entries(1..=3, 10)),
        found(hard_state, None, false, vec![]),
        found(hard_state, reset(70), false, entries(71..=90, 3_000)),
        found(hard_state, reset(70), false, entries(150..=151, 30_000)),
        found(None, reset(0), false, vec![]),
        found(hard_state, None, true, vec![]),
        found(None, None, false, entries(800..=900, 700)),
    ];
    (0..).map(GroupId).zip(groups).collect()
}

#[test]
fn rebuilding_preserves_groups_for_any_segment_size() {
    for blocks in [16, 40, 1_000] {
        let config = test_config(blocks);
        let disk = build_log(config, &sample_groups());
        let recovered = disk.recover(&config).expect("an undamaged log");
        assert_eq!(recovered.groups, sample_groups(), "{blocks} blocks a segment");
        assert_eq!(recovered.torn_bytes, 0);

        let mut wal = TestLog::resume(config, disk, recovered);
        assert!(!wal.log.needs_closing_batch(), "nothing is in doubt");
        wal.create_segments();
        wal.log.stage_entry(GroupId(3), make_entry(152, 5));
        wal.flush();
        let groups = wal.recover().groups;
        assert_eq!(groups[&GroupId(3)].entries.last(), Some(&make_entry(152, 5)), "it goes on");
    }
}

#[test]
fn building_a_log_without_groups_creates_no_files() {
    assert!(build_log(test_config(16), &RecoveredGroups::new()).files.is_empty());
}

#[test]
fn damage_anywhere_in_a_rebuilt_log_is_reported() {
    let config = test_config(40);
    let good = build_log(config, &sample_groups());
    for (&segment, bytes) in &good.files {
        // Damage each written block in turn, except for the last batch, which has no records.
        let written = |block: &usize| bytes[*block..*block + BLOCK].iter().any(|&byte| byte != 0);
        let mut blocks: Vec<_> = (0..bytes.len()).step_by(BLOCK).filter(written).collect();
        if segment == SegmentId(u32::try_from(good.files.len()).unwrap() - 1) {
            blocks.pop();
        }
        for block in blocks {
            let mut disk = good.clone();
            disk.files.get_mut(&segment).expect("it is there")[block + 20] ^= 1;
            let reported = disk.recover(&config).map_or(true, |found| !found.damage.is_empty());
            assert!(reported, "{segment}, block at {block}");
        }
    }
    let mut disk = good;
    disk.files.pop_first();
    let error = disk.recover(&config).expect_err("a file is missing");
    assert!(matches!(error, LogError::MissingSegment { .. }), "{error}");
}

#[test]
fn the_longest_entry_fits_the_smallest_segment_beside_very_many_groups() {
    let config = test_config(SEGMENT_BYTES_MIN / BLOCK as u64);
    // Use groups that left the node: each adds three records (hard state, retirement, `LossRecord`) to every segment.
    let left = sample_groups().into_values().find(|found| found.is_retired).unwrap();
    let mut groups: RecoveredGroups =
        (0..100_000).map(|number| (GroupId(number), left.clone())).collect();
    let entries = vec![make_entry(1, PEER_FRAME_BODY_MAX), make_entry(2, PEER_FRAME_BODY_MAX)];
    groups.insert(GroupId(100_000), RecoveredGroup { entries, ..RecoveredGroup::default() });
    let writes = LogBuilder::new(config, groups).filter_map(|step| match step {
        BuildStep::Write(write) if write.bytes.len() > PEER_FRAME_BODY_MAX => Some(write),
        _ => None,
    });
    let ends = writes.map(|write| (write.segment, write.offset + write.bytes.len() as u64));
    let [first, second] = ends.collect::<Vec<_>>()[..] else { panic!("a batch for each entry") };
    assert_ne!(first.0, second.0, "the second follows a preamble of all groups");
    assert!((28_000_000..SEGMENT_BYTES_MIN).contains(&second.1), "{second:?}");
}
