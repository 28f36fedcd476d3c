//! Tests `sunstar inspect` on the files of a real node, both intact and damaged.

use std::fs;
use std::path::Path;

use serde_json::Value;
use sunstar_test_appends::append_during;

use crate::support::{ONE, sunstar, testbed};

/// Exit code and JSON of `sunstar inspect`.
fn inspect(what: &str, path: &Path) -> (Option<i32>, Value) {
    let output = sunstar(["inspect", what, "--output", "json", path.to_str().expect("UTF-8")]);
    (output.status.code(), serde_json::from_slice(&output.stdout).unwrap_or(Value::Null))
}

#[test]
fn what_a_node_leaves_is_sound_until_it_is_damaged() {
    let mut cluster = testbed().start(ONE);
    append_during(&cluster.targets(), 4, |progress| progress.await_more("for a while", 50));
    let status = cluster.node(0).status().expect("it runs");
    let applied = status.groups().iter().map(|group| group.applied_index).max();
    assert!(cluster.node(0).terminate().success());
    let directory = cluster.node(0).config().data_dir.clone();

    for what in ["superblock", "log", "snapshot", "sessions"] {
        let (code, report) = inspect(what, &directory);
        assert_eq!((code, &report["sound"]), (Some(0), &true.into()), "{what}: {report}");
    }
    let (_, log) = inspect("log", &directory);
    let groups = log["parts"][0]["groups"].as_array().expect("a table").clone();
    let last = groups.iter().filter_map(|group| group["last"].as_u64()).max();
    assert!(applied.is_some() && last >= applied, "{last:?} < {applied:?}");

    // The damage hits the payload of an early batch, which later batches record as durable.
    let path = directory.join("core-0/segment-0.log");
    let mut bytes = fs::read(&path).expect("its first segment");
    let batches = log["parts"][1]["batches"].as_array().expect("a table").clone();
    let early = batches.iter().find(|batch| batch["records"].as_u64() > Some(0));
    let early = early.expect("a batch with records")["offset"].as_u64().expect("a number");
    bytes[usize::try_from(early).expect("small") + 64 + 4] ^= 1;
    fs::write(&path, bytes).expect("writes");
    let (code, report) = inspect("log", &directory);
    assert_eq!((code, &report["sound"]), (Some(1), &false.into()), "{report}");
    assert_eq!(inspect("log", &directory.join("nowhere")).0, Some(2));
}
