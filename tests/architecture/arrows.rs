//! Which module may name which, and what only some may name. The compiler keeps the arrows between crates, which
//! are in their `Cargo.toml`; the table here is for the modules of the crate `sunstar` itself, and holds for the crates
//! in their folders too.

use crate::source::{Named, SourceFile, folder_of_crate, named_paths, repository};

/// A module and the modules it may import. Whatever is absent is forbidden.
const ARROWS: &[(&str, &[&str])] = &[(
    "server",
    &[
        "tls",
        "acl",
        "admin",
        "cli",
        "backup",
        "metrics",
        "rdb",
        "lua",
        "base",
        "wal",
        "wire",
        "kv",
        "placement",
        "io",
        "client",
        "commands",
        "history",
        "load",
    ],
)];

fn is_crate(module: &str) -> bool {
    repository().join("src").join(module).join("Cargo.toml").exists()
}

/// Something that only some modules may name, outside of tests.
struct Restriction {
    /// What a path must begin with to be meant.
    prefixes: &'static [&'static str],
    /// Paths that begin so and are harmless all the same.
    harmless: &'static [&'static str],
    /// Modules (or single files, by path below `src/`) that may.
    allowed: &'static [&'static str],
    /// Why.
    reason: &'static str,
}

const RESTRICTIONS: &[Restriction] = &[
    Restriction {
        prefixes: &["glommio"],
        harmless: &[],
        // The crate's root re-exports it, for users who bring their own executor.
        allowed: &["admin", "io/system", "raft_server/io", "raft_server/lib.rs"],
        reason: "the runtime stays behind narrow interfaces, so that another can take its place",
    },
    Restriction {
        prefixes: &["glommio::timer"],
        harmless: &[],
        allowed: &["admin/server.rs", "raft_server/io"],
        reason: "with timers, glommio may park although it has work, or stall after a long uptime",
    },
    Restriction {
        prefixes: &[
            "tokio::io",
            "tokio::net",
            "tokio::spawn",
            "tokio::sync",
            "tokio::task",
            "tokio::time",
        ],
        harmless: &[],
        allowed: &["client/drivers/tokio", "server/backup/store_retry.rs", "server/remote/http.rs"],
        reason: "tokio is optional: only one driver of the client, the object stores and admin requests run on it",
    },
    Restriction {
        prefixes: &["async", "await"],
        harmless: &[],
        allowed: &[
            "admin",
            "client/drivers/asynchronous",
            "client/drivers/operations.rs",
            "client/drivers/transactions.rs",
            "client/drivers/tokio",
            // The wait between two turns of a core.
            "io/ring/core.rs",
            "io/ring/waiting.rs",
            "io/system",
            // All of that crate but `protocol`. Its simulation runs the driver too.
            "raft_server/parts",
            "raft_server/driver",
            "raft_server/io",
            "raft_server/sessions",
            "raft_server/testing",
            "server/remote/http.rs",
        ],
        reason: "protocol logic is driven, it never waits: what is simulated is what ships",
    },
    Restriction {
        prefixes: &["unsafe"],
        harmless: &[],
        allowed: &["io", "admin/server.rs", "raft_server/io/tcp/socket.rs", "lua/binding"],
        reason: "only the interfaces of the kernel and of Lua need it",
    },
    Restriction {
        prefixes: &["std::net", "std::os", "std::fs", "rustix", "polling"],
        harmless: &["std::net::SocketAddr", "std::net::IpAddr", "std::net::Ipv4Addr"],
        allowed: &[
            "io",
            "admin",
            "server",
            "cli",
            "tls/pem.rs",
            "raft_server/io",
            // The drivers under the pure client core, and the engine that runs many of them.
            "client/drivers/blocking",
            "load",
        ],
        reason: "a deterministic module sees no socket, file or system call",
    },
    Restriction {
        prefixes: &["std::time::Instant", "std::time::SystemTime", "std::thread"],
        harmless: &[],
        allowed: &[
            "io",
            "admin",
            "server",
            "client/drivers/clock.rs",
            "client/drivers/blocking",
            "load",
            "raft_server/io",
        ],
        reason: "a deterministic module is told the time and starts no thread",
    },
    Restriction {
        prefixes: &["std::sync", "std::process", "std::env"],
        harmless: &["std::sync::Arc", "std::sync::LazyLock"],
        allowed: &[
            "io",
            "admin",
            "server",
            "cli",
            "load",
            "raft_server/io",
            // Calls from other threads.
            "raft_server/driver/remote_calls.rs",
            // With debug assertions only: the call on which a test wants a crash.
            "kv/machine/crash_point.rs",
        ],
        reason: "nothing shared between cores, nothing taken from the environment",
    },
    Restriction {
        prefixes: &["std::hash::RandomState", "std::collections::hash_map::RandomState"],
        harmless: &[],
        // For a random number; it makes no map.
        allowed: &["client/api/seed.rs"],
        reason: "random iteration order breaks replay: use base::collections",
    },
    Restriction {
        prefixes: &["rand", "getrandom", "fastrand"],
        harmless: &["fastrand::Rng", "fastrand::Rng::with_seed"],
        allowed: &["io", "server", "raft_server/io"],
        reason: "everything random comes from one seed: fastrand::Rng::with_seed",
    },
];

/// What is wrong with `file`, a file of `src`: one line each, naming place and rule.
pub(crate) fn violations(file: &SourceFile) -> Vec<String> {
    let module = file.module();
    // A build script is no part of its crate.
    let top = module.first().filter(|top| file.path != format!("src/{top}/build.rs"));
    let Some(top) = top else { return Vec::new() };
    let below = ARROWS.iter().find(|(name, _)| name == top).map(|(_, below)| below);
    if below.is_none() && !is_crate(top) {
        return vec![format!(
            "{}: module `{top}` has no row in tests/architecture/arrows.rs: say what it may import",
            file.path
        )];
    }
    let named = named_paths(&module, &file.text);
    // In a crate below `src/server`, `crate::` stays within that crate.
    let is_nested = file.crate_depth() > 1;
    let outward = named.iter().filter(|path| !is_nested || path.segments[0] != "crate");
    let arrows = outward.filter_map(|path| against_arrows(top, below?, path));
    let in_tests = file.path.ends_with("/tests.rs") || file.path.contains("/tests/");
    let restricted = named.iter().filter(|path| !path.in_tests && !in_tests).filter_map(|path| {
        against_restrictions(file, path).or_else(|| panicking_print(file, path))
    });
    arrows.chain(restricted).map(|(line, rule)| format!("{}:{line}: {rule}", file.path)).collect()
}

fn against_arrows(top: &str, below: &[&str], path: &Named) -> Option<(usize, String)> {
    let target = match path.segments.as_slice() {
        [first, target, ..] if first == "crate" => target.clone(),
        [first, ..] => folder_of_crate(first)?.swap_remove(0),
        [] => return None,
    };
    let target = target.as_str();
    if target == "*" {
        let rule = "a glob of the crate's root hides who is named: name the module".to_owned();
        return Some((path.line, rule));
    }
    let is_module = is_crate(target) || ARROWS.iter().any(|(name, _)| *name == target);
    if !is_module || target == top || below.contains(&target) {
        return None;
    }
    let allowed = below.join(", ");
    let named = path.text();
    Some((path.line, format!("`{top}` names `{named}`, but may import only: {allowed}")))
}

fn against_restrictions(file: &SourceFile, path: &Named) -> Option<(usize, String)> {
    let restriction = RESTRICTIONS.iter().find(|restriction| {
        restriction.prefixes.iter().any(|prefix| begins_with(path, prefix))
            && !restriction.harmless.contains(&path.text().as_str())
            && !restriction.allowed.iter().any(|place| is_within(file, place))
    })?;
    let allowed = restriction.allowed.join(", ");
    let places = if allowed.is_empty() { "nobody" } else { &allowed };
    let rule = format!("`{}`: {}; may: {places}", path.text(), restriction.reason);
    Some((path.line, rule))
}

/// Finds a use of the standard library's printing macros, which panic if the output is closed or full.
fn panicking_print(file: &SourceFile, path: &Named) -> Option<(usize, String)> {
    let name = path.segments.last()?.as_str();
    let prints = ["print", "println", "eprint", "eprintln"].contains(&name)
        && file.text.lines().nth(path.line - 1)?.contains(&format!("{name}!"))
        && !is_within(file, "raft_server/testing");
    prints.then(|| (path.line, format!("`{name}!` may panic: use a macro of src/cli/output.rs")))
}

fn begins_with(path: &Named, prefix: &str) -> bool {
    prefix
        .split("::")
        .enumerate()
        .all(|(position, segment)| path.segments.get(position).is_some_and(|own| own == segment))
}

/// `place`: a module's path below `src/`, or one file's.
fn is_within(file: &SourceFile, place: &str) -> bool {
    let inner = file.path.trim_start_matches("src/");
    inner == place || inner.strip_prefix(place).is_some_and(|rest| rest.starts_with('/'))
}

/// The store builds beside the table of commands and Lua, and a change to those does not rebuild it.
#[test]
fn the_store_knows_no_command() {
    let manifest = include_str!("../../src/store/Cargo.toml");
    let ours = manifest.lines().filter_map(|line| line.strip_prefix("sunstar-"));
    let names: Vec<_> = ours.filter_map(|line| line.split(['.', ' ']).next()).collect();
    assert_eq!(names, ["base", "meter", "rdb"]);
}

/// A map with a cycle would allow anything.
#[test]
fn the_map_has_no_cycle() {
    for (position, (name, below)) in ARROWS.iter().enumerate() {
        for target in below.iter().filter(|target| !is_crate(target)) {
            let of_target = ARROWS.iter().position(|(other, _)| other == target);
            assert!(of_target.is_some_and(|found| found < position), "{name} imports {target}");
        }
    }
}

/// The README's first command builds the package `sunstar` with the features that all default members ask for together.
#[test]
fn the_server_is_built_without_what_only_tests_and_benchmarks_need() {
    let trees = crates_with_features("--edges=normal,build");
    // Only the first tree is whole: later ones leave out what was shown.
    let server = trees.split("\n\n").next().filter(|tree| tree.starts_with("sunstar v")).unwrap();
    let line_of = |name| server.lines().find(|line| line.split(' ').next() == Some(name));
    assert_eq!([line_of("sunstar-simulation"), line_of("sunstar-generator")], [None, None]);
    let io = line_of("sunstar-io").unwrap();
    assert!(io.ends_with("[]"), "{io}");
}

/// Cargo builds a crate and all its dependents again when a selection of packages gives it other features.
#[test]
fn the_other_tests_share_the_build_of_cargo_test() {
    let [default, all] = ["", "--workspace --exclude=sunstar-bench"].map(crates_with_features);
    let others: Vec<_> = default.lines().filter(|it| !all.contains(it)).collect();
    assert!(
        others.is_empty(),
        "give these the workspace's features, as dev-dependencies: {others:?}"
    );
}

fn crates_with_features(selection: &str) -> String {
    let mut cargo = std::process::Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--prefix=none", "--format={p}[{f}]"]);
    let output = cargo.args(selection.split_whitespace()).current_dir(repository()).output();
    let output = output.expect("Cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).replace(" (*)", "")
}

#[test]
fn crates_keep_the_layers_that_the_guide_draws() {
    let guide = include_str!("../../ARCHITECTURE.md").split_once("## Code map").unwrap().1;
    let rows = guide.split("```").nth(1).unwrap().lines().filter_map(|it| it.split('│').nth(1));
    let order: Vec<&str> = rows.rev().flat_map(str::split_whitespace).collect();
    let rank = |name: &str| order.iter().position(|&it| it == name).expect(name);
    for folder in std::fs::read_dir(repository().join("src")).unwrap().map(Result::unwrap) {
        let Ok(text) = std::fs::read_to_string(folder.path().join("Cargo.toml")) else { continue };
        let name = folder.file_name().into_string().unwrap();
        let own_rank = rank(&name);
        for line in text.lines().take_while(|&it| it != "[dev-dependencies]") {
            let package = line.split(['.', ' ']).next().unwrap().replace('-', "_");
            if let Some(imported) = folder_of_crate(&package) {
                assert!(rank(&imported[0]) < own_rank, "{name} imports {package}");
            }
        }
    }
}
