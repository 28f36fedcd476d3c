//! The source holds to the architecture: arrows between modules point one way, the runtime and the
//! operating system stay where they belong, files stay readable. Needs nothing but the source.

mod arrows;
mod concerns;
mod documents;
mod folders;
mod limits;
mod source;
mod tidy;
mod versions;

use source::{SourceFile, repository, rust_files};

#[test]
fn arrows_point_one_way() {
    let files = rust_files(&["src"]);
    assert!(files.len() > 20, "found the source: {} files", files.len());
    refuse(files.iter().filter(|file| !file.is_generated()).flat_map(arrows::violations));
}

#[test]
fn folders_keep_their_order_and_files_form_no_circle() {
    let check =
        |&(directory, order)| folders::violations(directory, order, &rust_files(&[directory]));
    refuse(folders::ORDERS.iter().flat_map(check));
}

#[test]
fn each_concern_of_a_replica_keeps_its_fields() {
    refuse(rust_files(&["src/reactor"]).iter().flat_map(concerns::violations));
}

#[test]
fn a_reach_into_another_concern_is_caught() {
    let count = |path, text| concerns::violations(&file(path, text)).len();
    let reach = "fn f() { host.replicas[i].leadership.transfer_attempts = 0; }";
    assert_eq!(count("src/reactor/memory/turn.rs", reach), 1);
    assert_eq!(count("src/reactor/leadership/turn.rs", reach), 0);
    assert_eq!(count("src/reactor/memory/turn.rs", "fn f() { replica.leadership.ask(); }"), 0);
}

#[test]
fn files_are_tidy() {
    let files = rust_files(&["src", "tests", "bench", "tools"]);
    refuse(files.iter().flat_map(tidy::violations));
}

#[test]
fn code_asks_for_rules_by_name() {
    refuse(rust_files(&["src"]).iter().flat_map(versions::violations));
}

#[test]
fn a_look_at_a_version_number_is_caught() {
    let count = |text| versions::violations(&file("src/kv/lib.rs", text)).len();
    for wrong in [
        "if version >= ClusterVersion::FOURTH {}",
        "let old = sunstar_base::ClusterVersion::THIRD > version;",
        "let old = version == sunstar_base::ClusterVersion::FIRST;",
        "match version { ClusterVersion::FIRST => 1, _ => 2 }",
        "let new = version > ClusterVersion(4);",
        "let new = version.0 >= 5;",
    ] {
        assert_eq!(count(wrong), 1, "{wrong}");
    }
    for right in [
        "let new = rules.locks_keys() && version.rules().has_holds();",
        "let version = match format { 4 => ClusterVersion::FIRST, _ => stored };",
        "let known = version <= ClusterVersion::NEWEST && version > machine.version();",
    ] {
        assert_eq!(count(right), 0, "{right}");
    }
}

#[test]
fn code_that_serves_is_caught_asking_for_old_rules() {
    for text in ["version.replay_rules().has_holds()", "replica.machine.rules().has_holds()"] {
        assert_eq!(versions::violations(&file("src/resp/lib.rs", text)).len(), 1, "{text}");
        assert_eq!(versions::violations(&file("src/kv/lib.rs", text)).len(), 0, "{text}");
    }
}

#[test]
fn documents_name_what_is_there() {
    refuse(documents::violations(repository()).into_iter());
}

#[test]
fn what_acts_by_itself_has_the_tests_that_are_listed() {
    let path = repository().join("docs/contributing/safeguards.md");
    let page = std::fs::read_to_string(path).unwrap();
    let last_cells = page.lines().filter_map(|row| row.strip_suffix(" |")?.rsplit('|').next());
    let tests: Vec<_> = last_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert!(tests.len() > 20, "found the tables: {tests:?}");
    let files = rust_files(&["src", "tests"]);
    let exists = |name: &&str| files.iter().any(|file| file.text.contains(&format!("fn {name}()")));
    refuse(tests.into_iter().filter(|name| !exists(name)).map(|name| format!("no test `{name}`")));
}

#[test]
fn a_planted_violation_is_caught_wherever_it_hides() {
    let planted = [
        ("src/server/ctl.rs", "use crate::raft::Raft;"),
        ("src/server/ctl.rs", "use sunstar_raft::Raft;"),
        ("src/server/ctl.rs", "use crate::{base::Term, resp::Gateway};"),
        ("src/server/ctl.rs", "fn f() { crate::reactor::turn() }"),
        ("src/server/mod.rs", "use super::raft;"),
        ("src/server/mod.rs", "fn f() { print!() }"),
        ("src/io/lib.rs", "fn f() { std::eprintln!() }"),
        ("src/server/ctl.rs", "use super::super::sim::World;"),
        ("src/server/ctl.rs", "mod inner { use super::super::super::{base::Term, raft::Raft}; }"),
        ("src/server/ctl.rs", "mod tests { use crate::raft::Raft; }"),
        ("src/server/mod.rs", "use crate::*;"),
        ("src/server/ctl/lib.rs", "use sunstar_reactor::Reactor;"),
        ("src/server/ctl/lib.rs", "use sunstar_simulation::World;"),
        ("src/io/disk.rs", "async fn f() {}"),
        ("src/io/disk.rs", "use glommio::io::DmaFile;"),
        ("src/io/ring/turn.rs", "async fn f() {}"),
        ("src/io/system/executor.rs", "use glommio::timer::sleep;"),
        ("src/kv/lib.rs", "pub async fn get() {}"),
        ("src/kv/lib.rs", "fn f() { unsafe { g() } }"),
        ("src/kv/lib.rs", "use std::{fs::File, io};"),
        ("src/kv/lib.rs", "fn f() -> std::time::Instant { todo!() }"),
        ("src/kv/lib.rs", "use std::time::{Duration, Instant};"),
        ("src/reactor/lib.rs", "use glommio::Task;"),
        ("src/server/mod.rs", "use glommio::Task;"),
        ("src/reactor/lib.rs", "fn f() -> u64 { fastrand::u64(..) }"),
        ("src/reactor/lib.rs", "fn f() { fastrand::Rng::new(); }"),
        ("src/novelty/mod.rs", "fn f() {}"),
    ];
    for (path, text) in planted {
        let found = arrows::violations(&file(path, text));
        assert_eq!(found.len(), 1, "{path}: {text}: {found:?}");
        assert!(found[0].starts_with(path), "{found:?}");
    }
}

#[test]
fn what_is_allowed_passes() {
    let harmless = [
        ("src/raft/log.rs", "use crate::base::{Term, limits}; use super::entry::Entry;"),
        ("src/raft/log.rs", "mod tests { use super::*; use std::fs; }"),
        ("src/raft/log.rs", "// use crate::wal;\n/* crate::io /* unsafe */ */"),
        (
            "src/raft/log.rs",
            r##"const A: &str = "crate::io \" async"; const B: &str = r#"unsafe"#;"##,
        ),
        ("src/raft/log.rs", "fn f<'a>(x: &'a u8) -> char { '\\'' } const C: char = '\"';"),
        ("src/kv/lib.rs", "use std::time::Duration; use std::net::SocketAddr;"),
        ("src/kv/lib.rs", "fn f(rng: &mut fastrand::Rng) { fastrand::Rng::with_seed(1); }"),
        ("src/reactor/lib.rs", "use crate::raft::Raft; fn f(x: X) { x.io::<u8>(); self::g(); }"),
        (
            "src/client/drivers/blocking/sockets.rs",
            "use std::net::TcpStream; use std::time::Instant;",
        ),
        ("src/client/drivers/asynchronous/client.rs", "async fn f() {}"),
        ("src/admin/server.rs", "use glommio::Task; async fn f() { unsafe {} }"),
        ("src/server/backup/lib.rs", "use crate::store::Store; use sunstar_admin::Source;"),
        ("src/lib.rs", "pub mod io; pub mod base;"),
    ];
    for (path, text) in harmless {
        assert_eq!(arrows::violations(&file(path, text)), Vec::<String>::new(), "{path}: {text}");
    }
}

#[test]
fn a_planted_untidiness_is_caught() {
    let long_file = "\n".repeat(801);
    for (path, text) in [
        ("src/raft/log.rs", long_file.as_str()),
        ("src/raft/utils.rs", ""),
        ("src/common/log.rs", ""),
        ("src/raft/log.rs", "fn f() {} "),
        ("src/raft/log.rs", "fn f() { todo!() }"),
    ] {
        assert_eq!(tidy::violations(&file(path, text)).len(), 1, "{path}");
    }
    assert_eq!(tidy::violations(&file("src/wire/generated/x.rs", &long_file)), [] as [String; 0]);
}

#[test]
fn a_document_that_names_what_is_gone_is_caught() {
    let root = repository();
    let text = "`base/time.rs`, `base/gone.rs` and [this](Cargo.toml) and [that](gone.md)\n";
    let found = documents::missing(root, "X.md", text);
    assert_eq!(found, ["X.md:1: `base/gone.rs` is not there", "X.md:1: `gone.md` is not there"]);
}

#[test]
fn a_link_must_work_from_its_own_page_and_name_a_heading() {
    let root = repository();
    let text = "## Using `ctl`, again\n[a](#using-ctl-again) [b](../README.md#sunstar)\n";
    assert_eq!(documents::missing(root, "docs/x.md", text), Vec::<String>::new());
    for broken in ["[a](#gone)", "[a](../README.md#gone)", "[a](Cargo.toml)"] {
        assert_eq!(documents::missing(root, "docs/x.md", broken).len(), 1, "{broken}");
    }
}

fn file(path: &str, text: &str) -> SourceFile {
    SourceFile { path: path.to_owned(), text: text.to_owned() }
}

fn refuse(violations: impl Iterator<Item = String>) {
    let found: Vec<String> = violations.collect();
    assert!(found.is_empty(), "{} found:\n{}", found.len(), found.join("\n"));
}
