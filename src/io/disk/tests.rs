use std::fs;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::thread;

use sunstar_base::{CoreId, Index, Micros};
use sunstar_pool::{SpoolId, SpoolResult, SpoolTask};
use sunstar_wal::{LogConfig, LogOwner};

use super::creation::ZERO_CHUNK_BYTES;
use super::removal::CHUNK_BYTES;
use super::*;
use crate::data_dir::{RecoveryProgress, recover_core_files};
use crate::system::{CancelFlag, Clock, Completion, Features};

const SEGMENT_BYTES: u64 = (ZERO_CHUNK_BYTES + 3 * BLOCK) as u64;

/// Runs `test` with a disk in a directory of its own.
fn with_disk(test: impl FnOnce(&Path, Disk)) {
    let directory = sunstar_testbed::machine::directory_on_disk();
    test(directory.path(), open_disk(directory.path(), &[]));
}

fn open_disk(path: &Path, segments: &[SegmentId]) -> Disk {
    Disk::open(path, SEGMENT_BYTES, true, segments, &EventFdNotifier::new().unwrap()).unwrap()
}

pub(crate) fn file_names(directory: &Path) -> Vec<String> {
    let names = fs::read_dir(directory).expect("listed").map(|entry| entry.unwrap().file_name());
    let mut names: Vec<_> = names.map(|name| name.into_string().unwrap()).collect();
    names.sort();
    names
}

fn await_disk_result(disk: &mut Disk) -> Input<'static> {
    loop {
        match disk.poll() {
            Some(input) => return input,
            None => thread::yield_now(),
        }
    }
}

fn prepare_and_wait(disk: &mut Disk, wanted: SegmentId) {
    disk.prepare_segment(wanted);
    assert!(
        matches!(await_disk_result(disk), Input::SegmentReady { segment } if segment == wanted)
    );
}

/// Carries out the queued writes and reads on a small ring.
fn run_file_io(disk: &mut Disk, mut take: impl FnMut(Input<'_>)) {
    let mut ring = Ring::for_test(Features::ALL);
    let mut remaining = disk.queued_file_io.len();
    disk.submit(&mut ring);
    while remaining > 0 {
        for completion in ring.wait_for_completions(Micros::from_secs(1)) {
            let Completion::FileIoDone(transfer, result) = completion else {
                panic!("not asked for")
            };
            disk.complete_io(transfer, result, &mut take);
            remaining -= 1;
        }
    }
}

fn complete_writes(disk: &mut Disk) -> Vec<u64> {
    let mut writes = Vec::new();
    run_file_io(disk, |input| match input {
        Input::LogWritten { write_id } => writes.push(write_id.0),
        other => panic!("{other:?}"),
    });
    writes.sort_unstable();
    writes
}

/// With `O_SYNC` every write would commit the file system's journal too.
#[test]
fn segments_use_o_dsync_rather_than_o_sync() {
    with_disk(|_, mut disk| {
        let segment = SegmentId(1);
        prepare_and_wait(&mut disk, segment);
        let descriptor = disk.files.get(segment).expect("it is ready").as_raw_fd();
        let fd_info =
            fs::read_to_string(format!("/proc/self/fdinfo/{descriptor}")).expect("proc(5)");
        let flags = fd_info.lines().find_map(|line| line.strip_prefix("flags:")).expect("proc(5)");
        let flags = i32::from_str_radix(flags.trim(), 8).expect("octal");
        assert_eq!(flags & libc::O_SYNC, libc::O_DSYNC, "{flags:o}");
    });
}

#[test]
fn removing_a_segment_frees_its_disk_space() {
    with_disk(|path, mut disk| {
        for segment in [1, 2].map(SegmentId) {
            prepare_and_wait(&mut disk, segment);
        }
        disk.remove_segment(SegmentId(1));
        while fs::read_dir(path).expect("there").count() > 1 {
            thread::yield_now();
        }
        assert!(path.join(segment_name(SegmentId(2))).exists());
        // No descriptor may refer to the removed file, or its blocks would stay allocated.
        let names = fs::read_dir("/proc/self/fd").expect("proc(5)");
        let open = names.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
        let open_files: Vec<_> = open.filter(|file| file.starts_with(path)).collect();
        let expected = segment_name(SegmentId(2));
        assert!(open_files.iter().all(|file| file.ends_with(&expected)), "{open_files:?}");
    });
}

/// Recovery must not mistake a partly truncated file for the original.
#[test]
fn file_is_renamed_before_it_is_truncated() {
    with_disk(|path, _| {
        let (name, length) = ("4-10.snap", 3 * CHUNK_BYTES + 5);
        File::create(path.join(name)).and_then(|file| file.set_len(length)).expect("room");
        let file = File::open(path.join(name)).unwrap();
        thread::scope(|scope| {
            let removal =
                scope.spawn(|| remove_gradually(path, name, &CancelFlag::default()).unwrap());
            while !removal.is_finished() {
                assert!(file.metadata().unwrap().len() == length || !path.join(name).exists());
            }
        });
        assert_eq!(file.metadata().unwrap().len(), CHUNK_BYTES, "it was shortened by whole steps");
        assert_eq!(fs::read_dir(path).unwrap().count(), 0);
    });
}

#[test]
fn prepared_segment_has_full_length_and_stores_writes() {
    with_disk(|path, mut disk| {
        let segment = SegmentId(3);
        prepare_and_wait(&mut disk, segment);
        let file = path.join(segment_name(segment));
        let zeroes = vec![0; usize::try_from(SEGMENT_BYTES).expect("small")];
        assert!(fs::read(&file).expect("there") == zeroes, "zeros throughout");

        let bytes: Vec<u8> = (0..2 * BLOCK).map(|_| fastrand::u8(..)).collect();
        let offset = SEGMENT_BYTES - bytes.len() as u64;
        disk.queue_write(LogWrite { write_id: WriteId(9), segment, offset, bytes: bytes.clone() });
        assert_eq!(complete_writes(&mut disk), [9]);
        let found = fs::read(&file).expect("there");
        assert!(found[zeroes.len() - bytes.len()..] == bytes, "the bytes are in the file");
        assert_eq!(found.len(), zeroes.len(), "and it has not grown");

        let mut reopened = open_disk(path, &[segment]);
        reopened.queue_read(LogRead { read_id: 10, segment, offset, length: bytes.len() });
        run_file_io(&mut reopened, |input| {
            assert!(matches!(input, Input::LogReadDone { id: 10, bytes: read } if read == bytes));
        });
    });
}

#[test]
fn first_segment_exists_before_the_disk_is_opened() {
    with_disk(|path, _| {
        let segment = SegmentId(0);
        create_first_segment(path, segment, SEGMENT_BYTES, true).expect("room");
        let metadata = fs::metadata(path.join(segment_name(segment))).expect("there");
        assert_eq!(metadata.len(), SEGMENT_BYTES);
        assert!(metadata.blocks() * 512 >= SEGMENT_BYTES, "all of it is allocated");
        let mut disk = open_disk(path, &[segment]);
        let write = LogWrite { write_id: WriteId(1), segment, offset: 0, bytes: vec![1; BLOCK] };
        disk.queue_write(write);
        assert_eq!(complete_writes(&mut disk), [1]);
    });
}

/// Issues one write per block, which is more than the ring has entries.
#[test]
fn each_of_many_writes_in_flight_completes_once() {
    with_disk(|path, mut disk| {
        let segment = SegmentId(1);
        prepare_and_wait(&mut disk, segment);
        let blocks = usize::try_from(SEGMENT_BYTES).expect("small") / BLOCK;
        let block = |write_id: usize| vec![u8::try_from(write_id % 251 + 1).expect("small"); BLOCK];
        for at in 0..blocks {
            let (write_id, offset) = (WriteId(at as u64), (at * BLOCK) as u64);
            disk.queue_write(LogWrite { write_id, segment, offset, bytes: block(at) });
        }
        assert!(complete_writes(&mut disk).into_iter().eq(0..blocks as u64), "each once");
        let found = fs::read(path.join(segment_name(segment))).expect("there");
        assert!(found == (0..blocks).flat_map(block).collect::<Vec<_>>(), "each in its place");
    });
}

#[test]
fn snapshot_appears_atomically_and_replaces_older_ones() {
    with_disk(|path, mut disk| {
        let chunk = |snapshot, index, offset, bytes: &[u8], last| SnapshotWrite {
            snapshot,
            group: GroupId(4),
            index: Index(index),
            offset,
            bytes: bytes.to_vec(),
            last,
        };
        let names = || file_names(path);
        fs::write(path.join("4-27.snap"), b"damaged, and not gone by").expect("written");
        for (snapshot, index) in [(1, 10), (2, 25)] {
            disk.write_snapshot(chunk(snapshot, index, 0, b"begin", false));
            assert!(matches!(await_disk_result(&mut disk), Input::SnapshotChunkWritten { .. }));
            assert!(!names().contains(&format!("4-{index}.snap")), "not before it is whole");
            disk.write_snapshot(chunk(snapshot, index, 5, b"end", true));
            assert!(matches!(await_disk_result(&mut disk), Input::SnapshotChunkWritten { .. }));
        }
        assert_eq!(names(), ["4-25.snap"]);
        fs::write(path.join("4-30.snap.tmp"), b"unfinished").expect("written");
        let progress = RecoveryProgress::default();
        let log =
            LogConfig { owner: LogOwner::default(), segment_bytes: SEGMENT_BYTES, salt_seed: 0 };
        let mut found = recover_core_files(path, log, &progress).expect("readable");
        assert_eq!(found.snapshot_files, [(GroupId(4), Index(25), path.join("4-25.snap"))]);
        assert_eq!(names(), ["4-25.snap"], "what a crash left is removed");
        // The bytes written above are not a valid snapshot, so recovery treats it as damaged and keeps a copy.
        let recovered = found.restore_snapshots(CoreId(0), &progress).expect("readable");
        assert_eq!(recovered.snapshots_lost, [GroupId(4)]);
        assert_eq!(fs::read(path.join("4-25.snap")).expect("there"), b"beginend");
        assert_eq!(names(), ["4-25.snap", "4-25.snap.damaged"]);
        // Recovery also succeeds if the disk is too full to copy the damaged snapshot, which `/dev/full` simulates.
        fs::remove_file(path.join("4-25.snap.damaged")).expect("there");
        std::os::unix::fs::symlink("/dev/full", path.join("4-25.snap.damaged"))
            .expect("a new name");
        let mut found = recover_core_files(path, log, &progress).expect("readable");
        let recovered = found.restore_snapshots(CoreId(0), &progress).expect("no room matters");
        assert_eq!(recovered.snapshots_lost, [GroupId(4)]);
        assert_eq!(names(), ["4-25.snap"]);
    });
}

#[test]
fn file_names_round_trip() {
    assert_eq!(parse_segment_name(&segment_name(SegmentId(12))), Some(SegmentId(12)));
    for other in ["segment-.log", "segment-1.log.tmp", "1-2.snap", "segment-x.log"] {
        assert_eq!(parse_segment_name(other), None, "{other}");
    }
    let name = snapshot_name(GroupId(7), Index(99));
    assert_eq!(parse_snapshot_name(&name), Some((GroupId(7), Index(99))));
    assert_eq!(parse_snapshot_name("7-99.snap.tmp"), None);
}

#[test]
fn segment_with_skipped_zeroing_is_full_length_and_blank() {
    with_disk(|path, mut disk| {
        let segment = SegmentId(1);
        disk.prepare_segment(segment);
        disk.skip_zeroing(segment);
        assert!(matches!(await_disk_result(&mut disk), Input::SegmentReady { .. }));
        let file = path.join(segment_name(segment));
        let blocks = fs::metadata(&file).expect("there");
        assert_eq!(blocks.len(), SEGMENT_BYTES);
        assert!(blocks.blocks() * 512 >= SEGMENT_BYTES, "all of it is allocated");
        assert!(fs::read(&file).expect("there").iter().all(|&byte| byte == 0));
        let offset = SEGMENT_BYTES - BLOCK as u64;
        disk.queue_write(LogWrite { write_id: WriteId(2), segment, offset, bytes: vec![7; BLOCK] });
        assert_eq!(complete_writes(&mut disk), [2]);
        assert!(fs::read(&file).expect("there").ends_with(&[7; BLOCK]));
    });
}

#[test]
fn a_spool_returns_its_chunks_in_order_and_reports_a_lost_file() {
    with_disk(|path, mut disk| {
        let run = |disk: &mut Disk, task| {
            disk.spools.submit(task);
            loop {
                match disk.spools.poll() {
                    Some((_, result)) => return result,
                    None => thread::yield_now(),
                }
            }
        };
        let [first, second] = [1, 2].map(|number| SpoolId::Snapshot { group: GroupId(4), number });
        let chunks = [vec![1; 5], vec![2; BLOCK], Vec::new(), vec![3; 3 * BLOCK + 1]];
        for chunk in chunks.clone() {
            assert_eq!(run(&mut disk, SpoolTask::Push(first, chunk)), SpoolResult::Pushed);
        }
        run(&mut disk, SpoolTask::PushFront(first, vec![9]));
        for chunk in [vec![9]].into_iter().chain(chunks) {
            assert_eq!(run(&mut disk, SpoolTask::Pop(first)), SpoolResult::Popped(chunk));
        }
        disk.spools.submit(SpoolTask::Remove(first));
        run(&mut disk, SpoolTask::Push(second, vec![4]));
        let clock = Clock::start();
        let deadline = clock.now() + Micros::from_secs(30);
        while file_names(path) != ["4-2.spool.tmp"] {
            assert!(clock.now() < deadline, "the first spool is not removed");
            CancelFlag::default().sleep(Micros::from_millis(1));
        }
        fs::remove_file(path.join("4-2.spool.tmp")).expect("it is there");
        assert_eq!(run(&mut disk, SpoolTask::Pop(second)), SpoolResult::Failed);
    });
}
