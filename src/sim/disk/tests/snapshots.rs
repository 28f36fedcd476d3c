//! Tests the durability, corruption and removal of snapshot files.

use super::*;
use crate::disk::snapshots::snapshots_in;

/// Writes a dummy snapshot of the group at `index`, in two chunks.
fn write_snapshot(writer: &mut Writer, snapshot: u64, index: u64) {
    for (offset, last) in [(0, false), (5_000, true)] {
        let (group, index) = (GROUP, Index(index));
        let write = SnapshotWrite { snapshot, group, index, offset, bytes: vec![1; 5_000], last };
        writer.disk.write_snapshot(writer.now, CORE, write);
    }
}

fn snapshot_indexes(disk: &Disk) -> Vec<u64> {
    let found = snapshots_in(&disk.all_core_files()[0].volume);
    found.into_iter().map(|(_, index)| index.0).collect()
}

#[test]
fn a_snapshot_is_durable_once_complete_and_renamed() {
    let mut outcomes = BTreeMap::new();
    for seed in 0..200 {
        let mut writer = writer_with_durable_log(seed, 1);
        write_snapshot(&mut writer, 1, 5);
        writer.now = writer.now + LONG_WAIT;
        while writer.disk.poll(writer.now).is_some() || writer.disk.deadline().is_some() {
            writer.now = writer.now + LONG_WAIT;
        }
        write_snapshot(&mut writer, 2, 7);
        let (mut done, moments) = (0, fastrand::Rng::with_seed(seed).u64(0..40));
        for _ in 0..moments {
            writer.now = writer.now + Micros(500);
            while let Some((_, it)) = writer.disk.poll(writer.now) {
                assert_eq!(it, DiskCompletion::SnapshotWritten(2));
                done += 1;
            }
        }
        writer.disk.lose_power();
        writer.disk.all_core_files_mut()[0].sync_for_recovery();
        let found = snapshot_indexes(&writer.disk);
        let newest = *found.last().expect("one of them");
        assert!(newest == 7 || done < 2, "{seed}: {found:?} after {done} chunks");
        let file =
            writer.disk.all_core_files()[0].volume.open(FileName::Snapshot(GROUP, Index(newest)));
        let file = writer.disk.all_core_files()[0].volume.file(file.expect("listed"));
        assert_eq!(file.read_all().expect("readable"), [1; 10_000], "{seed}");
        *outcomes.entry((done, found)).or_insert(0) += 1;
    }
    println!("{outcomes:?}");
    let seen = |done, found: &[u64]| outcomes.contains_key(&(done, found.to_vec()));
    assert!(seen(0, &[5]) && seen(1, &[5]) && seen(2, &[7]) && seen(2, &[5, 7]), "{outcomes:?}");
}

#[test]
fn a_corrupt_snapshot_can_be_repaired() {
    let mut writer = writer_with_durable_log(3, 1);
    let bad =
        FilePosition { core: Some(CORE), file: FileName::Snapshot(GROUP, Index(5)), offset: 151 };
    let store_snapshot = |writer: &mut Writer, snapshot, index| {
        write_snapshot(writer, snapshot, index);
        while writer.disk.poll(writer.now).is_some() || writer.disk.deadline().is_some() {
            writer.now = writer.now + LONG_WAIT;
        }
    };
    let contents = |writer: &Writer| {
        let volume = &writer.disk.all_core_files()[0].volume;
        volume.open(bad.file).map(|file| volume.file(file).read_all().expect("readable"))
    };
    store_snapshot(&mut writer, 1, 5);
    assert!(writer.disk.flip_bit(bad));
    assert_ne!(contents(&writer), Some(vec![1; 10_000]));
    writer.disk.undo_snapshot_damage();
    assert_eq!(contents(&writer), Some(vec![1; 10_000]));
    assert!(writer.disk.flip_bit(bad));
    store_snapshot(&mut writer, 2, 7);
    writer.disk.undo_snapshot_damage();
    assert_eq!(contents(&writer), None, "a newer one took its place");
    // A later file that reuses the corrupt file's ID must be left unchanged.
    for count in 1..12 {
        let mut writer = writer_with_durable_log(3, 1);
        store_snapshot(&mut writer, 1, 5);
        assert!(writer.disk.flip_bit(bad));
        writer.disk.lose_power();
        writer.disk.wipe_core(CORE);
        (0..count).for_each(|earlier| store_snapshot(&mut writer, earlier, 1));
        store_snapshot(&mut writer, count, 5);
        writer.disk.undo_snapshot_damage();
        assert!(contents(&writer) == Some(vec![1; 10_000]), "the file after {count} others");
    }
}

#[test]
fn snapshots_fail_on_a_full_disk_and_can_be_removed() {
    let mut writer = writer_with_durable_log(1, 1);
    writer.disk.set_full(true);
    write_snapshot(&mut writer, 1, 5);
    writer.now = writer.now + LONG_WAIT;
    assert_eq!(writer.disk.poll(writer.now), Some((CORE, DiskCompletion::SnapshotFailed(1))));
    assert_eq!(snapshot_indexes(&writer.disk), [0; 0]);
    let mut writer = writer_with_durable_log(2, 1);
    write_snapshot(&mut writer, 1, 5);
    writer.disk.remove_snapshots(writer.now, CORE, GROUP);
    let mut done = Vec::new();
    while let Some(due) = writer.disk.deadline() {
        writer.now = due;
        done.extend(writer.disk.poll(due).map(|(_, done)| done));
    }
    let written = DiskCompletion::SnapshotWritten(1);
    assert_eq!(done, [written.clone(), written, DiskCompletion::SnapshotsRemoved(GROUP)]);
    writer.disk.lose_power();
    assert_eq!(snapshot_indexes(&writer.disk), [0; 0]);
}
