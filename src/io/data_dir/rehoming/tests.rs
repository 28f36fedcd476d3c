use sunstar_base::{Bytes, Index, NodeId, Term, WallTime};
use sunstar_placement::{GroupInfo, ShardMap};
use sunstar_wal::{BLOCK, EntryRecord, HardStateRecord, LossRecord, SnapshotPosition};

use super::*;
use crate::config::node_info;
use crate::disk::tests::file_names;

const GROUP_COUNT: u32 = 7;
/// Groups in the shard map that have no log records, one on each of two cores.
const GROUPS_WITHOUT_LOG: [GroupId; 2] = [GroupId(GROUP_COUNT + 1), GroupId(GROUP_COUNT + 2)];
const SEGMENT_BYTES: u64 = 64 << 10;

fn test_config(directory: &Path, smp: usize) -> NodeConfig {
    let default = NodeConfig::default();
    NodeConfig {
        data_dir: directory.join("data"),
        smp,
        shard_map: ShardMap::initial(default.shard_map.nodes.clone(), GROUP_COUNT + 2)
            .expect("one node"),
        initial_groups: GROUP_COUNT + 2,
        segment_bytes: SEGMENT_BYTES,
        ..default
    }
}

type Groups = BTreeMap<GroupId, RecoveredGroup>;

/// Returns groups with distinct log contents, which together fill several segments.
fn sample_groups() -> Groups {
    let group = |number: u32| {
        let entries = (1..=12 * u64::from(number)).map(|index| EntryRecord {
            term: Term(3),
            index: Index(100 + index),
            timestamp: WallTime(index),
            kind: 1,
            payload: Bytes::copy_of(&vec![u8::try_from(number).unwrap(); 1_000]),
        });
        let is_retired = number == GROUP_COUNT;
        // Mark the group that was removed from this node as having lost acknowledged entries.
        let forgotten =
            LossRecord { kind: LossRecord::LOST_ENTRIES, resume_after_index: Index(u64::MAX) };
        let found = RecoveredGroup {
            hard_state: Some(HardStateRecord { term: Term(4), vote: Some(NodeId(1)) }),
            last_reset: (!is_retired)
                .then_some(SnapshotPosition { index: Index(90), term: Term(2) }),
            data_loss: is_retired.then_some(forgotten),
            is_retired,
            entries: if is_retired { vec![] } else { entries.collect() },
            ..RecoveredGroup::default()
        };
        (GroupId(number), found)
    };
    (1..=GROUP_COUNT).map(group).collect()
}

/// Creates a data directory for `smp` cores with `sample_groups()`. Each group but the last has a snapshot.
fn populated_dir(smp: usize) -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let config = test_config(directory.path(), smp);
    let data_dir = DataDir::open(&config).expect("a first start");
    let layout = data_dir.layout();
    let superblock = data_dir.superblock();
    let empty = |id| NewCoreDir::empty(layout.core_dir(id), superblock.log_config(CoreId(id)));
    let mut core_dirs: Vec<_> = (0..config.core_count()).map(empty).collect();
    for (group, found) in sample_groups() {
        let core_dir =
            &mut core_dirs[usize::from(ShardMap::core_of_group(group, config.core_count()).0)];
        core_dir.groups.insert(group, found);
        if group.0 < GROUP_COUNT {
            create_directory(&core_dir.directory).expect("made");
            for index in [90, 100] {
                let path = core_dir.directory.join(snapshot_name(group, Index(index)));
                fs::write(path, format!("{group} {index}")).expect("written");
            }
        }
    }
    for core_dir in &core_dirs {
        core_dir.write(&RecoveryProgress::default()).expect("written");
    }
    directory
}

/// Reads the groups in `data_dir` and the contents of their newest snapshots.
fn read_contents(data_dir: &DataDir) -> (Groups, BTreeMap<GroupId, String>) {
    let (mut groups, mut snapshots) = (Groups::new(), BTreeMap::new());
    for core in (0..data_dir.core_count()).map(CoreId) {
        let found = read_core_dir(data_dir, core, &RecoveryProgress::default()).expect("undamaged");
        groups.extend(found.groups);
        for (group, path) in found.snapshots {
            snapshots.insert(group, fs::read_to_string(path).expect("there"));
        }
    }
    (groups, snapshots)
}

/// Starts with `smp` cores, and asserts that all data was migrated and no stale files remain.
fn start_and_verify(directory: &Path, smp: usize) {
    let config = test_config(directory, smp);
    let data_dir = open_and_migrate(&config).expect("done");
    assert_eq!(usize::from(data_dir.core_count()), smp);
    let snapshots = (1..GROUP_COUNT).map(|group| (GroupId(group), format!("g{group} 100")));
    assert_eq!(read_contents(&data_dir), (sample_groups(), snapshots.collect()));

    let layout = data_dir.layout();
    let mut expected = vec!["lock".to_owned(), "superblock".to_owned()];
    match layout.generation() {
        0 => expected.extend((0..smp).map(|core| format!("core-{core}"))),
        number => expected.push(format!("layout-{number}")),
    }
    expected.sort();
    assert_eq!(file_names(&config.data_dir), expected);
    let names = file_names(&layout.root());
    assert_eq!(names.iter().filter(|name| name.starts_with("core-")).count(), smp);
    drop(data_dir);
    let again = DataDir::open(&config).expect("ours");
    assert!(dir_layout_matches_config(&config, &again), "both slots say so");
}

fn open_and_migrate(config: &NodeConfig) -> Result<DataDir, LoadError> {
    migrate_layout(config, DataDir::open(config).expect("ours"), &RecoveryProgress::default())
}

#[test]
fn groups_survive_any_change_of_core_count() {
    let directory = populated_dir(1);
    for smp in [1, 2, 3, 3, 1, 9, 2] {
        start_and_verify(directory.path(), smp);
    }
}

#[test]
fn groups_survive_a_change_of_segment_size() {
    let directory = populated_dir(2);
    let mut config = test_config(directory.path(), 2);
    config.segment_bytes *= 2;
    let data_dir = open_and_migrate(&config).expect("done");
    assert_eq!((data_dir.segment_bytes(), data_dir.core_count()), (2 * SEGMENT_BYTES, 2));
    assert_eq!(read_contents(&data_dir).0, sample_groups());
    drop(data_dir);
    start_and_verify(directory.path(), 2);
}

/// Simulates a crash after `steps` steps of a migration from two cores to three. Returns whether any steps remained.
fn crash_during_migration(directory: &Path, steps: usize) -> bool {
    let config = test_config(directory, 3);
    let mut data_dir = DataDir::open(&config).expect("ours");
    let migration =
        LayoutMigration::plan(&config, &data_dir, &RecoveryProgress::default()).expect("undamaged");
    let before = data_dir.layout();
    let old = before.core_dir(0).with_extension("old");
    let torn = |core_dir: &NewCoreDir| {
        let mut files = file_names(&core_dir.directory);
        let last = core_dir.directory.join(files.pop().expect("it has a log"));
        fs::write(last, b"torn").expect("written");
    };
    let renamed = |core: u16| {
        let path = before.core_dir(core);
        fs::rename(&path, path.with_extension("old")).expect("renamed");
    };
    let mut plan: Vec<Box<dyn FnMut() + '_>> = Vec::new();
    plan.push(Box::new(|| fs::create_dir(migration.layout.root()).expect("made")));
    for core_dir in &migration.new_core_dirs {
        plan.push(Box::new(|| {
            core_dir.write(&RecoveryProgress::default()).expect("written");
            torn(core_dir);
        }));
        plan.push(Box::new(|| {
            fs::remove_dir_all(&core_dir.directory).expect("removed");
            core_dir.write(&RecoveryProgress::default()).expect("written");
        }));
    }
    plan.push(Box::new(|| data_dir.commit_new_superblock(migration.superblock).expect("switched")));
    plan.push(Box::new(|| renamed(0)));
    plan.push(Box::new(|| renamed(1)));
    plan.push(Box::new(|| fs::remove_file(old.join("segment-0.log")).expect("removed")));
    plan.push(Box::new(|| fs::remove_dir_all(&old).expect("removed")));
    plan.iter_mut().take(steps).for_each(|step| step());
    steps < plan.len()
}

#[test]
fn migration_interrupted_at_any_step_loses_nothing() {
    for smp in [3, 2, 1] {
        for steps in 0.. {
            let directory = populated_dir(2);
            let more = crash_during_migration(directory.path(), steps);
            start_and_verify(directory.path(), smp);
            if !more {
                assert_eq!(steps, 12, "as many places as are tried");
                break;
            }
        }
    }
}

#[test]
fn insufficient_disk_space_changes_nothing() {
    let directory = populated_dir(2);
    let mut large = test_config(directory.path(), 3);
    large.segment_bytes = 1 << 50;
    let error = open_and_migrate(&large).expect_err("no disk is so large");
    let message = error.to_string();
    assert!(message.contains("--smp 2") && message.contains("make room"), "{message}");
    start_and_verify(directory.path(), 2);
}

/// Flips a bit of the log of core 1.
fn flip_log_bit(directory: &Path, position: usize) {
    let path = directory.join("data/core-1/segment-0.log");
    let mut bytes = fs::read(&path).expect("there");
    bytes[position] ^= 1;
    fs::write(&path, &bytes).expect("written");
}

fn migrate_with_unreadable_batch(directory: &Path, config: &NodeConfig) -> Groups {
    (2 * BLOCK..2 * BLOCK + 20).for_each(|position| flip_log_bit(directory, position));
    read_contents(&open_and_migrate(config).expect("done")).0
}

#[test]
fn unreadable_log_is_not_migrated() {
    let directory = populated_dir(2);
    let in_the_header = 20;
    flip_log_bit(directory.path(), in_the_header);
    let config = test_config(directory.path(), 3);
    let error = open_and_migrate(&config).expect_err("damaged");
    assert!(error.to_string().starts_with("core c1: the log in"), "{error}");
    flip_log_bit(directory.path(), in_the_header);
    start_and_verify(directory.path(), 3);
}

#[test]
fn data_loss_markers_carry_over_to_the_new_log() {
    let directory = populated_dir(2);
    flip_log_bit(directory.path(), 9_000);
    let kinds = |groups: &Groups| -> Vec<_> {
        groups.iter().map(|(&group, found)| (group, found.loss_kind())).collect()
    };
    let config = test_config(directory.path(), 3);
    let data_dir = DataDir::open(&config).expect("ours");
    let (before, _) = read_contents(&data_dir);
    assert!(before[&GroupId(1)].loss_kind().is_some(), "the first batch of core 1 is damaged");
    assert_eq!(before[&GroupId(2)], sample_groups()[&GroupId(2)], "another core's");
    let data_dir = migrate_layout(&config, data_dir, &RecoveryProgress::default()).expect("done");
    let (mut after, _) = read_contents(&data_dir);
    after.retain(|group, _| !GROUPS_WITHOUT_LOG.contains(group));
    assert_eq!(kinds(&after), kinds(&before));
    for (group, found) in &after {
        assert_eq!(found.entries, before[group].entries, "{group}");
        assert_eq!(found.hard_state, before[group].hard_state, "{group}");
    }
}

/// An unreadable log batch may have held any group's Raft vote, so every group may have lost data.
#[test]
fn groups_missing_from_a_damaged_log_are_marked_as_possibly_lost() {
    let directory = populated_dir(2);
    let config = test_config(directory.path(), 3);
    let after = migrate_with_unreadable_batch(directory.path(), &config);
    let kind = |group| after.get(&group).map(RecoveredGroup::loss_kind);
    let kinds = GROUPS_WITHOUT_LOG.map(kind);
    assert_eq!(kinds, [None, Some(Some(LossRecord::LOST_VOTES))], "core 1 had the second");
    for group in (1..=GROUP_COUNT).map(GroupId) {
        assert!(group.0 % 2 == 1 || kind(group) == Some(None), "{group} is another core's");
    }
}

/// The shard map may omit a replica that the node still hosts, or list one that it has not received yet.
#[test]
fn damaged_log_is_assumed_to_have_held_the_founded_groups() {
    let (moved_away, incoming) = (GroupId(GROUP_COUNT + 2), GroupId(GROUP_COUNT + 4));
    let directory = populated_dir(2);
    let mut config = test_config(directory.path(), 3);
    let (me, other) = (config.node, NodeId(2));
    let mut parts = config.shard_map.to_parts();
    parts.epoch = 5;
    parts.nodes.push(node_info(other.0, "127.0.0.1:3", "127.0.0.1:4"));
    let info = parts.groups.iter_mut().find(|info| info.id == moved_away).expect("the last");
    (info.members, info.preferred_leader) = (vec![other], other);
    let incoming_info = GroupInfo::new(incoming, vec![other], me, 3);
    parts.groups.push(GroupInfo { members: vec![me], ..incoming_info });
    config.shard_map = ShardMap::from_parts(parts).expect("sound");

    let after = migrate_with_unreadable_batch(directory.path(), &config);
    let loss_of = |group| after.get(&group).map(|found| (found.loss_kind(), found.is_retired));
    let votes = Some(LossRecord::LOST_VOTES);
    assert_eq!(loss_of(moved_away), Some((votes, false)), "it may have it still");
    assert_eq!(loss_of(incoming), Some((votes, true)), "nothing says that it had come");
}

/// The superblock is restored from a copy made before the core count last changed.
#[test]
fn restoring_an_outdated_superblock_deletes_no_data() {
    let directory = populated_dir(2);
    let superblock = directory.path().join("data/superblock");
    let old = fs::read(&superblock).expect("there");
    start_and_verify(directory.path(), 3);
    let new = fs::read(&superblock).expect("there");
    fs::write(&superblock, old).expect("written");
    let error =
        DataDir::open(&test_config(directory.path(), 3)).expect_err("what it names is gone");
    assert!(matches!(error, DataDirError::CoreMissing { .. }), "{error}");
    fs::write(&superblock, new).expect("written");
    start_and_verify(directory.path(), 3);
}
