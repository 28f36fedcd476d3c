//! This package builds the counter of `docs/raft.md`, so its dependencies show what a reader has to build.

use std::collections::BTreeSet;
use std::process::Command;

const SERVER: &str = "sunstar-raft-server";

/// Parts of the names of crates for Lua, Redis, TLS and object stores.
const UNWANTED: [&str; 9] =
    ["lua", "redis", "resp", "rustls", "native-tls", "ssl", "object_store", "reqwest", "aws"];

#[test]
fn the_manual_advises_one_dependency_which_builds_no_lua_redis_tls_or_object_store() {
    let (_, rest) = include_str!("../../docs/raft.md").split_once("[dependencies]\n").unwrap();
    let advised = names(rest.split_once("```").unwrap().0);
    assert_eq!(advised, BTreeSet::from([SERVER.to_owned()]));
    assert_eq!(built_for(env!("CARGO_PKG_NAME"), &["--depth", "1"]), advised);

    let built = built_for(env!("CARGO_PKG_NAME"), &["--no-default-features"]);
    let own: Vec<_> = built.iter().filter_map(|name| name.strip_prefix("sunstar")).collect();
    assert_eq!(own, ["-base", "-merge", "-raft", "-raft-server", "-wal"]);
    assert_eq!(unwanted(&built), Vec::<&String>::new());
}

#[test]
fn the_sunstar_program_does_not_build_the_raft_server() {
    let built = built_for("sunstar", &[]);
    assert!(built.contains("sunstar-raft") && !built.contains(SERVER), "{built:?}");
    // The program does build the unwanted crates, which shows that the test above would detect them.
    for name in ["sunstar-lua", "sunstar-resp", "rustls", "object_store"] {
        assert!(unwanted(&built).contains(&&name.to_owned()), "{name}");
    }
}

/// The crates that `cargo build` compiles for a package, other than the package.
fn built_for(package: &str, arguments: &[&str]) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--prefix=none", "--edges=normal,build", "--package", package]);
    let output = cargo.args(arguments).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut built = names(&String::from_utf8_lossy(&output.stdout));
    built.remove(package);
    built
}

fn unwanted(built: &BTreeSet<String>) -> Vec<&String> {
    built.iter().filter(|name| UNWANTED.iter().any(|part| name.contains(part))).collect()
}

/// The first word of each line.
fn names(text: &str) -> BTreeSet<String> {
    text.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
}
