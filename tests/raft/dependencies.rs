//! This package builds the examples of `docs/raft-core.md`, so its dependencies show what a reader has to build.

use std::collections::BTreeSet;
use std::process::Command;

#[test]
fn the_manual_advises_dependencies_that_build_only_raft() {
    let (_, rest) = include_str!("../../docs/raft-core.md").split_once("[dependencies]\n").unwrap();
    let advised = own_crates(rest.split_once("```").unwrap().0);
    assert_eq!(advised, BTreeSet::from(["sunstar-base", "sunstar-raft"]));

    let package = env!("CARGO_PKG_NAME");
    let arguments = ["tree", "--frozen", "--prefix", "none", "--package", package];
    let output = Command::new(env!("CARGO")).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(own_crates(str::from_utf8(&output.stdout).unwrap()), advised);
}

/// Sunstar's crates among those that begin the lines of `text`.
fn own_crates(text: &str) -> BTreeSet<&str> {
    let names = text.lines().filter_map(|line| line.split(' ').next());
    names.filter(|name| name.starts_with("sunstar")).collect()
}
