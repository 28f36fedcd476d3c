//! A log on a simulated disk, without the rest of a node.

mod snapshots;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use sunstar_base::{AlignedBuf, ClusterId, GroupId, Index, Micros, NodeId, Term};
use sunstar_placement::ShardMap;
use sunstar_reactor::Recovered;
use sunstar_wal::{EntryRecord, Log, SegmentId};

use super::*;
use crate::cluster_spec::node_info;

const CORE: CoreId = CoreId(0);
const GROUP: GroupId = GroupId(1);
const SEGMENT_BYTES: u64 = 64 << 10;

static MAP: LazyLock<ShardMap> =
    LazyLock::new(|| ShardMap::initial(vec![node_info(NodeId(1))], 1).expect("one node"));

/// A process that writes entries to a log.
struct Writer {
    disk: Disk,
    log: Log,
    now: Time,
    last_index: Index,
    /// The last entry index of each log write that left no entries buffered.
    flushed: BTreeMap<WriteId, Index>,
    durable_index: Index,
}

pub(super) fn open_settings() -> OpenSettings<'static> {
    OpenSettings {
        cluster_id: ClusterId(7),
        node: NodeId(1),
        fallback_map: &MAP,
        is_joining_cluster: false,
        cores: 1,
        segment_bytes: SEGMENT_BYTES,
        crashes_in_reshard: false,
    }
}

pub(super) fn blank_disk(seed: u64) -> Disk {
    Disk::new(DiskSpeed::default(), fastrand::Rng::with_seed(seed))
}

/// Returns the recovered state of the only core.
fn single_core_state(start: RecoveredDisk) -> Recovered {
    start.cores.into_iter().next().expect("one core")
}

fn entry_indexes(recovered: &Recovered) -> Vec<Index> {
    let group = recovered.log.groups.get(&GROUP);
    group.into_iter().flat_map(|group| &group.entries).map(|entry| entry.index).collect()
}

impl Writer {
    fn resume(disk: Disk, start: RecoveredDisk, now: Time) -> Self {
        let config = start.superblock.log_config(CORE);
        let recovered = single_core_state(start);
        let last_index = entry_indexes(&recovered).last().copied().unwrap_or_default();
        let log = Log::resume(config, recovered.log.log_state);
        Self { disk, log, now, last_index, flushed: BTreeMap::new(), durable_index: last_index }
    }

    /// Appends an entry of `bytes` bytes, and submits the log write.
    fn append(&mut self, bytes: usize) {
        self.last_index = self.last_index.next();
        let entry = EntryRecord {
            index: self.last_index,
            term: Term(1),
            timestamp: sunstar_base::WallTime(1),
            kind: 1,
            payload: AlignedBuf::copy_of(&vec![7; bytes]).into(),
        };
        self.log.stage_entry(GROUP, entry);
        self.flush();
    }

    fn flush(&mut self) {
        let (mut writes, mut wanted) = (Vec::new(), Vec::new());
        while self.log.has_staged() && self.log.seal_batch(&mut writes).is_some() {}
        self.log.segments_to_create(&mut wanted);
        for segment in wanted {
            self.disk.create_segment(self.now, CORE, segment);
        }
        if let Some(segment) = self.log.awaited_segment() {
            self.disk.expedite_segment(self.now, CORE, segment);
        }
        // If nothing is left buffered, the last write has the newest entry. Record which index it makes durable.
        if let Some(last) = writes.last().filter(|_| !self.log.has_staged()) {
            self.flushed.insert(last.id, self.last_index);
        }
        self.submit(writes);
    }

    fn submit(&mut self, writes: Vec<sunstar_wal::SegmentWrite>) {
        for sunstar_wal::SegmentWrite { id, segment, offset, bytes } in writes {
            self.disk.write(self.now, CORE, LogWrite { write_id: id, segment, offset, bytes });
        }
    }

    /// Advances time by `span`, completing the disk operations that become due.
    fn wait(&mut self, span: Micros) {
        let end = self.now + span;
        while let Some(due) = self.disk.deadline().filter(|due| *due <= end) {
            self.now = due;
            while let Some((core, done)) = self.disk.poll(self.now) {
                assert_eq!(core, CORE);
                self.handle_completion(done);
            }
        }
        self.now = end;
    }

    fn handle_completion(&mut self, done: DiskCompletion) {
        match done {
            DiskCompletion::LogWritten(write) => {
                let durable = self.log.write_completed(write).0;
                let upto = self.flushed.iter().filter(|(write, _)| write.0 <= durable);
                self.durable_index =
                    upto.map(|(_, &index)| index).max().unwrap_or(self.durable_index);
            }
            DiskCompletion::SegmentReady(segment) => {
                self.log.segment_ready(segment);
                self.flush();
            }
            DiskCompletion::SegmentFailed(segment) => self.log.segment_creation_failed(segment),
            other => panic!("{other:?}"),
        }
    }
}

const LONG_WAIT: Micros = Micros::from_secs(10);

fn writer_with_entry(seed: u64) -> Writer {
    let mut disk = blank_disk(seed);
    let start = disk.recover(&open_settings()).expect("nothing is damaged");
    let mut writer = Writer::resume(disk, start, Time(1_000_000));
    writer.append(100);
    writer.wait(LONG_WAIT);
    writer
}

#[test]
fn a_log_is_recovered_after_a_restart() {
    let mut writer = writer_with_entry(1);
    for _ in 0..200 {
        writer.append(1_000);
        writer.wait(Micros::from_millis(1));
    }
    writer.wait(LONG_WAIT);
    assert_eq!(writer.durable_index, writer.last_index);
    writer.disk.crash_process();
    let superblock = writer.disk.dry_run_recovery().expect("undamaged").0;
    let start = writer.disk.recover(&open_settings()).expect("undamaged");
    assert_eq!((start.superblock, start.was_blank), (superblock, false));
    let indices: Vec<Index> = (1..=201).map(Index).collect();
    assert_eq!(entry_indexes(&single_core_state(start)), indices);
}

#[test]
fn crashes_and_power_losses_keep_acknowledged_writes() {
    let (mut torn, mut beyond) = (0, 0);
    for seed in 0..300 {
        let mut writer = writer_with_entry(seed);
        let mut random = fastrand::Rng::with_seed(seed);
        for _ in 0..random.u32(1..60) {
            writer.append(random.usize(0..5_000));
            writer.wait(Micros(random.u64(0..400)));
        }
        let durable = writer.durable_index;
        if random.bool() {
            writer.disk.crash_process();
        } else {
            writer.disk.lose_power();
        }
        let found =
            single_core_state(writer.disk.recover(&open_settings()).expect("nothing is damaged"));
        let entries = entry_indexes(&found);
        let last = entries.last().copied().unwrap_or_default();
        assert!(last >= durable && found.log.damage.is_empty(), "{seed}: {last} < {durable}");
        beyond += u32::from(last > durable);
        torn += u32::from(found.log.torn_bytes > 0);
        // Recovered entries must already be durable, because the power may fail right after the start.
        writer.disk.lose_power();
        let again = writer.disk.recover(&open_settings()).expect("nothing is damaged");
        assert_eq!(entry_indexes(&single_core_state(again)), entries, "{seed}");
    }
    assert!(torn > 30 && beyond > 30, "{torn} torn, {beyond} with more than was acknowledged");
}

/// Returns a writer that has completed `appends` appends, and whose log records all of them as durable.
fn writer_with_durable_log(seed: u64, appends: u32) -> Writer {
    let mut writer = writer_with_entry(seed);
    for _ in 0..appends {
        writer.append(700);
        writer.wait(LONG_WAIT);
    }
    writer.write_closing_batch();
    writer
}

impl Writer {
    /// Writes the final batch that a log appends when it becomes idle.
    fn write_closing_batch(&mut self) {
        let mut writes = Vec::new();
        self.log.seal_closing_batch(&mut writes);
        self.submit(writes);
        self.wait(LONG_WAIT);
    }

    /// Crashes the process, and returns the result of the next start.
    fn restart(&mut self) -> Result<Recovered, OpenError> {
        self.disk.crash_process();
        self.disk.recover(&open_settings()).map(single_core_state)
    }

    /// Asserts that a restart either recovers all entries or reports damage.
    fn assert_nothing_is_lost_silently(&mut self, what: &str) -> RecoveryOutcome {
        let last = self.last_index;
        match self.restart() {
            Err(_) => RecoveryOutcome::StartFailed,
            Ok(found) if found.log.damage.is_empty() => {
                assert_eq!(entry_indexes(&found).last(), Some(&last), "{what}");
                RecoveryOutcome::Intact
            }
            Ok(_) => RecoveryOutcome::Damaged,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RecoveryOutcome {
    Intact,
    Damaged,
    StartFailed,
}

/// Runs `seeds` seeds, and asserts that each `wanted` result occurs.
fn run_seeds(seeds: u64, wanted: &[RecoveryOutcome], mut run: impl FnMut(u64) -> RecoveryOutcome) {
    let mut counts = BTreeMap::new();
    for seed in 0..seeds {
        *counts.entry(run(seed)).or_insert(0) += 1;
    }
    println!("{counts:?}");
    assert!(wanted.iter().all(|found| counts.contains_key(found)), "{counts:?}");
}

#[test]
fn a_corrupt_byte_is_detected_anywhere() {
    run_seeds(300, &[RecoveryOutcome::Damaged, RecoveryOutcome::StartFailed], |seed| {
        let mut writer = writer_with_durable_log(seed, 30);
        if seed % 2 == 0 {
            writer.append(200);
            writer.wait(LONG_WAIT);
        }
        let place = writer.disk.random_position().expect("something was written");
        assert!(writer.disk.flip_bit(place), "the first one");
        writer.assert_nothing_is_lost_silently(&format!("{seed}: {place:?}"))
    });
}

#[test]
fn lost_and_misdirected_writes_are_never_silent() {
    for fault in [WriteFault::Lost, WriteFault::Misdirected] {
        let all = [RecoveryOutcome::Intact, RecoveryOutcome::Damaged];
        run_seeds(300, &all, |seed| {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut writer = writer_with_durable_log(seed, random.u32(0..40));
            writer.disk.queue_write_fault(CORE, fault);
            assert!(writer.disk.has_pending_damage());
            for _ in 0..random.u32(1..8) {
                writer.append(random.usize(0..9_000));
                writer.wait(LONG_WAIT);
            }
            let pending = writer.disk.has_pending_damage();
            let found = writer.assert_nothing_is_lost_silently(&format!("{seed}: {fault:?}"));
            let may_be_damaged = !pending || fault == WriteFault::Misdirected;
            assert!(may_be_damaged || found == RecoveryOutcome::Intact, "{seed}");
            found
        });
    }
}

#[test]
fn a_lost_tail_is_detected_also_after_a_core_count_change() {
    for seed in 0..40 {
        let mut writer = writer_with_durable_log(seed, 30);
        writer.disk.advance_end_mark(writer.now, CORE, writer.log.last_durable_data_batch());
        writer.wait(LONG_WAIT);
        writer.disk.crash_process();
        assert!(writer.disk.lose_log_tail(), "{seed}");
        let cores = 1 + u16::from(seed % 2 == 0);
        let start =
            writer.disk.recover(&OpenSettings { cores, ..open_settings() }).expect("it starts");
        let home = &start.cores[usize::from(ShardMap::core_of_group(GROUP, cores).0)];
        let loss_detected = home.log.groups.get(&GROUP).map(|group| group.loss_kind().is_some());
        assert!(loss_detected.unwrap_or(home.log.has_lost_unknown_batches), "{seed}");
        assert!(entry_indexes(home).last() < Some(&writer.last_index), "{seed}");
    }
    assert!(!blank_disk(1).lose_log_tail(), "nothing is marked");
    assert!(!writer_with_durable_log(1, 3).disk.lose_log_tail(), "nothing is marked");
}

/// The disk silently loses a write. Only the next write would reveal that, but the power fails before it is durable.
#[test]
fn an_undetectable_lost_write_is_restored() {
    run_seeds(300, &[RecoveryOutcome::Intact], |seed| {
        let mut writer = writer_with_durable_log(seed, 3);
        writer.disk.queue_write_fault(CORE, WriteFault::Lost);
        writer.append(500);
        assert!(writer.disk.has_pending_damage(), "the write is under way");
        writer.wait(LONG_WAIT);
        let acknowledged = writer.durable_index;
        writer.append(500);
        writer.disk.crash_process();
        writer.disk.lose_power();
        match writer.disk.recover(&open_settings()).map(single_core_state) {
            Ok(found) if found.log.damage.is_empty() => {
                assert!(entry_indexes(&found).last() >= Some(&acknowledged), "{seed}");
                RecoveryOutcome::Intact
            }
            Ok(_) => RecoveryOutcome::Damaged,
            Err(_) => RecoveryOutcome::StartFailed,
        }
    });
}

#[test]
fn a_failed_write_is_fatal_and_may_be_partly_stored() {
    let (mut stored, mut not_stored) = (0, 0);
    for seed in 0..60 {
        let mut writer = writer_with_durable_log(seed, 3);
        let before = writer.last_index;
        writer.disk.queue_write_fault(CORE, WriteFault::Failed);
        writer.append(5_000);
        writer.now = writer.disk.deadline().expect("a write is under way");
        assert_eq!(writer.disk.poll(writer.now), Some((CORE, DiskCompletion::WriteFailed)));
        let found = writer.restart().expect("torn, if anything");
        let last = entry_indexes(&found).last().copied();
        assert!(last == Some(before) || last == Some(writer.last_index), "{seed}: {last:?}");
        stored += u32::from(last == Some(writer.last_index));
        not_stored += u32::from(last == Some(before));
    }
    assert!(stored > 0 && not_stored > 30, "{stored}, {not_stored}");
}

#[test]
fn an_unreadable_block_fails_a_start_and_reads_as_empty() {
    let mut writer = writer_with_durable_log(1, 3);
    let file = FileName::Segment(SegmentId(0));
    writer.disk.make_unreadable(FilePosition { core: Some(CORE), file, offset: 4096 });
    let read = LogRead { read_id: 9, segment: SegmentId(0), offset: 4096, length: 4096 };
    writer.disk.read(writer.now, CORE, read);
    writer.now = writer.disk.deadline().expect("a read is under way");
    let done = writer.disk.poll(writer.now);
    assert_eq!(done, Some((CORE, DiskCompletion::LogRead { read_id: 9, bytes: Vec::new() })));
    let refusal = writer.restart().expect_err("a part of the log cannot be read");
    assert!(matches!(refusal, OpenError::Unreadable { .. }), "{refusal}");
    writer.disk.wipe();
    assert!(writer.disk.recover(&open_settings()).expect("a blank disk").was_blank);
}

#[test]
fn a_full_disk_creates_no_segment_until_space_is_freed() {
    let mut writer = writer_with_durable_log(1, 1);
    writer.disk.set_full(true);
    writer.disk.create_segment(writer.now, CORE, SegmentId(77));
    let now = writer.now + LONG_WAIT;
    assert_eq!(writer.disk.poll(now), Some((CORE, DiskCompletion::SegmentFailed(SegmentId(77)))));
    writer.disk.set_full(false);
    writer.disk.create_segment(now, CORE, SegmentId(77));
    let now = now + LONG_WAIT;
    assert_eq!(writer.disk.poll(now + LONG_WAIT), None, "its name is not durable yet");
    let now = now + LONG_WAIT + LONG_WAIT;
    assert_eq!(writer.disk.poll(now), Some((CORE, DiskCompletion::SegmentReady(SegmentId(77)))));
}

#[test]
fn a_stalled_disk_completes_nothing_and_a_slow_one_is_late() {
    let mut writer = writer_with_durable_log(1, 1);
    writer.append(10);
    let due = writer.disk.deadline().expect("a write is under way");
    writer.disk.set_stalled(true);
    assert_eq!((writer.disk.deadline(), writer.disk.poll(due + LONG_WAIT)), (None, None));
    writer.disk.set_stalled(false);
    assert_eq!(writer.disk.deadline(), Some(due));
    writer.wait(LONG_WAIT);
    writer.disk.speed_mut().slowdown = 1_000;
    writer.append(10);
    let slow = writer.disk.deadline().expect("a write is under way").since(writer.now);
    assert!(slow > Micros::from_millis(100), "{slow}");
}

/// Crashes after renaming a segment but before syncing the directory. The next process writes to the segment, and loses
/// power. Returns whether the acknowledged entries survive.
fn survives_unsynced_rename(seed: u64, settles: bool) -> bool {
    let mut writer = writer_with_entry(seed);
    while writer.log.awaited_segment().is_none() {
        writer.append(9_000);
    }
    // Wait until the segment is renamed but the directory is not yet synced.
    let named = |disk: &Disk| {
        disk.in_flight_operations.values().any(|it| matches!(it.1, Operation::SyncSegmentRename(_)))
    };
    while !named(&writer.disk) {
        writer.wait(Micros(50));
    }
    let (durable, mut disk) = (writer.durable_index, writer.disk);
    disk.crash_process();
    let mut unsettled = disk.all_core_files()[0].volume.clone();
    let start = disk.recover(&open_settings()).expect("nothing is damaged");
    if !settles {
        unsettled.remove_temporary();
        disk.all_core_files_mut()[0].volume = unsettled;
    }
    let mut writer = Writer::resume(disk, start, writer.now);
    assert!(writer.last_index >= durable, "{seed}");
    let spare = |writer: &Writer| writer.disk.all_core_files()[0].segments.list().len();
    assert!(spare(&writer) > 1, "{seed}: the new segment is there");
    // Append too little to need another segment, whose creation would sync the directory.
    for _ in 0..4 {
        writer.append(9_000);
        writer.wait(Micros::from_millis(1));
    }
    let durable = writer.durable_index;
    writer.disk.lose_power();
    let found = writer.disk.recover(&open_settings()).map(single_core_state);
    found.is_ok_and(|found| entry_indexes(&found).last().is_some_and(|&last| last >= durable))
}

#[test]
fn startup_must_sync_the_directory() {
    assert!((0..40).all(|seed| survives_unsynced_rename(seed, true)));
    let kept = (0..40).filter(|&seed| survives_unsynced_rename(seed, false)).count();
    assert!(kept < 40, "a start that syncs no directory would have to lose something");
}

#[test]
fn startup_must_sync_the_superblock() {
    let mut lost = 0;
    for seed in 0..20 {
        for settles in [true, false] {
            let mut disk = blank_disk(seed);
            disk.format(&open_settings());
            disk.crash_process();
            if settles {
                disk.recover(&open_settings()).expect("formatted");
            }
            let before = disk.dry_run_recovery().expect("formatted").0;
            disk.lose_power();
            let after = disk.recover(&open_settings()).expect("blank, or as before").superblock;
            assert!(!settles || after == before, "{seed}: another incarnation");
            lost += u32::from(after != before);
        }
    }
    assert!(lost > 0, "its name never was lost");
}

/// Starts the disk with `cores` cores, and returns the group's recovered entries.
fn recover_entries(disk: &mut Disk, cores: u16, crashes: bool) -> Result<Vec<Index>, OpenError> {
    let start =
        disk.recover(&OpenSettings { cores, crashes_in_reshard: crashes, ..open_settings() })?;
    assert_eq!((start.superblock.core_count, start.cores.len()), (cores, usize::from(cores)));
    let home = usize::from(ShardMap::core_of_group(GROUP, cores).0);
    let mut others = start.cores.iter().enumerate().filter(|&(core, _)| core != home);
    assert!(others.all(|(_, it)| it.log.groups.is_empty()));
    Ok(entry_indexes(&start.cores[home]))
}

#[test]
fn a_core_count_change_survives_a_crash_at_any_point() {
    let (mut old, mut new) = (0, 0);
    for seed in 0..60 {
        let mut writer = writer_with_durable_log(seed, 20);
        let all: Vec<Index> = (1..=writer.last_index.0).map(Index).collect();
        writer.disk.crash_process();
        let mut disk = writer.disk;
        for smp in [3, 2, 1] {
            let died = recover_entries(&mut disk, smp, true).expect_err("it was to die");
            assert!(matches!(died, OpenError::Crashed), "{died}");
            if seed % 2 == 0 {
                disk.lose_power();
            }
            let counts = disk.dry_run_recovery().expect("one of the layouts").0.core_count;
            *(if counts == smp { &mut new } else { &mut old }) += 1;
            assert_eq!(recover_entries(&mut disk, smp, false).expect("undamaged"), all, "{seed}");
            disk.crash_process();
        }
        disk.set_full(true);
        let refusal = recover_entries(&mut disk, 2, false).expect_err("there is no room");
        assert!(matches!(refusal, OpenError::NoSpace), "{refusal}");
        assert_eq!(recover_entries(&mut disk, 1, false).expect("as before"), all, "{seed}");
    }
    assert!(old > 20 && new > 20, "{old} with the layout before, {new} with the next");
}

#[test]
fn write_errors_and_unused_cores_have_no_pending_damage() {
    let mut writer = writer_with_durable_log(1, 1);
    assert!(
        writer.disk.queue_write_fault(CORE, WriteFault::Failed)
            && !writer.disk.has_pending_damage()
    );
    let mut disk = blank_disk(1);
    disk.recover(&open_settings()).expect("blank");
    assert!(!disk.queue_write_fault(CORE, WriteFault::Lost) && !disk.has_pending_damage());
}
