//! Tests directory ownership, and interrupted first starts.

use expect_test::expect;
use sunstar_base::checksum::crc32c;

use super::*;

async fn assert_unusable(path: &Path, node: NodeId, cause: &str) {
    let options = Options { lock_timeout: Duration::ZERO, ..SMALL_SEGMENTS };
    match DiskStorage::open_with(path, node, options).await {
        Err(StorageError::Unusable { detail, .. }) if detail.contains(cause) => {}
        other => panic!("expected {cause:?}: {other:?}"),
    }
}

async fn new_storage_files() -> Files {
    let directory = temp_dir();
    close_storage(open_storage(directory.path()).await).await;
    read_files(directory.path())
}

#[test]
fn a_directory_is_created_and_serves_one_host_of_one_node() {
    let parent = temp_dir();
    let path = parent.path().join("a/b");
    run(async {
        let storage = open_storage(&path).await;
        assert_unusable(&path, NODE, "another host is using it").await;
        close_storage(storage).await;
        assert_unusable(&path, NodeId(4), "belongs to node 3, and this host is node 4").await;
        assert_unusable(&path.join("raft-host"), NODE, "not a directory").await;
        close_storage(open_storage(&path).await).await;
    });
}

#[test]
fn a_storage_that_is_dropped_with_its_executor_frees_the_directory() {
    let directory = temp_dir();
    for index in 1..4 {
        run(async {
            let storage = open_storage(directory.path()).await;
            let start = (index == 1).then_some(LOG_RESET_RECORD);
            write(&storage, GROUP, start.into_iter().chain([entry(1, index, 9)])).await;
            assert_eq!(read_log(&storage, GROUP).await.unwrap().entries.len() as u64, index);
        });
    }
}

#[test]
fn a_directory_with_other_files_is_refused_and_left_alone() {
    for (name, cause) in [("superblock", "Sunstar server"), ("notes.tmp", "\"notes.tmp\"")] {
        let foreign = Files::from([(name.to_owned(), vec![1])]);
        let directory = temp_dir_with_files(&foreign);
        run(assert_unusable(directory.path(), NODE, cause));
        assert_eq!(read_files(directory.path()), foreign);
    }
    let directory = temp_dir();
    fs::create_dir(directory.path().join("lost+found")).unwrap();
    run(async { close_storage(open_storage(directory.path()).await).await });
}

/// Edits the text of the marker file, and recomputes its checksum.
fn edit_marker_file_text(marker: &[u8], from: &str, to: &str) -> Vec<u8> {
    let text = str::from_utf8(marker).expect("text");
    let text = text.split_once("checksum").expect("a checksum").0.replace(from, to);
    format!("{text}checksum {:08x}\n", crc32c(text.as_bytes())).into_bytes()
}

#[test]
fn the_marker_format_is_stable_and_later_versions_are_rejected() {
    run(async {
        let mut files = new_storage_files().await;
        let marker = files.get_mut("raft-host").unwrap();
        let lines =
            str::from_utf8(marker).unwrap().lines().map(|line| match line.split_once(' ') {
                Some((name @ ("incarnation" | "seed" | "checksum"), _)) => name,
                _ => line,
            });
        expect![[r#"
            sunstar-raft-host 1
            node 3
            incarnation
            seed
            segment-bytes 65536
            segments 0
            closed-at-batch 0
            closed-in-segment 0
            checksum"#]]
        .assert_eq(&lines.collect::<Vec<_>>().join("\n"));
        *marker = edit_marker_file_text(marker, "sunstar-raft-host 1", "sunstar-raft-host 2");
        assert_unusable(temp_dir_with_files(&files).path(), NODE, "format version 2").await;
    });
}

#[test]
fn a_first_start_can_be_interrupted_at_each_step() {
    run(async {
        let new = new_storage_files().await;
        let (listing, segment) = (&new["raft-host"][..], &new["segment-0.log"][..]);
        let first = &edit_marker_file_text(listing, "segments 0", "segments ")[..];
        let steps: [&[(&str, &[u8])]; 6] = [
            &[("raft-host.tmp", &first[..9])],
            &[("raft-host", first)],
            &[("raft-host", first), ("segment-0.log.tmp", &segment[..100])],
            &[("raft-host", first), ("segment-0.log", segment)],
            &[("raft-host", first), ("segment-0.log", segment), ("raft-host.tmp", listing)],
            &[("raft-host", listing), ("segment-0.log", segment), ("snapshot-7-3.snap.tmp", b"")],
        ];
        for files in steps {
            let files = files.iter().map(|&(name, bytes)| (name.to_owned(), bytes.to_vec()));
            let directory = temp_dir_with_files(&files.collect());
            close_storage(open_storage(directory.path()).await).await;
            let files = read_files(directory.path());
            assert!(files.keys().eq(["log-end", "raft-host", "segment-0.log"]));
            let storage = open_storage(directory.path()).await;
            write(&storage, GROUP, [LOG_RESET_RECORD]).await;
            close_storage(storage).await;
            fs::remove_file(directory.path().join("segment-0.log")).unwrap();
            assert_damaged_error(try_open(directory.path()).await, "segment-0.log");
        }
    });
}
