//! Tests that damage to the log or the marker file is reported with the file's name, and that no file is modified.

use super::*;

/// Returns the files of a closed storage whose log needs segments 0, 1 and 2.
async fn intact_files() -> Files {
    let directory = temp_dir();
    let storage = open_storage(directory.path()).await;
    write(&storage, GROUP, [LOG_RESET_RECORD]).await;
    for index in 1..=15 {
        write(&storage, GROUP, [entry(1, index, 7_000)]).await;
    }
    close_storage(storage).await;
    let mut files = read_files(directory.path());
    assert!(batch_offsets(&files["segment-2.log"]).len() > 1);
    // A failed open must not even remove this temporary file.
    files.insert("snapshot-1-0.snap.tmp".to_owned(), vec![1]);
    files
}

async fn assert_damage_refused(intact: &Files, file: &str, damage: impl FnOnce(&mut Files)) {
    let mut damaged = intact.clone();
    damage(&mut damaged);
    let directory = temp_dir_with_files(&damaged);
    assert_damaged_error(try_open(directory.path()).await, file);
    assert!(read_files(directory.path()) == damaged, "damage to {file} has changed the directory");
}

async fn assert_change_refused(intact: &Files, file: &str, change: impl FnOnce(&mut Vec<u8>)) {
    assert_damage_refused(intact, file, |files| change(files.get_mut(file).expect("a file"))).await;
}

const SEGMENT_FILES: [&str; 3] = ["segment-0.log", "segment-1.log", "segment-2.log"];

#[test]
fn detects_a_flipped_byte_in_any_header_or_batch() {
    run(async {
        let intact = intact_files().await;
        for file in SEGMENT_FILES {
            let bytes = &intact[file];
            let in_batches =
                batch_offsets(bytes).into_iter().flat_map(|at| [at, at + 20, at + 5_000]);
            for at in [0, 8, 30].into_iter().chain(in_batches) {
                // Skip zeros past the batch header, because they are the padding of a short batch.
                if at % 4096 < 64 || bytes.get(at).is_some_and(|&byte| byte != 0) {
                    assert_change_refused(&intact, file, |bytes| bytes[at] ^= 4).await;
                }
            }
        }
    });
}

#[test]
fn detects_a_missing_truncated_or_blank_segment() {
    run(async {
        let intact = intact_files().await;
        for file in SEGMENT_FILES {
            assert_damage_refused(&intact, file, |files| _ = files.remove(file)).await;
            for length in [0, 100, 60 << 10, 68 << 10] {
                assert_change_refused(&intact, file, |bytes| bytes.resize(length, 0)).await;
            }
            assert_change_refused(&intact, file, |bytes| bytes[..512].fill(0)).await;
        }
        assert_change_refused(&intact, "segment-2.log", |bytes| bytes.fill(0)).await;
        let lose_all = |files: &mut Files| files.retain(|name, _| !name.starts_with("segment"));
        assert_damage_refused(&intact, "segment-0.log", lose_all).await;
    });
}

#[test]
fn detects_a_missing_newest_segment_after_a_crash() {
    with_new_storage(async |storage, path| {
        write(&storage, GROUP, [LOG_RESET_RECORD]).await;
        write(&storage, GROUP, (1..=5).map(|index| entry(1, index, 15_000))).await;
        drop(storage);
        fs::remove_file(path.join("segment-1.log")).unwrap();
        assert_damaged_error(try_open(path).await, "segment-1.log");
    });
}

#[test]
fn rejects_a_segment_of_another_directory() {
    run(async {
        let (intact, mut other) = (intact_files().await, intact_files().await);
        let foreign = other.remove("segment-1.log").unwrap();
        assert_change_refused(&intact, "segment-1.log", |bytes| *bytes = foreign).await;
    });
}

#[test]
fn detects_a_missing_truncated_or_changed_marker() {
    run(async {
        let (intact, file) = (intact_files().await, "raft-host");
        assert_damage_refused(&intact, file, |files| _ = files.remove(file)).await;
        for at in (0..intact[file].len()).step_by(3) {
            assert_change_refused(&intact, file, |bytes| bytes[at] ^= 1).await;
            assert_change_refused(&intact, file, |bytes| bytes.truncate(at)).await;
        }
    });
}

#[test]
fn a_missing_or_damaged_end_mark_is_rewritten() {
    run(async {
        let mut intact = intact_files().await;
        let mark = intact.remove("log-end").unwrap();
        for damaged in [None, Some(&mark[..20]), Some(&[7; 8192][..])] {
            intact.extend(damaged.map(|bytes| ("log-end".to_owned(), bytes.to_vec())));
            let directory = temp_dir_with_files(&intact);
            close_storage(open_storage(directory.path()).await).await;
            let rewritten = &read_files(directory.path())["log-end"];
            assert_eq!(rewritten.len(), mark.len());
            assert!(rewritten.chunks(4096).all(|slot| mark.chunks(4096).any(|it| it == slot)));
        }
    });
}
